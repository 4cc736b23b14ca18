"""The flag of bots' messages."""

from msgspec.structs import replace

from tests.channel.integrations.test_bot_queue import LUNCH, with_bots
from tests.channel.slot import Slot
from wukong.channel.commands import (
    OP_CLEAR,
    AnswerQuestion,
    BindBot,
    RestoreMessages,
    SendMessage,
    UndeleteMessages,
)
from wukong.channel.messages.messages import stored_message
from wukong.channel.permissions import SUCCESS, SYSTEM_ERROR
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import FROM_BOT


def ask(slot: Slot, uid: str = "alice") -> int:
    return slot.do(SendMessage(LUNCH, False, uid, b"why?")).message_id


def stored(slot: Slot, seq: int) -> Message:
    message = stored_message(slot.state, channel_part(LUNCH), False, seq)
    assert message is not None
    return message


def test_only_what_a_bot_writes_without_a_login_is_flagged_and_stays_so_after_its_removal() -> None:
    slot = with_bots("helper")
    slot.do(AnswerQuestion("helper", ask(slot), b"whole", "n1"))
    question = ask(slot)
    slot.do(AnswerQuestion("helper", question, b"", "n2", is_partial=True))
    slot.do(AnswerQuestion("helper", question, b"streamed", "n2"))
    slot.do(SendMessage(LUNCH, False, "helper", b"of its plugin", trusted=True))
    slot.do(SendMessage(LUNCH, False, "helper", b"of a person who has taken over", session=7))
    assert slot.do(SendMessage(LUNCH, False, "alice", b"forged", flags=FROM_BOT)).reason == SYSTEM_ERROR
    slot.do(BindBot("helper", OP_CLEAR))
    slot.deliver()
    slot.do(SendMessage(LUNCH, False, "helper", b"of a former bot", trusted=True))
    assert [seq for seq in range(1, 8) if stored(slot, seq).flags & FROM_BOT] == [2, 4, 5]


def test_format_11_neither_sets_the_flag_nor_restores_it() -> None:
    for log_format, reason in ((11, SYSTEM_ERROR), (12, SUCCESS), (NEWEST_FORMAT, SUCCESS)):
        slot = with_bots("helper", log_format=log_format)
        slot.do(AnswerQuestion("helper", ask(slot), b"whole", "n1"))
        assert bool(stored(slot, 2).flags & FROM_BOT) == (log_format >= 12)
        flagged = [replace(stored(slot, 2), flags=FROM_BOT)]
        assert slot.do(RestoreMessages(LUNCH, flagged)).reason == reason
        assert slot.do(UndeleteMessages(LUNCH, flagged, [], 5)).reason == reason
