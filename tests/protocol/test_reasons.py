import pytest

from wukong.constants import AGENT, PERSON
from wukong.protocol.reasons import ReasonCode, reason_text, refusal_text


@pytest.mark.parametrize(
    ("code", "text"),
    [(2, "ReasonAuthFail"), (9, "ReasonPayloadDecodeError"), (19, "ReasonBan"), (77, "Reason77"), (-1, "Reason-1")],
)
def test_reason_texts_match_wukongim(code: int, text: str) -> None:
    assert reason_text(code) == text


def test_a_wrong_channel_id_is_explained_only_for_agents_because_a_hook_can_return_that_code_too() -> None:
    assert "USER@AGENT" in refusal_text(ReasonCode.CHANNEL_ID_ERROR, AGENT)
    assert refusal_text(ReasonCode.CHANNEL_ID_ERROR, PERSON) == ""
