"""The supervisor and the child's side of it, with real child processes."""

import asyncio
import errno
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.support.waiting import TIMEOUT_S, run_pending, until
from tests.util.supervised import Text
from wukong import __version__
from wukong.util import installation
from wukong.util import supervisor as supervisor_module
from wukong.util.process import start_module
from wukong.util.supervisor import Child, Supervisor
from wukong.util.tasks import cancel_and_wait

MODULE = "tests.util.supervised"


class Node:
    """Supervises children, and records them, their processes and their messages."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.supervisor: Supervisor[Text] = Supervisor("the child", MODULE, Text, arguments=["asyncio"])
        self.children: list[Child[Text]] = []
        self.processes: list[subprocess.Popen[bytes]] = []
        self.messages: list[Text] = []
        self.allowed_starts = 1
        self.serve_error: asyncio.Future[None] = asyncio.Future()
        self.may_fork = threading.Event()
        self.may_fork.set()
        self.running: asyncio.Task[None] | None = None
        monkeypatch.setattr(supervisor_module, "start_module", self._start_module)
        monkeypatch.setattr(supervisor_module, "EXIT_STATUS_TIMEOUT_S", TIMEOUT_S)
        monkeypatch.setattr(supervisor_module, "HUNG_HEARTBEATS", 1 << 30)

    def _start_module(self, name: str, pipes: Iterable[socket.socket], *arguments: str) -> subprocess.Popen[bytes]:
        self.may_fork.wait(TIMEOUT_S)
        self.processes.append(process := start_module(name, pipes, *arguments))
        return process

    async def _serve(self, child: Child[Text]) -> None:
        child.on_message = self.messages.append
        self.children.append(child)
        await asyncio.shield(self.serve_error)

    async def _ready(self) -> None:
        while not self.allowed_starts:
            await asyncio.sleep(0.001)
        self.allowed_starts -= 1

    def run(self) -> asyncio.Task[None]:
        self.running = asyncio.create_task(self.supervisor.run(self._serve, self._ready))
        return self.running

    async def start(self) -> Child[Text]:
        self.run()
        return await self.started_child(0)

    async def started_child(self, number: int) -> Child[Text]:
        await until(lambda: self.children[number:] and self.children[number].has_started and self.children[number].pid)
        return self.children[number]

    async def until_failed(self, count: int = 1) -> None:
        await until(lambda: self.supervisor.failed_count == count)


@pytest.fixture
async def node(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    """Checks afterwards that no process and no socket is left."""
    node, sockets = Node(monkeypatch), []
    socketpair = socket.socketpair

    def record_pair() -> tuple[socket.socket, socket.socket]:
        sockets.extend(pair := socketpair())
        return pair

    monkeypatch.setattr(socket, "socketpair", record_pair)
    yield node
    await cancel_and_wait([node.running])
    assert [process for process in node.processes if process.returncode is None] == []
    assert [each for each in sockets if each.fileno() >= 0] == []


@pytest.mark.slow
async def test_a_child_exchanges_messages_sockets_and_log_records_and_ignores_stop_signals(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    node.supervisor.arguments = ["asyncio", "second"]
    child = await node.start()
    assert child.pid == node.processes[0].pid
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        node.processes[0].send_signal(number)
    own_end, passed_end = socket.socketpair()
    with own_end, passed_end:
        own_end.setblocking(False)
        socket.send_fds(child.sockets, [b"."], [passed_end.fileno()])
        for order in ("greet over the socket", "echo", "log in a thread"):
            child.send(Text(order))
        assert await asyncio.get_running_loop().sock_recv(own_end, 5) == b"hello"
    await until(lambda: node.messages and caplog.records)
    assert node.messages == [Text("asyncio second")]
    assert caplog.record_tuples == [("child", 30, "from a thread")]


@pytest.mark.slow
@pytest.mark.parametrize("installed", ["9.9.9", "none"])
async def test_no_child_of_another_version_starts_and_one_line_says_to_restart(
    node: Node, installed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    own_file, file = installation.VERSION_FILE, tmp_path / "__init__.py"
    if installed != "none":
        file.write_text(own_file.read_text().replace(__version__, installed))
    monkeypatch.setattr(installation, "VERSION_FILE", file)
    monkeypatch.setattr(supervisor_module, "VERSION_POLL_S", 0)
    node.allowed_starts = 5
    node.run()
    await until(lambda: node.children or not node.allowed_starts)
    assert node.children == []
    (line,) = caplog.messages
    assert f"version {__version__}, but {installed} is installed now: restart the node" in line
    monkeypatch.setattr(installation, "VERSION_FILE", own_file)
    node.allowed_starts = 1
    await node.started_child(0)


@pytest.mark.slow
async def test_a_killed_child_is_replaced_and_its_cpu_time_still_counts(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    await node.start()
    usage = node.supervisor.usage
    assert usage.memory_bytes > 0
    node.processes[0].kill()
    await node.until_failed()
    assert caplog.messages == ["the child has ended: it has exited with status -9. Restarting it in 0 s"]
    assert usage.memory_bytes == 0
    first_cpu_s, node.allowed_starts = usage.cpu_s, 1
    second = await node.started_child(1)
    assert usage.cpu_s == pytest.approx(first_cpu_s + second._cpu_s)
    assert first_cpu_s > 0


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs POLLRDHUP")
@pytest.mark.parametrize("loop_name", ["asyncio", "uvloop"])
async def test_the_last_log_record_of_a_child_arrives_although_the_node_writes_before_it_reads(
    node: Node, loop_name: str, caplog: pytest.LogCaptureFixture
) -> None:
    node.supervisor.arguments = [loop_name]
    child = await node.start()
    child.send(Text("fail"))
    child.pipe._flush()
    # Blocks the event loop until the child has written its last message.
    poll = select.poll()
    poll.register(child.pipe._transport.get_extra_info("socket"), select.POLLRDHUP)
    assert poll.poll(1000 * TIMEOUT_S)
    child.send(Text("nothing"))
    child.pipe._flush()
    await node.until_failed()
    assert caplog.messages == [
        r"cannot read file\udcff",
        "the child has ended: it has exited with status 3. Restarting it in 0 s",
    ]


@pytest.mark.slow
@pytest.mark.parametrize("may_block", [False, True])
async def test_a_blocked_child_is_killed_unless_it_may_block(
    node: Node, monkeypatch: pytest.MonkeyPatch, may_block: bool
) -> None:
    monkeypatch.setattr(supervisor_module, "HEARTBEAT_INTERVAL_S", 0.002)
    monkeypatch.setattr(supervisor_module, "HUNG_AT_START_HEARTBEATS", 1 << 30)
    node.supervisor.may_block = may_block
    child = await node.start()
    child.send(Text("block"))
    monkeypatch.setattr(supervisor_module, "HUNG_HEARTBEATS", 2)
    if may_block:
        for _ in range(20):
            await asyncio.sleep(supervisor_module.HEARTBEAT_INTERVAL_S)
        assert not child.ended.done()
    else:
        await node.until_failed()
        assert (child.ended.result(), node.processes[0].returncode) == ("it stopped responding", -signal.SIGKILL)


async def test_a_child_that_never_connects_is_killed_even_if_it_may_block(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start_sleeper(name: str, pipes: Iterable[socket.socket], *arguments: str) -> subprocess.Popen[bytes]:
        node.processes.append(process := subprocess.Popen(["sleep", "1000"]))
        return process

    monkeypatch.setattr(supervisor_module, "start_module", start_sleeper)
    monkeypatch.setattr(supervisor_module, "HEARTBEAT_INTERVAL_S", 0.001)
    node.supervisor.may_block = True
    node.run()
    await node.until_failed()
    assert node.children[0].ended.result() == "it stopped responding"


@pytest.mark.parametrize(("stable_run_s", "delays"), [(1e9, ["0", "0.001", "0.002", "0.002"]), (0, ["0"] * 4)])
@pytest.mark.parametrize("error", [OSError(errno.EAGAIN, "too many"), RuntimeError("can't start new thread")])
async def test_failed_starts_are_repeated_after_delays_that_grow_until_a_run_is_stable(
    node: Node,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    error: Exception,
    stable_run_s: float,
    delays: list[str],
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise error

    monkeypatch.setattr(subprocess, "Popen", refuse)
    monkeypatch.setattr(supervisor_module, "RESTART_DELAYS_S", (0.0, 0.001, 0.002))
    node.allowed_starts, node.supervisor.stable_run_s = 4, stable_run_s
    node.run()
    await node.until_failed(4)
    assert caplog.messages == [
        f"the child has ended: it could not be started: {error}. Restarting it in {delay} s" for delay in delays
    ]
    assert [child.is_end_planned for child in node.children] == [False] * 4


async def test_a_start_without_enough_file_descriptors_leaks_none(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    pairs = [socket.socketpair()]

    def take_pair() -> tuple[socket.socket, socket.socket]:
        if not pairs:
            raise OSError(errno.EMFILE, "too many open files")
        return pairs.pop()

    monkeypatch.setattr(socket, "socketpair", take_pair)
    node.run()
    await node.until_failed()


async def test_an_exception_of_serve_ends_the_child_and_is_logged_with_its_traceback(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    node.serve_error.set_exception(KeyError("slot"))
    node.run()
    await node.until_failed()
    assert "the child has ended: KeyError('slot')." in caplog.text
    assert "in _serve" in caplog.text


async def test_a_planned_end_is_no_failure_and_gives_the_child_time_to_exit(node: Node) -> None:
    node.supervisor.exit_timeout_s = TIMEOUT_S
    child = await node.start()
    child.end("it is not needed", is_planned=True)
    await until(lambda: node.processes[0].returncode is not None and node.children[0].sockets.fileno() < 0)
    await run_pending()
    assert (node.processes[0].returncode, node.supervisor.failed_count) == (0, 0)


@pytest.mark.slow
async def test_a_frozen_child_is_killed_after_its_time_to_exit(node: Node) -> None:
    node.supervisor.exit_timeout_s = 0.01
    await node.start()
    node.processes[0].send_signal(signal.SIGSTOP)
    await cancel_and_wait([node.running])
    assert node.processes[0].returncode == -signal.SIGKILL


async def test_cancelling_the_wait_for_the_end_of_a_child_does_not_end_the_supervisor(node: Node) -> None:
    running = node.run()
    await until(lambda: node.children)
    node.children[0].ended.cancel()
    await node.until_failed()
    assert not running.done()


async def test_cancellations_during_the_fork_leave_no_process(node: Node) -> None:
    node.may_fork.clear()
    running = node.run()
    await until(lambda: node.children)
    for _ in range(3):
        running.cancel()
        await run_pending()
    assert not running.done()
    node.may_fork.set()
    await asyncio.wait([running])
    assert running.cancelled()
    assert [process.returncode for process in node.processes] == [-signal.SIGKILL]


_NODE_PROGRAM = f"""
import asyncio
from {MODULE} import Text
from wukong.util.supervisor import Supervisor

async def serve(child):
    while not (child.has_started and child.pid):
        await asyncio.sleep(0.001)
    print(child.pid, flush=True)
    await asyncio.Event().wait()

asyncio.run(Supervisor("the child", "{MODULE}", Text, arguments=["asyncio"], may_block=True).run(serve))
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere a child ends when it reads the end of its pipe")
async def test_a_frozen_child_dies_with_its_node(pytestconfig: pytest.Config) -> None:
    environ = {**os.environ, "PYTHONPATH": str(pytestconfig.rootpath)}
    node = await asyncio.create_subprocess_exec(
        sys.executable, "-c", _NODE_PROGRAM, stdout=subprocess.PIPE, env=environ
    )
    try:
        assert node.stdout is not None
        child = psutil.Process(int(await node.stdout.readline()))
        child.suspend()
    finally:
        node.kill()
    with suppress(psutil.NoSuchProcess):
        await until(lambda: child.status() == psutil.STATUS_ZOMBIE)
    await node.communicate()
