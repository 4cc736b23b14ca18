"""SENDs that pre-send hooks check, on one node without sockets."""

import asyncio
import random

import pytest

from tests.dispatch.environment import GROUP, SessionStack
from tests.pre_send_hooks.fake_hooks import FakeHookClient, fail
from tests.support.clock import FakeClock
from tests.support.waiting import until
from wukong.channel.commands import EndIncarnation, PutChannel
from wukong.dispatch import pre_send_hooks
from wukong.dispatch.login import CLIENT_CLOSED
from wukong.limits import MAX_FILES_PER_MESSAGE
from wukong.pre_send_hooks.adaptive_limit import START_LIMIT_COUNT
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import STORE, HookRequest, HookResult
from wukong.pre_send_hooks.pipeline import PreSendHooks
from wukong.protocol.packets import Send


class HookStack(SessionStack):
    """A node with members in GROUP, and a hook whose results the test chooses."""

    def __init__(self, hook_client: FakeHookClient, *, refuses: bool = False) -> None:
        self.pipeline = PreSendHooks(FakeClock())
        super().__init__(hooks=self.pipeline)
        self.hook_client = hook_client
        self.hook = PreSendHook("a", hook_client, FakeClock(), refuses_on_failure=refuses)
        self.pipeline.add(self.hook)
        self.dropped: list[int] = []
        self.gateway.disconnect = self.dropped.append  # type: ignore[method-assign]

    async def begin(self) -> int:
        await self.start()
        await self.execute(GROUP.id, PutChannel(GROUP, None, ["alice", "bob"]))
        return await self.log_in("alice")

    def send_text(self, number: int, text: str, *, seq: int = 1, channel_type: int = 2) -> None:
        packet = Send(0, 0, seq, text, GROUP.id, channel_type, payload=text.encode())
        self.sessions.send(number, packet, received_at=0.0)

    @property
    def stored(self) -> list[str]:
        return [message.payload.decode() for message in self.messages(GROUP)]

    async def until_answered(self, count: int) -> None:
        await until(lambda: len(self.gateway.acks) >= count)


def held_until(answer: asyncio.Event) -> FakeHookClient:
    """A hook that accepts every message once the event is set."""

    async def check(request: HookRequest) -> HookResult:
        await answer.wait()
        return STORE

    return FakeHookClient(check)


async def test_messages_of_a_session_are_checked_concurrently_and_stored_in_order() -> None:
    async def change_some(request: HookRequest) -> HookResult:
        await asyncio.sleep(random.random() / 50)
        return HookResult(request.payload + b"!") if random.random() < 0.5 else STORE

    stack = HookStack(FakeHookClient(change_some))
    number = await stack.begin()
    for n in range(100):
        stack.send_text(number, str(n), seq=n)
    await asyncio.sleep(0)
    assert len(stack.hook_client.requests) == START_LIMIT_COUNT
    await stack.until_answered(100)
    assert [int(text.strip("!")) for text in stack.stored] == list(range(100))
    assert [ack.client_seq for ack in stack.gateway.acks] == list(range(100))


async def test_an_unchecked_message_waits_for_earlier_ones() -> None:
    stack = HookStack(held_until(answer := asyncio.Event()))
    stack.pipeline.remove(stack.hook)
    stack.hook.channel_types = frozenset((2,))
    stack.pipeline.add(stack.hook)
    number = await stack.begin()
    stack.send_text(number, "first", seq=1)
    stack.send_text(number, "to bob", seq=2, channel_type=1)
    await asyncio.sleep(0)
    stack.pipeline.remove(stack.hook)
    stack.send_text(number, "third", seq=3)
    await asyncio.sleep(0.01)
    assert stack.gateway.acks == []
    answer.set()
    await stack.until_answered(3)
    assert stack.stored == ["first", "third"]
    assert sorted(ack.client_seq for ack in stack.gateway.acks) == [1, 2, 3]
    assert not stack.sessions.pre_send_queue.is_active, "the queue is bypassed afterwards"


async def test_a_message_is_not_stored_if_its_node_has_expired_during_the_check() -> None:
    stack = HookStack(held_until(answer := asyncio.Event()))
    number = await stack.begin()
    stack.send_text(number, "late")
    await stack.execute(GROUP.id, EndIncarnation(stack.node.node_id, stack.node.incarnation))
    answer.set()
    await until(lambda: stack.dropped or stack.stored)
    assert stack.stored == []


async def test_a_refused_message_is_answered_with_the_reason_and_not_stored() -> None:
    stack = HookStack(FakeHookClient(HookResult(None, 13)))
    number = await stack.begin()
    stack.send_text(number, "one", seq=1)
    stack.send_text(number, "two", seq=2)
    await stack.until_answered(2)
    assert [(ack.client_seq, ack.reason_code, ack.message_seq) for ack in stack.gateway.acks] == [
        (1, 13, 0),
        (2, 13, 0),
    ]
    assert len({ack.message_id for ack in stack.gateway.acks}) == 2, "apps keep messages by their id"
    assert stack.stored == []


async def test_a_stored_message_is_not_checked_again() -> None:
    counts = iter(range(100))

    async def append_counter(request: HookRequest) -> HookResult:
        return HookResult(request.payload + b" %d" % next(counts))

    stack = HookStack(FakeHookClient(append_counter))
    number = await stack.begin()
    stack.send_text(number, "hi")
    await stack.until_answered(1)
    stack.send_text(number, "hi")
    await stack.until_answered(2)
    assert len(stack.hook_client.requests) == 1
    first, second = stack.gateway.acks
    assert first.message_seq == second.message_seq == 1

    stack.send_text(number, "ho")
    stack.send_text(number, "ho")
    await stack.until_answered(4)
    assert len(stack.hook_client.requests) == 3, "both came before one was stored"
    assert stack.stored == ["hi 0", "ho 1"]


async def test_after_a_failed_check_later_messages_wait_until_it_is_sent_again() -> None:
    stack = HookStack(FakeHookClient(), refuses=True)
    number = await stack.begin()

    async def not_for_two(request: HookRequest) -> HookResult:
        return await fail(request) if request.payload == b"two" else STORE

    stack.hook_client.result = not_for_two
    for seq, text in enumerate(("one", "two", "three")):
        stack.send_text(number, text, seq=seq)
    await stack.until_answered(1)
    await until(lambda: stack.dropped)
    stack.send_text(number, "four")
    await asyncio.sleep(0.01)
    assert stack.dropped == [number]
    assert stack.stored == ["one"]
    stack.sessions.logout(number, CLIENT_CLOSED)

    stack.hook_client.result = STORE
    again = await stack.log_in("alice")
    for seq, text in enumerate(("two", "three", "four")):
        stack.send_text(again, text, seq=seq)
    await stack.until_answered(4)
    assert stack.stored == ["one", "two", "three", "four"]


async def test_messages_of_many_users_are_stored_once_and_in_order_despite_failures() -> None:
    async def fail_sometimes(request: HookRequest) -> HookResult:
        await asyncio.sleep(random.random() / 100)
        if random.random() < 0.02:
            return await fail(request)
        return HookResult(request.payload + b" %d" % random.getrandbits(30)) if random.random() < 0.5 else STORE

    stack = HookStack(FakeHookClient(fail_sometimes), refuses=True)
    await stack.begin()
    people = [f"u{n}" for n in range(20)]
    await stack.execute(GROUP.id, PutChannel(GROUP, None, people))

    async def send_all(uid: str) -> None:
        """Send messages like a client: after a disconnect, send unanswered ones again in order."""
        waiting = [f"{uid} {n}" for n in range(20)]
        while waiting:
            number = await stack.log_in(uid)
            for text in waiting:
                for _ in range(random.choice((1, 1, 2))):
                    packet = Send(0, 0, 1, text, GROUP.id, GROUP.type, payload=text.encode())
                    stack.sessions.send(number, packet)
            while waiting and number not in stack.dropped:
                await asyncio.sleep(0.001)
                answered = {ack.client_msg_no for ack in stack.gateway.acks}
                waiting = [text for text in waiting if text not in answered]
            stack.sessions.logout(number, CLIENT_CLOSED)

    async with asyncio.timeout(60):
        await asyncio.gather(*map(send_all, people))
    texts = [" ".join(text.split()[:2]) for text in stack.stored]
    assert sorted(texts) == sorted(f"{uid} {n}" for uid in people for n in range(20))
    for uid in people:
        own = [text for text in texts if text.startswith(f"{uid} ")]
        assert own == [f"{uid} {n}" for n in range(20)]
    assert stack.dropped, "no client was disconnected, so the test checked no failure"


async def test_a_message_is_stored_after_its_sender_has_disconnected() -> None:
    stack = HookStack(held_until(answer := asyncio.Event()))
    number = await stack.begin()
    stack.send_text(number, "bye")
    await asyncio.sleep(0)
    stack.sessions.logout(number, CLIENT_CLOSED)
    answer.set()
    await stack.until_answered(1)
    assert stack.stored == ["bye"]


async def test_over_the_limit_of_pending_messages_the_queue_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pre_send_hooks, "PENDING_LIMIT_COUNT", 3)
    stack = HookStack(held_until(answer := asyncio.Event()))
    number = await stack.begin()
    for seq in range(3):
        assert not stack.sessions.congested
        stack.send_text(number, str(seq), seq=seq)
    assert stack.sessions.congested
    relieved = asyncio.Event()
    stack.sessions.call_when_uncongested(relieved.set)
    await asyncio.sleep(0)
    assert not relieved.is_set()
    answer.set()
    await until(relieved.is_set)
    assert not stack.sessions.congested


async def test_too_many_files_are_stored_neither_from_a_client_nor_from_a_hook() -> None:
    files = "".join(f"wkfile{number:036x}" for number in range(MAX_FILES_PER_MESSAGE + 1))

    async def add_files(_: HookRequest) -> HookResult:
        return HookResult(files.encode())

    stack = HookStack(FakeHookClient(add_files))
    number = await stack.begin()
    for seq, text in enumerate((files, "plain"), 1):
        stack.send_text(number, text, seq=seq)
    await stack.until_answered(2)
    assert ([ack.reason_code for ack in stack.gateway.acks], stack.stored) == ([9, 1], ["plain"])
