"""Delivery of messages and events to sessions."""

import json
from typing import Any

import pytest

from tests.channel.slot import Slot
from tests.dispatch.environment import GROUP, DispatchEnvironment
from wukong.channel.commands import (
    EVENT_DELTA,
    EVENT_FINISH,
    EraseMessages,
    ForgetUser,
    PostEvent,
    PutChannel,
    RecallMessage,
    RemoveMembers,
    SendMessage,
    SetChatRules,
    TrimMessages,
)
from wukong.channel.schema.effects import EventPush, ExtraChanged, FanOut, MembersChanged, Message
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.constants import SETTING_STREAM


@pytest.fixture
def env() -> DispatchEnvironment:
    return DispatchEnvironment()


def event_push(channel: ChannelId = GROUP) -> EventPush:
    return EventPush(channel, "shown", "m", "main", "e", "Stream.X", "bot", 7, 2, "open", "private", 9, b'{"n":1}')


def test_an_event_is_delivered_once_to_sessions_that_support_it(env: DispatchEnvironment) -> None:
    for number, version in ((1, 5), (2, 4), (3, 5), (4, 2)):
        env.connect(number, f"u{number % 2}", version=version)
    env.connect(5, "json", version=0, via_json=True)
    env.dispatcher.run([event_push(), MembersChanged(GROUP, [], ["u1"]), event_push()])
    assert [sessions for _, sessions in env.gateway.events] == [[1, 3, 5], [5]]
    assert env.dispatcher.event_push_count == 4
    packet = env.gateway.events[0][0].packet
    assert (packet.id, packet.type, packet.timestamp) == ("e", "Stream.X", 9)


@pytest.mark.parametrize(("cleared", "expected"), [(False, [2, 3]), (True, [1, 2, 3])])
def test_only_users_whose_membership_has_changed_are_told_to_sync_the_chat(env, cleared, expected):
    for number, uid in enumerate(("stays", "leaves", "joins"), 1):
        env.connect(number, uid)
        env.registry.by_number[number].wants_chat_hints = True
    env.dispatcher.run([MembersChanged(GROUP, ["joins"], ["leaves"], cleared=cleared)])
    [(_, sessions)] = env.gateway.events
    assert sorted(set(sessions)) == expected


def test_an_event_in_a_chat_of_two_is_delivered_to_both(env: DispatchEnvironment) -> None:
    for number, uid in enumerate(("a", "b", "c")):
        env.connect(number, uid)
    env.dispatcher.run([event_push(ChannelId(1, "a@b"))])
    assert [sorted(sessions) for _, sessions in env.gateway.events] == [[0, 1]]


def test_with_the_api_of_v3_public_events_have_the_other_users_uid_and_their_offset(env: DispatchEnvironment) -> None:
    slot, chat = Slot(api_version=3), ChannelId(1, "a@b")
    env.dispatcher._state_of = lambda _: slot.state
    env.connect(0, "a")
    env.connect(1, "b", version=4)
    env.connect(2, "b", version=3)
    slot.do(SendMessage(chat, False, "a", b"", "n", setting=SETTING_STREAM, trusted=True))
    for text, lane, visibility in (("é", "main", ""), ("secret", "tool", "private"), ("x", "main", "public")):
        fields: dict[str, Any] = {"visibility": visibility, "text": text, "once": True}
        slot.do(PostEvent(chat, "n", lane, text, "stream.delta", EVENT_DELTA, "b", **fields))
    env.dispatcher.run([effect for effect in slot.effects() if isinstance(effect, EventPush)])
    names = "event_id", "channel_id", "message_seq", "text_offset"
    pushed = [(*map(json.loads(each.packet.data).get, names), *sessions) for each, sessions in env.gateway.events]
    assert sorted(pushed) == [
        ("x", "a", "1", 2, 1),
        ("x", "b", "1", 2, 0),
        ("é", "a", "1", 0, 1),
        ("é", "b", "1", 0, 0),
    ]
    assert {type(json.loads(each.packet.data)["message_id"]) for each, _ in env.gateway.events} == {str}


@pytest.mark.parametrize("api_version", [2, 3])
def test_no_session_gets_a_hidden_lane_but_all_get_the_text_and_the_end(
    env: DispatchEnvironment, api_version: int
) -> None:
    slot, chat = Slot(api_version=api_version), ChannelId(1, "a@b")
    env.dispatcher._state_of = lambda _: slot.state
    env.connect(0, "b")
    for lane, visibility in (("notes", "private"), ("notes", ""), ("notes", "public"), ("main", "private")):
        slot.do(PostEvent(chat, "n", lane, "e", "stream.delta", EVENT_DELTA, "b", visibility=visibility, payload=b"1"))
    slot.do(PostEvent(chat, "n", "__finish__", "e", "end", EVENT_FINISH, "b", visibility="private", payload=b"1"))
    env.dispatcher.run([effect for effect in slot.effects() if isinstance(effect, EventPush)])
    pushed = [json.loads(each.packet.data) for each, _ in env.gateway.events]
    assert [(each["event_key"], each.get("payload")) for each in pushed] == [("main", 1), ("__finish__", None)]


def test_only_clients_of_json_rpc_get_the_offsets_of_deltas(env: DispatchEnvironment) -> None:
    slot = Slot(format=NEWEST_FORMAT)
    env.connect(0, "a")
    env.connect(1, "b", version=0, via_json=True)
    for text in ("é", "x"):
        slot.do(PostEvent(ChannelId(1, "a@b"), "n", "main", text, "stream.delta", EVENT_DELTA, "b", text=text))
    env.dispatcher.run([effect for effect in slot.effects() if isinstance(effect, EventPush)])
    pushed = [(json.loads(each.packet.data).get("text_offset"), sessions) for each, sessions in env.gateway.events]
    assert [offset for offset, sessions in pushed if 0 in sessions] == [None, None]
    assert [offset for offset, sessions in pushed if 1 in sessions] == [0, 2]


def test_the_next_holder_of_a_uid_gets_no_events_of_an_earlier_stream(env: DispatchEnvironment) -> None:
    slot, chat = Slot(), ChannelId(1, "a@b")
    env.dispatcher._state_of = lambda _: slot.state
    env.connect(0, "a")
    env.connect(1, "b")
    slot.do(SendMessage(chat, False, "a", b"", "old", setting=SETTING_STREAM, trusted=True))
    slot.do(ForgetUser("b"))
    slot.do(SendMessage(chat, False, "a", b"", "new", trusted=True))
    slot.do(SendMessage(chat, False, "b", b"", "old", trusted=True))
    for number in ("old", "new"):
        slot.do(PostEvent(chat, number, "main", "e", "stream.delta", EVENT_DELTA, "b"))
    env.dispatcher.run([effect for effect in slot.effects() if isinstance(effect, EventPush)])
    assert [sorted(sessions) for _, sessions in env.gateway.events] == [[0], [0, 1]]


def test_under_the_rule_on_history_events_and_hints_reach_only_members_who_may_read_their_message(
    env: DispatchEnvironment,
) -> None:
    slot = Slot()
    env.dispatcher._state_of = lambda _: slot.state
    for number, uid in enumerate("abc"):
        env.connect(number, uid)
    event = PostEvent(GROUP, "old", "main", "e", "stream.delta", EVENT_DELTA, GROUP.id)
    for command in (
        PutChannel(GROUP, None, ["a", "b"]),
        SendMessage(GROUP, False, "a", b"", "old", setting=SETTING_STREAM),
        PutChannel(GROUP, None, ["c"]),
        event,
        SetChatRules(GROUP, history_from_joining=True),
        event,
        RemoveMembers(GROUP, ["b"]),
        PutChannel(GROUP, None, ["b"]),
        SendMessage(GROUP, False, "c", b"the same number", "old"),
        event,
    ):
        slot.do(command)
        env.dispatcher.run([each for each in slot.effects() if isinstance(each, EventPush | MembersChanged)])
    assert [sorted(sessions) for _, sessions in env.gateway.events] == [[0, 1, 2], [0, 1], [0]]
    for session in env.registry.by_number.values():
        session.wants_hints = True
    for seq, expected in ((1, [0]), (2, [0, 1, 2])):
        env.dispatcher.run([ExtraChanged(GROUP, "pin", Message(7, seq, 0, 0, "a", "", 0, b""))])
        assert sorted(env.gateway.events[-1][1]) == expected


def test_the_gateway_gets_no_event_or_hint_that_is_hidden_from_all_sessions(env: DispatchEnvironment) -> None:
    slot, chat = Slot(), ChannelId(1, "a@b")
    env.dispatcher._state_of = lambda _: slot.state
    env.connect(1, "b")
    env.registry.by_number[1].wants_hints = True
    slot.do(SendMessage(chat, False, "a", b"", "old", setting=SETTING_STREAM, trusted=True))
    slot.do(ForgetUser("b"))
    slot.do(SendMessage(chat, False, "a", b"", "new", trusted=True))
    slot.do(PostEvent(chat, "old", "main", "e", "stream.delta", EVENT_DELTA, "b"))
    effects = slot.effects()
    old, new = (effect.message for effect in effects if isinstance(effect, FanOut))
    env.dispatcher.run([effect for effect in effects if isinstance(effect, EventPush)])
    env.dispatcher.run([ExtraChanged(chat, "pin", old)])
    assert env.gateway.events == []
    env.dispatcher.run([ExtraChanged(chat, "pin", new)])
    assert [sessions for _, sessions in env.gateway.events] == [[1]]


@pytest.mark.parametrize("how", ["recall", "erasure", "retention"])
def test_the_gateway_is_told_to_drop_the_queued_text_of_a_deleted_message(env, how):
    slot = Slot()
    env.dispatcher._state_of = lambda _: slot.state
    slot.do(PutChannel(GROUP, None, ["a", "b"]))
    slot.do(SendMessage(GROUP, False, "a", b"secret"))
    [message] = (effect.message for effect in slot.effects() if isinstance(effect, FanOut))
    commands = {
        "recall": RecallMessage(GROUP, 1, message.message_id, "a"),
        "erasure": EraseMessages(GROUP, False, "a", [1]),
        "retention": TrimMessages(GROUP, False, 1),
    }
    slot.do(commands[how])
    env.dispatcher.run(slot.effects())
    assert env.gateway.content_changes
    for change in env.gateway.content_changes:
        assert (change.channel, change.seqs or (change.trimmed_upto,)) == (GROUP, (1,))
        assert b"secret" not in (change.payload or b"")


def test_a_measured_message_is_tracked_until_it_is_written(env: DispatchEnvironment) -> None:
    env.connect(1, "ann")
    env.connect(2, "bob")
    probes = env.dispatcher.probes
    probe = probes.start(5, "timed", 0.0)
    assert probe is not None
    # Another message in between, one of another session with the same number, then the measured one.
    env.send(7)
    env.send(8, "timed", session=6)
    assert env.gateway.waiting == []
    env.send(9, "timed", session=5)
    assert probe.sessions == 2
    (written,) = env.gateway.waiting
    assert sum(probes.delivery_s.counts) == 0
    written()
    assert sum(probes.delivery_s.counts) == 1


def test_a_measured_message_without_recipients_here_has_no_delivery_time(env: DispatchEnvironment) -> None:
    probe = env.dispatcher.probes.start(5, "timed", 0.0)
    env.send(9, "timed", session=5)
    assert probe is not None
    assert (probe.sessions, env.gateway.waiting) == (0, [])
