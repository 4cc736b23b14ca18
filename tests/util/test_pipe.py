import asyncio
import socket

import pytest

from tests.support.waiting import until
from wukong.util.pipe import Pipe

LIMIT_BYTES = 1 << 20


async def pass_through_pipe(*messages: object) -> list[str]:
    loop = asyncio.get_running_loop()
    received: list[str] = []
    closed = loop.create_future()
    sender: Pipe[str] = Pipe(str, received.append, on_closed=bool, on_full_changed=bool, limit_bytes=LIMIT_BYTES)
    receiver: Pipe[str] = Pipe(
        str, received.append, on_closed=lambda: closed.set_result(None), on_full_changed=bool, limit_bytes=LIMIT_BYTES
    )
    for end, sock in zip((sender, receiver), socket.socketpair(), strict=True):
        sock.setblocking(False)
        await loop.create_unix_connection(lambda end=end: end, sock=sock)
    for message in messages:
        sender.send(message)
        await asyncio.sleep(0)
    sender.close()
    await asyncio.wait_for(closed, 60)
    return received


@pytest.mark.parametrize("value", ["half of a letter: \ud800", 1 << 64, -(1 << 70)], ids=ascii)
async def test_values_that_msgpack_lacks_arrive_unchanged(value: object) -> None:
    assert await pass_through_pipe("before", value, "behind") == ["before", value, "behind"]


@pytest.mark.parametrize("value", [object(), 1.5])
async def test_no_message_follows_one_that_is_lost(value: object, caplog: pytest.LogCaptureFixture) -> None:
    assert await pass_through_pipe("before", value, "behind") == ["before"]
    assert "cannot be encoded or decoded" in caplog.text


async def test_a_pipe_keeps_the_order_and_reports_when_it_is_full() -> None:
    got: list[int] = []
    full_states: list[bool] = []

    def on_message(message: int) -> None:
        if message == 1:
            raise ValueError("only this message is lost")
        got.append(message)

    def make_pipe() -> Pipe[int]:
        return Pipe(
            int,
            on_message,
            on_closed=lambda: None,
            on_full_changed=lambda: full_states.append(sender.is_full),
            limit_bytes=100_000,
        )

    sender, receiver = make_pipe(), make_pipe()
    ours, theirs = socket.socketpair()
    await asyncio.get_running_loop().create_unix_connection(lambda: sender, sock=ours)
    for number in range(1_000):
        sender.send(number)
    await asyncio.get_running_loop().create_unix_connection(lambda: receiver, sock=theirs)
    await until(lambda: 999 in got)
    assert got == [0, *range(2, 1_000)]
    receiver._transport.pause_reading()  # type: ignore[union-attr]
    while not full_states:
        for number in range(10_000):
            sender.send(number)
        await asyncio.sleep(0)
    receiver._transport.resume_reading()  # type: ignore[union-attr]
    await until(lambda: len(full_states) >= 2)
    assert full_states == [True, False]
    sender.abort()
    receiver.abort()
