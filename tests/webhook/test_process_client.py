"""The webhook process, when it dies, freezes or cannot be started."""

import asyncio
import errno
import signal
import socket
import subprocess
import threading
from collections.abc import Iterable
from unittest.mock import Mock

import pytest

from tests.support.waiting import until
from tests.support.webhooks import Request, webhook_receiver
from tests.webhook.backend import OFFLINE_EVENT, WebhookEnvironment
from wukong.util import supervisor
from wukong.util.process import start_module
from wukong.util.tasks import cancel_and_wait
from wukong.webhook import process_client
from wukong.webhook.process_client import WebhookProcess


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[subprocess.Popen[bytes] | None]:
    """The processes that were started. The first start fails."""
    processes: list[subprocess.Popen[bytes] | None] = []

    def start(name: str, pipes: Iterable[socket.socket]) -> subprocess.Popen[bytes]:
        if not processes:
            processes.append(None)
            raise OSError(errno.ENOMEM, "no memory")
        processes.append(process := start_module(name, pipes))
        return process

    monkeypatch.setattr(supervisor, "start_module", start)
    monkeypatch.setattr(supervisor, "RESTART_DELAYS_S", (0.01,))
    monkeypatch.setattr(supervisor, "HEARTBEAT_INTERVAL_S", 0.01)
    monkeypatch.setattr(supervisor, "HUNG_HEARTBEATS", 10_000)
    monkeypatch.setattr(supervisor, "HUNG_AT_START_HEARTBEATS", 10_000)
    return processes


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_failed_process_is_replaced_and_its_requests_are_repeated_without_using_up_attempts(
    short_times: None,
    started: list[subprocess.Popen[bytes] | None],
    number: signal.Signals,
    caplog: pytest.LogCaptureFixture,
) -> None:
    arrived: list[Request] = []
    may_answer = threading.Event()

    def answer(request: Request) -> int:
        arrived.append(request)
        return 200 if may_answer.wait(60) else 500

    with webhook_receiver() as receiver:
        receiver.answer = answer
        process = WebhookProcess()
        env = WebhookEnvironment(process.add_back_end(receiver.address, connections=4), retry_limit=1)
        process.start()
        try:
            await env.start(webhook_events=[OFFLINE_EVENT])
            await until(lambda: process.is_ready)
            await env.send()
            await until(lambda: arrived)
            assert started[1] is not None
            child = process._child
            assert child is not None
            started[1].send_signal(number)
            while number is signal.SIGSTOP and not child.ended.done():
                child.missed_heartbeats = supervisor.HUNG_HEARTBEATS  # a short limit for this process only
                await asyncio.sleep(0.001)
            await env.send()
            may_answer.set()
            await env.until_delivered()
            cpu_s = process.usage.cpu_s
            await until(lambda: started[2:] and process.is_ready)
            assert process.usage.cpu_s > cpu_s > 0
        finally:
            may_answer.set()
            await env.stop()
    assert [request.items[0]["message_seq"] for request in arrived] == [1, 1, 2]
    assert arrived[0].headers["x-wukong-id"] == arrived[1].headers["x-wukong-id"]
    assert (env.sender.totals.delivered, env.sender.totals.dropped) == ({OFFLINE_EVENT: 2}, {})
    assert [each.returncode is not None for each in started if each] == [True, True]
    reason = "it stopped responding" if number is signal.SIGSTOP else "it has exited with status -9"
    assert [record.getMessage().partition(". Another")[0] for record in caplog.records] == [
        f"the webhook process has ended: it could not be started: [Errno {errno.ENOMEM}] no memory",
        f"the webhook process has ended: {reason}",
    ]


async def test_the_node_sends_a_body_itself_without_a_process_or_without_room_in_it() -> None:
    with webhook_receiver() as receiver:
        process = WebhookProcess()
        transport = process.add_back_end(receiver.address, connections=4)
        await transport.post("msg.notify", b"[0]", {})
        process._child = Mock(has_started=True, ended=asyncio.Future())  # a process that never answers
        waiting = asyncio.create_task(transport.post("msg.notify", bytes(process_client.BODIES_LIMIT_BYTES), {}))
        await until(lambda: process.bodies_bytes)
        await transport.post("msg.notify", b"[]", {})
        await cancel_and_wait([waiting])
        await transport.close()
    assert ([request.body for request in receiver.requests], process.bodies_bytes) == ([b"[0]", b"[]"], 0)


async def test_there_is_no_process_without_a_back_end() -> None:
    tasks = asyncio.all_tasks()
    WebhookProcess().start()
    assert asyncio.all_tasks() == tasks
