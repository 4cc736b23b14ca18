"""Logins and SENDs on a node with a real log."""

import asyncio
from functools import partial

import pytest

from tests.dispatch.environment import SessionStack
from tests.support.stack import make_session
from tests.support.waiting import run_pending
from wukong.channel.commands import OpenSession, PutChannel, RemoveMembers, SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.presence import sessions_of
from wukong.dispatch.login import CLIENT_CLOSED, Login
from wukong.errors import Unavailable
from wukong.protocol.packets import Send

ROOM = ChannelId(2, "room")


async def test_later_messages_are_not_stored_before_a_failed_one(monkeypatch: pytest.MonkeyPatch) -> None:
    stack = await SessionStack().start()
    await stack.execute("room", PutChannel(ROOM, None, ["alice"]))
    number = await stack.log_in("alice")

    def fails(*command: object) -> None:
        raise Unavailable("no room")

    with monkeypatch.context() as broken:
        broken.setattr(stack.node, "propose", fails)
        stack.sessions.send(number, Send(0, 0, 1, "", "room", 2, payload=b"1"))
    stack.sessions.send(number, Send(0, 0, 2, "", "room", 2, payload=b"2"))
    await run_pending()
    assert stack.gateway.acks == []
    assert not stack.registry.is_online("alice")
    stack.sessions.logout(number, CLIENT_CLOSED)
    again = await stack.log_in("alice")
    assert (await stack.send(again, "room", 2)).message_seq == 1


async def test_a_client_that_disconnects_during_the_login_does_not_stay_online() -> None:
    stack = await SessionStack().start()
    stack.log.hold = True
    stack.sessions.connect(7, Login("alice", 0, "phone", "", 5, False, ("192.0.2.1", 1)))
    for _ in range(5):
        await asyncio.sleep(0)
    stack.sessions.logout(7, CLIENT_CLOSED)
    stack.log.release()
    await run_pending()
    assert stack.gateway.login_answers == {}
    assert sessions_of(stack.node.state_of("alice"), "alice") == []
    assert (stack.registry.by_number, stack.sessions.login_queue.in_progress_count) == ({}, 0)


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ("send", "ack 1, push to bob"),
        ("send send", "ack 1, push to bob, push to bob, ack 2"),
        ("send remove send", "ack 1, push to bob, remove, ack 3"),
        ("send login", "ack 1, push to bob, login with 2 sessions"),
        ("refused send", "push to bob, ack 1, ack 2"),
        ("post send", "push to bob, push to alice, push to bob, post, ack 2"),
        ("add send", "push to bob carol, add, ack 2"),
        ("add", "add"),
    ],
)
async def test_only_the_sendack_of_a_message_that_begins_a_step_precedes_the_effects(
    commands: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    stack = await SessionStack(slot_count=1).start()
    await stack.execute("room", PutChannel(ROOM, None, ["alice", "bob"]))
    uids = {await stack.log_in(uid): uid for uid in ("alice", "bob", "carol")}
    seen: list[str] = []

    def record_push(view: object, sessions: list[int], place: object) -> None:
        seen.append("push to " + " ".join(uids[number] for number in sessions))

    def record_reply(name: str, reply: object) -> None:
        if name == "login":
            name += f" with {len(stack.registry.sessions_of('bob'))} sessions"
        assert name != "add" or len(stack.audience.sessions_in(ROOM)) == 3
        seen.append(name)

    monkeypatch.setattr(stack.gateway, "deliver", record_push)
    monkeypatch.setattr(stack.gateway, "sendack", lambda session, packet: seen.append(f"ack {packet.client_seq}"))
    stack.registry.by_number[9] = make_session(9, "bob")
    others = {
        "add": PutChannel(ROOM, None, ["carol"]),
        "remove": RemoveMembers(ROOM, ["bob"]),
        "post": SendMessage(ROOM, False, "alice", b"hi"),
        "login": OpenSession("bob", 9, 1, "tablet", b""),
    }
    for seq, name in enumerate(commands.split(), 1):
        if name in others:
            stack.node.propose(0, others[name], partial(record_reply, name))
        else:
            stack.sessions.send(1, Send(0, 0, seq, "", "room" if name == "send" else "other", 2, payload=b"hi"))
    stack.log.commit()
    assert ", ".join(seen) == expected


@pytest.mark.parametrize(("channel_id", "pushes"), [("room", 1), ("other", 0)])
async def test_a_measured_message_is_timed_until_its_last_push(channel_id: str, pushes: int) -> None:
    stack = await SessionStack().start()
    await stack.execute("room", PutChannel(ROOM, None, ["alice", "bob"]))
    number, _ = await stack.log_in("alice"), await stack.log_in("bob")
    stack.sessions.send(number, Send(0, 0, 1, "n", channel_id, 2, payload=b"hi"), stack.clock.monotonic())
    await run_pending()
    probes = stack.dispatcher.probes
    assert (sum(probes.send_s.counts), len(stack.gateway.waiting), probes.open) == (1, pushes, {})


async def test_each_send_goes_to_the_channel_that_it_names() -> None:
    stack = await SessionStack().start()
    await stack.execute("room", PutChannel(ROOM, None, ["alice"]))
    number = await stack.log_in("alice")
    targets = [("room", 2), ("room", 2), ("room", 1), ("bob", 1), ("room", 1), ("room", 2)]
    assert [(await stack.send(number, *target)).message_seq for target in targets] == [1, 2, 1, 1, 2, 3]
