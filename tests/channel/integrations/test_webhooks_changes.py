"""The queue of the webhook event msg.change."""

import msgspec
import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import AddDeadLetter, AdvanceWebhooks, Command, PutChannel, ReleaseDeadLetters, SendMessage
from wukong.channel.integrations.dead_letters import dead_letter_count
from wukong.channel.integrations.webhooks import CHANGE, NOTIFY, Backlog, add_change_event, backlog, pending_records
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.schema.formats import EXTRAS_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId

GROUP = ChannelId(2, "g")
NO_LIMIT = 1 << 40


def slot_with_a_change(events: list[str], log_format: int = NEWEST_FORMAT) -> Slot:
    slot = Slot(webhook_on=True, webhook_events=events, format=log_format)
    slot.do(PutChannel(GROUP, None, ["alice", "bob"]))
    slot.do(SendMessage(GROUP, False, "alice", b"hi", trusted=True))
    add_change_event(slot.state, GROUP, "read", "bob", 1)
    return slot


@pytest.mark.parametrize(
    ("events", "log_format", "counts"),
    [
        ([], NEWEST_FORMAT, [1, 0]),
        (["msg.change"], NEWEST_FORMAT, [0, 1]),
        (["msg.change", "msg.notify"], NEWEST_FORMAT, [1, 1]),
        (["msg.change"], EXTRAS_FORMAT - 1, [0, 0]),
    ],
)
def test_changes_are_queued_only_on_request_and_in_their_format(
    events: list[str], log_format: int, counts: list[int]
) -> None:
    state = slot_with_a_change(events, log_format).state
    assert [len(pending_records(state, kind, limit=9)) for kind in (NOTIFY, CHANGE)] == counts


@pytest.mark.parametrize(
    "command",
    [AdvanceWebhooks(CHANGE, 1), AddDeadLetter(CHANGE, 1, 5, "", NO_LIMIT), ReleaseDeadLetters(CHANGE, [1], False)],
)
def test_older_formats_refuse_commands_that_name_the_kind_and_keep_their_rows(command: Command) -> None:
    slot = slot_with_a_change(["msg.change", "msg.notify"], EXTRAS_FORMAT - 1)
    slot.do(AddDeadLetter(NOTIFY, 1, 5, "HTTP 400", NO_LIMIT))
    assert slot.do(command).reason == SYSTEM_ERROR
    assert slot.state.slot_row.webhooks.cursors == [0, 0, 0]
    assert msgspec.msgpack.decode(slot.rows()[b"W"])[0] == [1, 0, 0]


def test_a_retried_dead_letter_reports_the_same_change_after_a_restart() -> None:
    slot = slot_with_a_change(["msg.change"])
    (first,) = pending_records(slot.state, CHANGE, limit=9)
    slot.do(AddDeadLetter(CHANGE, first.id, 5, "HTTP 400", NO_LIMIT))
    slot.do(AdvanceWebhooks(CHANGE, first.id))
    slot.restart()
    assert dead_letter_count(slot.state).events == [0, 0, 0, 1, 0, 0, 0, 0]
    slot.now_ms += 5_000
    assert slot.do(ReleaseDeadLetters(CHANGE, [first.id], True)).count == 1
    (again,) = pending_records(slot.state, CHANGE, limit=9)
    assert (again.id, again.channel, again.change) == (first.id + 1, GROUP, first.change)
    assert backlog(slot.state).oldest_ms == slot.now_ms
    slot.do(AdvanceWebhooks(CHANGE, again.id))
    assert backlog(slot.state) == Backlog(0, 0, 0, 0)
