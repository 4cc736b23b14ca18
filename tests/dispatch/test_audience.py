"""The audience index."""

import random

from tests.support.stack import make_session
from wukong.channel.schema.ids import ChannelId
from wukong.dispatch.audience import Audience
from wukong.dispatch.session_registry import LocalSession

A = ChannelId(2, "a")


def session(number: int) -> LocalSession:
    return make_session(number, f"u{number}")


def test_sessions_keep_the_order_of_joining_without_duplicates() -> None:
    audience = Audience()
    for number in (2, 1, 2):
        audience.join(A, session(number))
    assert list(audience.sessions_in(A)) == [2, 1]


def test_both_indexes_agree_after_random_changes() -> None:
    seed = 7
    print("seed", seed)
    rnd = random.Random(seed)
    audience = Audience()
    truth: set[tuple[str, int]] = set()
    channels = [ChannelId(2, name) for name in "abcd"]
    sessions = [session(number) for number in (1, 2, 3)]
    for _ in range(5_000):
        channel, one = rnd.choice(channels), rnd.choice(sessions)
        action = rnd.choice(("join", "join", "leave", "forget", "clear"))
        if action == "join":
            audience.join(channel, one)
            truth.add((channel.id, one.number))
        elif action == "leave":
            audience.leave(channel, one)
            truth.discard((channel.id, one.number))
        elif action == "forget":
            audience.remove_session(one)
            truth = {pair for pair in truth if pair[1] != one.number}
        else:
            audience.clear_channel(channel)
            truth = {pair for pair in truth if pair[0] != channel.id}
        assert {(c.id, number) for c in channels for number in audience.sessions_in(c)} == truth
        assert {(c.id, each.number) for each in sessions for c in audience.channels_of(each)} == truth
