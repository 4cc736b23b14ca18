"""Which sessions get the state of a bot's answer."""

import json
from typing import Any

import pytest

from tests.channel.slot import Slot
from tests.dispatch.environment import GROUP, DispatchEnvironment
from wukong.channel.commands import ANSWER_THINKING, PutChannel
from wukong.channel.schema.effects import AnswerStateShown, MembersChanged
from wukong.channel.schema.ids import ChannelId
from wukong.constants import LIVE, PERSON


def connect_all(*uids: str) -> DispatchEnvironment:
    """Connect members of GROUP who ask for the states, with the session numbers 0, 1, 2 …"""
    env = DispatchEnvironment()
    for number, uid in enumerate(uids):
        env.connect(number, uid)
        env.registry.by_number[number].wants_answer_states = True
    return env


def show(env: DispatchEnvironment, channel: ChannelId = GROUP) -> dict[int, Any]:
    """Show that the bot thinks about ann's question. Returns the event's data by session."""
    env.dispatcher.run([AnswerStateShown(channel, "bot", 7, "ann", ANSWER_THINKING)])
    return {number: json.loads(event.packet.data) for event, numbers in env.gateway.events for number in numbers}


def test_members_who_want_the_states_get_them_and_each_device_of_the_asker_is_told_so() -> None:
    env = connect_all("ann", "ann", "ben", "bot")
    env.connect(4, "ann")
    assert {number: data["is_asker"] for number, data in show(env).items()} == {0: True, 1: True, 2: False}


def test_a_chat_of_two_is_named_by_the_bot() -> None:
    fields = {"channel_id": "bot", "channel_type": PERSON, "bot_uid": "bot", "message_id": "7", "state": "thinking"}
    assert show(connect_all("ann", "ben"), ChannelId(PERSON, "ann@bot")) == {0: {**fields, "is_asker": True}}


@pytest.mark.parametrize(
    ("channel", "members_count", "expected"), [(GROUP, 100, [0, 1]), (GROUP, 101, [0]), (ChannelId(LIVE, "l"), 2, [0])]
)
def test_in_large_chats_only_the_asker_gets_them(channel: ChannelId, members_count: int, expected: list[int]) -> None:
    env, slot = connect_all("ann", "ben"), Slot()
    env.dispatcher._state_of = lambda _: slot.state
    slot.do(PutChannel(channel, None, [f"u{number}" for number in range(members_count)]))
    env.dispatcher.run([MembersChanged(channel, ["ann", "ben"], [])])
    assert sorted(show(env, channel)) == expected


def test_an_asker_who_has_left_a_large_chat_gets_none() -> None:
    assert show(connect_all("ann"), ChannelId(LIVE, "l")) == {}
