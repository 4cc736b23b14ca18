"""Frames that wait in a gateway follow the edits and deletions of their messages."""

import asyncio

import pytest

from tests.gateway.conftest import Environment
from tests.gateway.fakes import make_view
from tests.support.waiting import until
from wukong.channel.schema.ids import ChannelId
from wukong.constants import EMPTY_PAYLOAD
from wukong.dispatch.gateway import ContentChange
from wukong.gateway import changed_content
from wukong.gateway.changed_content import ChangedContent
from wukong.protocol.event_frame import SharedEvent, StreamedMessage
from wukong.protocol.packets import Event
from wukong.protocol.recv_frame import RecvView
from wukong.util.tasks import cancel_and_wait
from wukong.util.work_queue import TimeSlice

CHANNEL = ChannelId(make_view(1).channel_type, "stored")


def view_of(seq: int, *, is_cmd: bool = False) -> RecvView:
    view = make_view(seq, b"old")
    view.stored_id, view.is_cmd = CHANNEL.id, is_cmd
    return view


def test_a_change_affects_only_its_own_messages() -> None:
    table = ChangedContent()
    table.add(ContentChange(CHANNEL, False, trimmed_upto=2))
    table.add(ContentChange(CHANNEL, False, (4, 6), keeps_client_msg_no=True))
    table.add(ContentChange(CHANNEL, False, (5,), payload=b"new"))
    table.add(ContentChange(ChannelId(CHANNEL.type, "other"), False, (3,)))
    views = [*map(view_of, range(7)), view_of(1, is_cmd=True)]
    for view in views:
        table.update(view)
    kept, trimmed, recalled = (b"old", "m"), (EMPTY_PAYLOAD, ""), (EMPTY_PAYLOAD, "m")
    expected = [kept, trimmed, trimmed, kept, recalled, (b"new", "m"), recalled, kept]
    assert [(view.message.payload, view.message.client_msg_no) for view in views] == expected


@pytest.mark.parametrize(
    ("seq", "is_stored", "is_deleted"), [(4, True, False), (5, True, True), (4, False, True), (6, False, False)]
)
def test_an_event_is_dropped_with_any_message_that_it_may_belong_to(
    seq: int, is_stored: bool, is_deleted: bool
) -> None:
    table = ChangedContent()
    table.add(ContentChange(CHANNEL, False, (5,)))
    event = SharedEvent(Event("e", "stream.delta", 1), StreamedMessage(CHANNEL.type, CHANNEL.id, seq, is_stored))
    table.update(event)
    assert event.is_deleted is is_deleted


async def test_a_full_table_is_emptied_except_for_changes_during_the_sweep(monkeypatch: pytest.MonkeyPatch) -> None:
    table, swept, late = ChangedContent(), view_of(1), view_of(2)

    async def sweep() -> None:
        table.add(ContentChange(CHANNEL, False, (2,)))
        table.update(swept)

    monkeypatch.setattr(changed_content, "SWEEP_INTERVAL_S", 3_600)
    table.add(ContentChange(CHANNEL, False, (1,), payload=bytes(changed_content.TABLE_LIMIT_BYTES)))
    task = asyncio.ensure_future(table.run(sweep))
    await until(lambda: swept.message.payload != b"old")
    await cancel_and_wait([task])
    table.update(late)
    table.update(forgotten := view_of(1))
    assert (late.is_deleted, forgotten.message.payload) == (True, b"old")


async def test_a_swept_queue_needs_no_table_and_has_its_new_size(env: Environment) -> None:
    client = await env.logged_in("slow")
    queue, table = env.gateway.endpoints[1].send_queue, env.gateway.changed_content
    queue.pause()
    for seq in (1, 2):
        env.gateway.deliver(view_of(seq), [1])
    before_bytes = queue.pending_bytes
    table.add(ContentChange(CHANNEL, False, (2,), payload=b"new" * 1_001))
    await queue.update_content(TimeSlice())
    table.tables.clear()
    assert queue.pending_bytes == before_bytes + 4_000
    queue.resume()
    assert [(await client.recv()).payload for _ in range(2)] == [b"old", b"new" * 1_001]
