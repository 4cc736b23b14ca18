"""Dead letters: webhook events that the back end rejects."""

from tests.channel.slot import Slot
from wukong.channel.commands import AddDeadLetter, AdvanceWebhooks, PutChannel, SendMessage
from wukong.channel.integrations.dead_letters import dead_letter_count, list_dead_letters
from wukong.channel.integrations.webhooks import NOTIFY, OFFLINE, backlog
from wukong.channel.schema.ids import ChannelId

GROUP = ChannelId(2, "g")
NO_LIMIT = 1 << 40


def a_slot() -> Slot:
    slot = Slot(webhook_on=True)
    slot.do(PutChannel(GROUP, None, ["alice", "bob", "carol"]))
    return slot


def send(slot: Slot, text: str, **fields: bool | int) -> None:
    slot.do(SendMessage(GROUP, False, "alice", text.encode(), trusted=True, **fields))  # type: ignore[arg-type]


def aside(slot: Slot, kind: int, record_id: int, limit_bytes: int = NO_LIMIT) -> int:
    """Make an event a dead letter and continue its queue. Returns the number of dead letters deleted for it."""
    dropped = slot.do(AddDeadLetter(kind, record_id, 5, "HTTP 400", limit_bytes)).message_seq
    slot.do(AdvanceWebhooks(kind, record_id))
    return dropped


def kept(slot: Slot, kind: int) -> list[tuple[int, str]]:
    found = list_dead_letters(slot.state, kind=kind, limit=100)
    return [(each.id, each.record.message.payload.decode() if each.record.message else "") for each in found]


def test_above_the_limit_the_oldest_are_dropped() -> None:
    slot = a_slot()
    for number in range(6):
        send(slot, str(number))
    assert [aside(slot, kind, number) for number in (1, 2) for kind in (NOTIFY, OFFLINE)] == [0] * 4
    size = dead_letter_count(slot.state).bytes
    assert aside(slot, OFFLINE, 3, size) == 1
    assert [kept(slot, kind) for kind in (NOTIFY, OFFLINE)] == [[(2, "1")], [(1, "0"), (2, "1"), (3, "2")]]
    # The operator has lowered the limit.
    assert aside(slot, OFFLINE, 4, size // 2) == 3
    assert [kept(slot, kind) for kind in (NOTIFY, OFFLINE)] == [[], [(3, "2"), (4, "3")]]
    assert aside(slot, OFFLINE, 5, 0) == 3
    assert (dead_letter_count(slot.state).events, dead_letter_count(slot.state).bytes) == ([0] * 8, 0)
    assert backlog(slot.state).dropped == 7


def test_from_format_16_on_there_need_not_be_a_limit() -> None:
    for log_format, expected in ((15, []), (16, [(1, "a")])):
        slot = Slot(webhook_on=True, format=log_format)
        slot.do(PutChannel(GROUP, None, ["alice", "bob"]))
        send(slot, "a")
        slot.do(AddDeadLetter(NOTIFY, 1, 5, "HTTP 400", None))
        assert kept(slot, NOTIFY) == expected
