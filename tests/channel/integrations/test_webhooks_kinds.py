"""The numbers of the kinds of webhook events, and their rows when the log format rises."""

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import (
    AddDeadLetter,
    AdvanceWebhooks,
    OpenSession,
    PutChannel,
    RaiseFormat,
    ReleaseDeadLetters,
    SendMessage,
)
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.dead_letters import list_dead_letters
from wukong.channel.integrations.webhooks import EVENT_NAMES, cursor, has_kind, pending_ids
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings

GROUP = ChannelId(2, "g")
KINDS_OF_FORMAT_15 = {
    1: "msg.notify",
    2: "msg.offline",
    4: "user.onlinestatus",
    8: "msg.change",
    64: "user.block",
    128: "msg.report",
    48: "msg.unread",
}


def test_the_kinds_of_format_15_keep_their_numbers_and_places_and_later_ones_count_on() -> None:
    kinds, old_count = list(EVENT_NAMES.items()), len(KINDS_OF_FORMAT_15)
    assert kinds[:old_count] == list(KINDS_OF_FORMAT_15.items())
    assert [kind for kind, _ in kinds[old_count:]] == list(range(129, 129 + len(kinds) - old_count))
    assert [kind for kind in EVENT_NAMES if has_kind(Settings(format=15), kind)] == list(KINDS_OF_FORMAT_15)


def add_an_event_of_each_kind(slot: Slot, number: int) -> None:
    slot.do(SendMessage(GROUP, False, "alice", b"hi", trusted=True))
    slot.do(OpenSession(f"user{number}", number, 0, "phone", b""))
    webhooks.add_change_event(slot.state, GROUP, "read", "bob", number)
    webhooks.add_block_event(slot.state, ChannelId(1, "bob"), "alice", on=True)
    webhooks.add_report_event(slot.state, GROUP, "bob", number, number, "spam")
    webhooks.add_unread_event(slot.state, GROUP, "bob", slot.now_ms, (number, number))


@pytest.mark.parametrize("kind", KINDS_OF_FORMAT_15, ids=KINDS_OF_FORMAT_15.get)
def test_waiting_events_cursors_and_dead_letters_survive_the_switch_from_format_15(kind: int) -> None:
    slot = Slot(0, webhook_on=True, webhook_events=list(KINDS_OF_FORMAT_15.values()), format=15)
    slot.do(PutChannel(GROUP, None, ["alice", "bob"]))
    add_an_event_of_each_kind(slot, 1)
    add_an_event_of_each_kind(slot, 2)
    refused, waiting = pending_ids(slot.state, kind, limit=9)
    slot.do(AddDeadLetter(kind, refused, 5, "status 400", 1 << 20))
    slot.do(AdvanceWebhooks(kind, refused))

    slot.do(RaiseFormat(NEWEST_FORMAT))
    slot.deliver()
    slot.restart()

    assert slot.state.settings.format == NEWEST_FORMAT
    assert cursor(slot.state, kind) == refused
    assert [letter.id for letter in list_dead_letters(slot.state, kind=kind, limit=9)] == [refused]
    assert slot.do(ReleaseDeadLetters(kind, [refused], retry=True)).count == 1
    assert pending_ids(slot.state, kind, limit=9) == [waiting, slot.state.slot_row.webhooks.last]
    assert all(len(pending_ids(slot.state, each, limit=9)) == 2 for each in KINDS_OF_FORMAT_15)


def test_a_retried_session_event_keeps_its_content_and_time() -> None:
    slot = Slot(webhook_on=True, webhook_events=["user.session.status"])
    slot.do(OpenSession("ann", 7, 0, "d" * 30_000, b""))
    (refused,) = webhooks.pending_records(slot.state, webhooks.SESSION, limit=9)
    slot.do(AddDeadLetter(webhooks.SESSION, refused.id, 5, "status 400", 1 << 20))
    slot.do(AdvanceWebhooks(webhooks.SESSION, refused.id))
    (letter,) = list_dead_letters(slot.state, kind=webhooks.SESSION, limit=9)
    assert letter.record.entries == ["ann-0-1-7-1-1"]
    slot.now_ms += 1_000
    slot.do(ReleaseDeadLetters(webhooks.SESSION, [refused.id], retry=True))
    (retried,) = webhooks.pending_records(slot.state, webhooks.SESSION, limit=9)
    assert retried.sessions == refused.sessions and len(retried.sessions[0].device_id) == 256
