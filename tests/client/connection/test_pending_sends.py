import asyncio

import pytest

from wukong.client.connection.pending_sends import ABANDONED_LIMIT_COUNT, CLIENT_SEQ_END, PendingSend, PendingSends
from wukong.client.errors import ClientClosed
from wukong.client.message import Sent
from wukong.protocol.packets import Send


def added(pending: PendingSends, number: str = "n") -> PendingSend:
    packet = Send(0, 0, pending.next_client_seq(), number, "g", 2)
    send = PendingSend(packet, asyncio.get_running_loop().create_future())
    pending.add(send)
    return send


async def test_pending_sends_keep_their_order() -> None:
    pending = PendingSends()
    first, second, third = (added(pending, number) for number in "abc")
    assert pending.pop(second.packet.client_seq) is second
    assert pending.pop(second.packet.client_seq) is None
    pending.abandon(second)
    assert list(pending.unanswered()) == [first, third]
    assert [pending.contains(number) for number in "abc"] == [True, False, True]


async def test_abandoned_send_accepts_a_late_answer() -> None:
    pending = PendingSends()
    first = added(pending)
    pending.abandon(first)
    assert (list(pending.unanswered()), pending.contains("n")) == ([], True)
    assert pending.pop(first.packet.client_seq) is first


async def test_oldest_abandoned_send_is_evicted() -> None:
    pending = PendingSends()
    for number in range(ABANDONED_LIMIT_COUNT + 1):
        pending.abandon(added(pending, str(number)))
    assert (pending.contains("0"), pending.contains("1")) == (False, True)


async def test_client_msg_no_in_two_sends() -> None:
    pending = PendingSends()
    sends = added(pending), added(pending)
    for each, is_known in zip(sends, (True, False), strict=True):
        pending.pop(each.packet.client_seq)
        assert pending.contains("n") is is_known


async def test_fail_raises_in_every_waiting_caller() -> None:
    pending = PendingSends()
    waiting, answered = added(pending), added(pending, "m")
    answered.answer.set_result(Sent(1, 1, "m"))
    pending.fail(ClientClosed())
    with pytest.raises(ClientClosed):
        await waiting.answer
    assert len(pending) == 0


def test_client_seq_wraps_at_32_bits() -> None:
    pending = PendingSends()
    pending._client_seq = CLIENT_SEQ_END - 2
    assert [pending.next_client_seq() for _ in range(3)] == [CLIENT_SEQ_END - 1, 1, 2]
