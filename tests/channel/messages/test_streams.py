"""Lanes of message streams: states, contents, limits and cost."""

from typing import Any

import pytest

from tests.channel.slot import Slot
from wukong import limits
from wukong.channel.commands import (
    EVENT_CLOSE,
    EVENT_DELTA,
    EVENT_OTHER,
    EVENT_SNAPSHOT,
    PostEvent,
    PutChannel,
    RecallMessage,
    SendMessage,
    SetChatRules,
)
from wukong.channel.messages.streams import LaneView, read_event_meta, stored_lanes
from wukong.channel.schema.formats import FINAL_DELETION_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import EVENT_LATE, EVENT_TOO_MANY_LANES
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import NO_PERSIST, SETTING_STREAM

GROUP = ChannelId(2, "g")
PART = channel_part(GROUP)
NO = "m"


def event(kind: int, event_id: str = "e", key: str = "main", **more: Any) -> PostEvent:
    return PostEvent(
        more.pop("channel", GROUP), more.pop("number", NO), key, event_id, f"type {kind}", kind, "g", **more
    )


def delta(text: str, key: str = "main", **more: Any) -> PostEvent:
    return event(EVENT_DELTA, "d", key, text=text, **more)


def lanes(slot: Slot, number: str = NO) -> dict[str, LaneView]:
    meta = read_event_meta(slot.state, PART, number)
    return {} if meta is None else {view.key: view for view in meta.lanes}


def text_of(slot: Slot, key: str = "main", number: str = NO) -> str:
    content = lanes(slot, number)[key].content
    assert content is not None and content.is_text
    return content.data.decode()


def rows(slot: Slot, letter: bytes) -> list[bytes]:
    return [key for key in slot.rows() if key[:1] == letter]


@pytest.mark.parametrize(("version", "uid"), [(1, "____system"), (NEWEST_FORMAT, "bot")])
def test_events_of_an_unstored_message_get_its_sender(version: int, uid: str) -> None:
    slot = Slot(format=version)
    sent = slot.do(SendMessage(GROUP, False, "bot", b"?", flags=NO_PERSIST, client_msg_no=NO, trusted=True))
    posted = slot.do(delta("x")).event
    assert posted is not None
    assert (posted.from_uid, posted.message_id) == (uid, 0 if version == 1 else sent.message_id)


@pytest.mark.parametrize("log_format", [FINAL_DELETION_FORMAT - 1, NEWEST_FORMAT])
def test_a_recall_deletes_the_stream_and_refuses_later_events(log_format: int) -> None:
    slot = Slot(format=log_format)
    sent = slot.do(SendMessage(GROUP, False, "bot", b"", NO, setting=SETTING_STREAM, trusted=True))
    assert slot.do(delta("secret")).reason == 1
    slot.do(RecallMessage(GROUP, sent.message_seq, sent.message_id, "bot"))
    assert (slot.do(delta("more")).reason, lanes(slot)) == (EVENT_LATE, {})


# -- reading stored lanes --


def page(slot: Slot, **options: Any) -> tuple[list[tuple[int, str]], bool]:
    options = {"after_seq": 0, "include_private": False, "limit": 200} | options
    views, more = stored_lanes(slot.state, PART, NO, **options)
    return [(view.lane.seq, view.key) for view in views], more


@pytest.mark.parametrize("kind", [EVENT_SNAPSHOT, EVENT_CLOSE])
@pytest.mark.parametrize(
    ("version", "visibility", "is_shown"), [(8, "", True), (NEWEST_FORMAT, "", False), (NEWEST_FORMAT, "public", True)]
)
def test_a_private_lane_stays_hidden_until_an_event_names_another_visibility(
    kind: int, version: int, visibility: str, is_shown: bool
) -> None:
    slot = Slot(format=version)
    slot.do(event(EVENT_OTHER, "first", "notes", visibility="private"))
    slot.do(event(kind, "second", "notes", visibility=visibility))
    assert page(slot)[0] == [(2, "notes")] * is_shown


def test_stored_lanes_come_in_the_order_of_their_last_events() -> None:
    slot = Slot()
    slot.do(delta("only deltas", "d"))
    for number, key in enumerate("abca"):
        slot.do(event(EVENT_OTHER, f"e{number}", key))
    slot.do(event(EVENT_OTHER, "secret", "p", visibility="private"))
    slot.do(event(EVENT_OTHER, "secret", "r", visibility="restricted"))
    assert page(slot) == ([(2, "b"), (3, "c"), (4, "a")], False)
    assert page(slot, limit=2) == ([(2, "b"), (3, "c")], True)
    assert page(slot, after_seq=3) == ([(4, "a")], False)
    assert page(slot, key="c") == ([(3, "c")], False)
    assert page(slot, key="nothing") == ([], False)
    assert page(slot, include_private=True, after_seq=4) == ([(5, "p"), (6, "r")], False)
    assert page(slot, content_limit_bytes=0) == ([(2, "b"), (3, "c"), (4, "a")], False)


def test_a_page_of_stored_lanes_ends_at_its_size_but_has_one() -> None:
    slot = Slot()
    for key in "abc":
        slot.do(event(EVENT_CLOSE, key=key, text="x" * 100))
    assert page(slot, content_limit_bytes=250) == ([(1, "a"), (2, "b")], True)
    assert page(slot, content_limit_bytes=1) == ([(1, "a")], True)


def test_contents_beyond_the_limit_are_left_out_of_a_messages_lanes() -> None:
    slot = Slot()
    for key in "abc":
        slot.do(delta("x" * 100, key))
    meta = read_event_meta(slot.state, PART, NO, content_limit_bytes=250)
    assert meta is not None
    assert [view.content is not None for view in meta.lanes] == [True, True, False]
    assert [view.content_bytes for view in meta.lanes] == [100] * 3
    meta = read_event_meta(slot.state, PART, NO, full=False)
    assert meta is not None and not any(view.content for view in meta.lanes)
    assert read_event_meta(slot.state, PART, "unknown") is None


@pytest.mark.parametrize(("format_", "shown"), [(1, b'{"kind":"tool"}'), (NEWEST_FORMAT, b"It rains")])
def test_a_tool_snapshot_does_not_replace_the_text_of_an_open_lane(format_: int, shown: bytes) -> None:
    slot = Slot(format=format_)
    for kind, more in ((EVENT_DELTA, {"text": "It rains"}), (EVENT_SNAPSHOT, {"payload": b'{"kind":"tool"}'})):
        slot.do(event(kind, **more))
    slot.do(event(EVENT_CLOSE, "end"))
    content = lanes(slot)["main"].content
    assert content is not None and content.data == shown


# -- limits --


def test_a_message_has_a_limited_number_of_lanes() -> None:
    slot = Slot()
    reasons = [slot.do(delta("x", f"lane {number}")).reason for number in range(limits.MAX_EVENT_LANES + 1)]
    assert reasons == [1] * limits.MAX_EVENT_LANES + [EVENT_TOO_MANY_LANES]
    assert slot.do(delta("more", "lane 0")).reason == 1


@pytest.mark.parametrize("field", ["payload", "content", "text", "error"])
def test_event_fields_over_the_payload_limit_are_rejected(field: str) -> None:
    size = limits.MAX_EVENT_PAYLOAD_BYTES + 1
    value: Any = b"x" * size if field in ("payload", "content") else "x" * size
    assert Slot().do(event(EVENT_CLOSE, **{field: value})).reason == 15


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 31, 32, 33, 1_023, 1_024, 1_025, 2_200])
def test_a_text_of_many_deltas_has_few_rows(count: int) -> None:
    slot = Slot()
    for number in range(count):
        slot.do(delta(f"{number} "))
    assert text_of(slot) == "".join(f"{number} " for number in range(count))
    assert len(rows(slot, b"T")) <= 1 + 31 + 31 + count // 1_024
    slot.do(event(EVENT_CLOSE))
    assert len(rows(slot, b"T")) == 2
    assert text_of(slot) == "".join(f"{number} " for number in range(count))


def test_the_cost_of_a_delta_does_not_depend_on_the_length_of_the_text() -> None:
    slot = Slot()
    slot.do(event(EVENT_SNAPSHOT, "s", text="x" * 200_000))
    written: list[int] = []
    put = slot.state.put
    slot.state.put = lambda key, value: (written.append(len(key) + len(value)), put(key, value))[1]  # type: ignore[assignment, func-returns-value]
    for _ in range(20):
        slot.do(delta("ten chars "))
    assert sum(written) / 20 < 600, "with the rows of stream and slot"


# -- the queue --


def queued(slot: Slot) -> int:
    assert slot.state.slot_row.open_lanes == len(rows(slot, b"E"))
    return len(rows(slot, b"E"))


def test_a_lane_that_is_used_stays_in_the_queue() -> None:
    slot = Slot()
    for _ in range(40):
        slot.do(delta("x"))
        slot.now_ms += limits.MINUTE_MS
        assert queued(slot) == 1
        slot.do(event(EVENT_OTHER, number="another"))
    assert queued(slot) == 1


def test_each_event_closes_up_to_two_idle_lanes() -> None:
    slot = Slot()
    for number in range(10):
        slot.do(delta("x", number=f"m{number}"))
    slot.now_ms += limits.EVENT_LANE_IDLE_MS + 2 * limits.MINUTE_MS
    left = []
    for number in range(6):
        slot.do(event(EVENT_OTHER, f"e{number}", number="another"))
        left.append(queued(slot))
    assert left == [8, 6, 4, 2, 0, 0]


@pytest.mark.parametrize(("version", "is_named"), [(8, True), (NEWEST_FORMAT, False)])
def test_the_position_in_the_queue_names_no_message(version: int, is_named: bool) -> None:
    slot = Slot(format=version)
    for number in range(3):
        slot.do(delta("x", number=f"secret{number}"))
    slot.now_ms += limits.EVENT_LANE_IDLE_MS + 2 * limits.MINUTE_MS
    slot.do(event(EVENT_OTHER))
    assert (b"secret" in slot.state.slot_row.lanes_from) == is_named


def test_beyond_the_limit_the_lane_unused_for_longest_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_OPEN_EVENT_LANES", 3)
    slot = Slot()
    for number in range(6):
        for text in "ab":
            slot.do(delta(text, number=f"m{number}"))
        slot.now_ms += 1
        assert queued(slot) == min(number + 1, 3)
    assert {key[-6:] for key in rows(slot, b"E")} == {f"m{number}main".encode() for number in (3, 4, 5)}
    assert [text_of(slot, number=f"m{number}") for number in range(6)] == ["ab"] * 6
    slot.do(delta("c", number="m0"))
    assert text_of(slot, number="m0") == "abc"
    slot.restart()
    assert queued(slot) == 3


# -- ids of events --


@pytest.mark.parametrize(("version", "text"), [(8, "xx"), (NEWEST_FORMAT, "x")])
def test_a_repeated_event_is_ignored_if_it_asks_for_that(version: int, text: str) -> None:
    slot = Slot(format=version)
    for _ in range(2):
        slot.do(delta("x", once=True))
    assert text_of(slot) == text


def test_a_lane_keeps_only_the_newest_ids_and_none_after_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EVENT_IDS_PER_ROW", 1)
    slot = Slot()
    events = [event(EVENT_DELTA, str(number), text="x", once=True) for number in range(200)]
    assert not any(slot.do(each).duplicate for each in events)
    assert [slot.do(events[at]).duplicate for at in (-1, 0)] == [True, False]
    slot.do(event(EVENT_CLOSE))
    assert len(rows(slot, b"T")) == 2  # the text and its state


def group_with_troll() -> Slot:
    slot = Slot()
    slot.do(PutChannel(GROUP, add=["writer", "troll"]))
    return slot


def send_as(slot: Slot, uid: str, setting: int) -> Any:
    return slot.do(SendMessage(GROUP, False, from_uid=uid, client_msg_no=NO, payload=b"x", setting=setting))


def test_a_member_cannot_show_the_stream_of_another_under_their_own_name() -> None:
    slot = group_with_troll()
    assert [send_as(slot, uid, SETTING_STREAM).reason for uid in ("writer", "troll", "writer")] == [1, 28, 1]


@pytest.mark.parametrize("is_recalled_first", [False, True])
def test_a_member_cannot_delete_a_stream_by_recalling_a_message_with_its_number(is_recalled_first: bool) -> None:
    slot = group_with_troll()
    send_as(slot, "writer", SETTING_STREAM)
    copy = send_as(slot, "troll", 0)
    steps = [delta("text"), RecallMessage(GROUP, copy.message_seq, copy.message_id, "troll")]
    assert [slot.do(step).reason for step in (steps[::-1] if is_recalled_first else steps)] == [1, 1]
    assert lanes(slot)["main"].content.data == b"text"


@pytest.mark.parametrize(
    ("writer", "hides_history", "reason"), [("writer", False, 28), ("troll", True, 1), ("", False, 1), ("", True, 28)]
)
def test_a_stream_without_a_message_goes_only_to_its_writer(writer: str, hides_history: bool, reason: int) -> None:
    slot = group_with_troll()
    slot.do(SetChatRules(GROUP, history_from_joining=hides_history))
    slot.do(delta("text", from_uid=writer))
    assert send_as(slot, "troll", SETTING_STREAM).reason == reason
