"""The search for markers in rows finds texts that a rule has left behind."""

from types import ModuleType

import pytest

from tests.channel.environment import failure_of
from tests.channel.steps import Step
from wukong.channel.commands import PutSettings
from wukong.channel.messages import edits
from wukong.channel.messages.deletion import retention
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings, encode

STEPS = [
    Step(
        "do",
        command=PutSettings(encode(Settings(format=NEWEST_FORMAT, webhook_on=True, webhook_events=["msg.change"]))),
    ),
    Step("deliver"),
    *(Step("markers", number=number) for number in range(60)),
]


def test_no_row_keeps_a_deleted_text() -> None:
    assert failure_of(STEPS, head_limit=0) is None


@pytest.mark.parametrize(
    ("module", "name", "kind"),
    [(edits, "delete_reactions", "reaction"), (retention, "unindex_client_number", "number")],
)
def test_a_planted_bug_leaves_a_marker(
    monkeypatch: pytest.MonkeyPatch, module: ModuleType, name: str, kind: str
) -> None:
    monkeypatch.setattr(module, name, lambda *arguments: 0)
    assert f"keeps Text(kind='{kind}'" in str(failure_of(STEPS, head_limit=0))
