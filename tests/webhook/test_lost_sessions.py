"""msg.offline for the messages that a session misses after its connection has closed, or loses with its process."""

from collections.abc import AsyncIterator, Callable
from typing import Any
from unittest.mock import Mock

import pytest

from tests.support.stack import NODE_ID, make_session
from tests.support.waiting import until
from tests.webhook.backend import GROUP, OFFLINE_EVENT, FakeBackEnd
from tests.webhook.conftest import Make
from wukong.app import lost_sessions
from wukong.app.lost_sessions import LostSessions
from wukong.channel import commands
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import Thread, stored_channel
from wukong.channel.schema.row_keys import prefix_end
from wukong.dispatch import login
from wukong.dispatch.audience import Audience
from wukong.dispatch.dispatcher import Dispatcher
from wukong.limits import MAX_WAITING_SESSIONS
from wukong.webhook import unacknowledged
from wukong.webhook.unacknowledged import UnacknowledgedMessages

PAIR = stored_channel("a", 1, "b")


class Site:
    """A node with one gateway, whose sessions have acknowledged everything but `waiting`."""

    def __init__(self, make: Make) -> None:
        self.main = FakeBackEnd()
        self.env = env = make(self.main)
        self.waiting: list[tuple[int, int]] = []
        self.is_frozen = False
        self.audience = Audience()
        self.dispatcher = Dispatcher(
            node_id=NODE_ID, gateway=Mock(), registry=env.registry, audience=self.audience, clock=env.clock
        )
        env.node._on_effects = self.dispatcher.run
        self.reports = UnacknowledgedMessages(env.node, env.registry, env.clock)
        pool = Mock(local_and_fronts=["gateway"], query_waiting=self._query)
        self.lost = LostSessions(env.node, self.dispatcher, pool, self.reports)

    def _query(self, gateway: object, callback: Callable[[list[tuple[int, int]]], None]) -> None:
        if not self.is_frozen:
            callback(self.waiting)

    async def connect(self, uid: str, number: int) -> None:
        session = self.env.registry.by_number[number] = make_session(number, uid)
        await self.env.execute(uid, commands.OpenSession(uid, number, number, "d", b"", True, 1))
        self.audience.join(GROUP, session)

    async def send(self, *arguments: Any, **fields: Any) -> None:
        await self.env.send(*arguments, **fields)
        await self.env.until_delivered()

    async def until_recorded(self) -> None:
        count = self.env.commands(commands.RecordAckPosition)
        await until(lambda: self.env.commands(commands.RecordAckPosition) > count)

    def positions(self) -> list[int]:
        """The incarnations that have a position."""
        rows = self.env.node.states[0].scan(row_keys.ACK_POSITION, prefix_end(row_keys.ACK_POSITION))
        return [int.from_bytes(key[-8:], "big") for key, _ in rows]

    async def crash(self) -> None:
        node, incarnation = self.env.node, self.env.node.incarnation
        self.dispatcher.end_all()
        await self.env.execute(0, commands.EndIncarnation(NODE_ID, incarnation))
        await until(lambda: self.positions() == [node.incarnation] != [incarnation])

    async def named(self) -> list[tuple[int, int]]:
        """The channel type and seq of each event that names b."""
        await until(lambda: not self.reports._tasks)
        await self.env.until_delivered()
        items = self.main.items(OFFLINE_EVENT)
        return sorted((each["channel_type"], each["message_seq"]) for each in items if "b" in each["to_uids"])


@pytest.fixture
async def site(make: Make, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    monkeypatch.setattr(unacknowledged, "DELAY_S", 0.01)
    monkeypatch.setattr(lost_sessions, "INTERVAL_S", 0.01)
    site = Site(make)
    await site.env.start(webhook_events=[OFFLINE_EVENT], token_auth_on=True)
    site.lost.start()
    await until(lambda: bool(site.positions()))
    await site.connect("b", 1)
    yield site
    await site.lost.stop()


@pytest.mark.parametrize(("why", "expected"), [(login.CLIENT_CLOSED, [(1, 1), (2, 1)]), (login.KICKED, [])])
async def test_a_user_who_has_just_left_is_named(site: Site, why: str, expected: list[tuple[int, int]]) -> None:
    site.dispatcher.end_session(site.env.registry.by_number[1], why)
    await site.send(PAIR)
    await site.send(GROUP)
    await site.send(GROUP, recipients=["c"])
    await site.env.execute("b", commands.CloseSession("b", 1))
    assert await site.named() == expected
    await until(lambda: not site.dispatcher.leaving.by_uid)


async def test_a_user_is_named_once_although_the_first_event_and_a_report_have_them(site: Site) -> None:
    site.dispatcher.end_session(site.env.registry.by_number[1], login.CLIENT_CLOSED)
    await site.env.execute("b", commands.CloseSession("b", 1))
    await site.send(PAIR)
    assert await site.named() == [(1, 1)]
    assert site.env.commands(commands.AddOfflineEvent) == 1


async def test_two_further_events_name_a_user_once(site: Site) -> None:
    await site.send(PAIR)
    for _ in range(2):
        await site.env.execute(PAIR.id, commands.AddOfflineEvent(PAIR, False, 1, ["b"]))
    assert await site.named() == [(1, 1)]


@pytest.mark.parametrize("others_count", [0, MAX_WAITING_SESSIONS + 1])
async def test_a_crash_names_what_followed_the_position_and_what_a_session_waited_for(
    site: Site, others_count: int
) -> None:
    await site.send(PAIR)
    await site.send(PAIR)
    first_id = site.env.messages(PAIR)[1].message_id
    site.waiting = [*((number, first_id) for number in range(2, 2 + others_count)), (1, first_id)]
    site.dispatcher.push_count += 1
    await site.until_recorded()
    site.is_frozen = True
    await site.send(GROUP)
    await site.send(GROUP, recipients=["c"])
    assert await site.named() == []
    await site.crash()
    assert await site.named() == [(1, 2), (2, 1)]


async def test_a_crash_names_no_message_that_was_read_or_preceded_the_login(site: Site) -> None:
    site.is_frozen = True
    await site.send(PAIR)
    await site.env.execute(PAIR.id, commands.UpdateConversation(PAIR, "b", commands.CONVERSATION_OP_CLEAR))
    await site.send(GROUP)
    sent_ms = site.env.node.now_ms
    await until(lambda: site.env.node.now_ms > sent_ms)
    await site.connect("b", 2)
    await site.env.execute("b", commands.CloseSession("b", 1))
    await site.send(GROUP)
    await site.crash()
    assert await site.named() == [(2, 2)]


async def test_no_position_is_stored_while_nothing_is_pushed(site: Site) -> None:
    await site.send(stored_channel("a", 1, "c"))
    site.lost._ask_if_outdated("gateway")
    assert site.env.commands(commands.RecordAckPosition) == 1


@pytest.mark.parametrize("has_crashed", [False, True])
async def test_a_follower_is_named_for_the_replies_that_their_session_has_missed(site: Site, has_crashed: bool) -> None:
    threads = []
    for chat, author in ((GROUP, "b"), (GROUP, "a"), (PAIR, "b")):
        await site.send(chat, author)
        threads.append(Thread(chat, site.env.messages(chat)[-1].message_id).channel)
    await site.send(threads[0])
    site.dispatcher.push_count += 1
    await site.until_recorded()
    site.is_frozen = True
    if not has_crashed:
        site.dispatcher.end_session(site.env.registry.by_number[1], login.CLIENT_CLOSED)
    for thread in threads:
        await site.send(thread)
    await (site.crash() if has_crashed else site.env.execute("b", commands.CloseSession("b", 1)))
    assert [each for each in await site.named() if each[0] == 13] == [(13, 1), (13, 2)]
    assert {each.channel for each in site.env.committed() if isinstance(each, commands.AddOfflineEvent)}.isdisjoint(
        threads[1:2]
    )
