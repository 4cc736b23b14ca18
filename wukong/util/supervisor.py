"""Keeps a child process of a node running: a worker, the webhook process or the search index.

A child has no state that must survive it. The node ends one that fails or hangs, and starts another one after a pause.
The child's side of this is in child.py.
"""

import asyncio
import logging
import socket
import subprocess
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Final, Generic, TypeVar

from wukong.limits import MIB
from wukong.util.child import HEARTBEAT_INTERVAL_S, Heartbeat, LogRecord
from wukong.util.clock import cancel_and_wait
from wukong.util.pipe import Pipe
from wukong.util.process import ChildUsage, start_module

log = logging.getLogger(__name__)

HUNG_HEARTBEATS: Final = 10
"""Missed heartbeats after which a child counts as hung. Counted, not timed, so that a pause of the node ends none."""
HUNG_AT_START_HEARTBEATS: Final = 60
RESTART_DELAYS_S: Final[tuple[float, ...]] = (0.0, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0)
"""Before a child is replaced: the first time, the second time, …"""
STABLE_RUN_S: Final = 10.0
"""The delays start over after a child has run this long."""

T = TypeVar("T")


class Child(Generic[T]):
    """The node's handle of one child process, from its start to its end.

    on_message: gets the child's messages until it has ended. ended: gets the reason. sockets: the node's end of a
    second connection to the child, over which the two can pass open sockets."""

    def __init__(self, message_type: Any, usage: ChildUsage, pipe_limit_bytes: int, sockets: socket.socket) -> None:
        self.on_message: Callable[[T], None] = lambda message: None
        self.ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.sockets = sockets
        self.pipe: Pipe[T | Heartbeat | LogRecord] = Pipe(
            message_type | Heartbeat | LogRecord,
            self._handle_message,
            on_closed=lambda: self.end("it has exited"),
            on_full_changed=lambda: None,
            limit_bytes=pipe_limit_bytes,
        )
        self.send = self.pipe.send
        self.has_started = False
        """The first heartbeat has come."""
        self.is_end_planned = False
        self.missed_heartbeats = 0
        self._usage = usage
        self._cpu_s = 0.0

    def end(self, reason: str, *, is_planned: bool = False) -> None:
        """Have the supervisor end the process, and replace it. is_planned: it has not failed."""
        if not self.ended.done():
            self.is_end_planned = is_planned
            self.ended.set_result(reason)

    def _handle_message(self, message: T | Heartbeat | LogRecord) -> None:
        if self.ended.done():
            return
        if isinstance(message, Heartbeat):
            self.has_started, self.missed_heartbeats = True, 0
            self._usage.cpu_s += message.cpu_s - self._cpu_s
            self._cpu_s, self._usage.memory_bytes = message.cpu_s, message.memory_bytes
        elif isinstance(message, LogRecord):
            logging.getLogger(message.logger).log(message.level, "%s", message.text)
        else:
            self.on_message(message)


@dataclass(eq=False)
class Supervisor(Generic[T]):
    """Runs one child process after the other."""

    name: str
    """For the log, such as "worker 2"."""
    module: str
    """The child's main module."""
    message_type: Any
    """The union of the structs that the child sends, each with a text as its tag."""
    _: KW_ONLY
    arguments: Sequence[str] = ()
    pipe_limit_bytes: int = MIB
    may_block: bool = False
    """The child's work may keep it from sending heartbeats for any time."""
    exit_timeout_s: float = 0.0
    """Time for a child to exit by itself after its pipe is closed."""
    usage: ChildUsage = field(default_factory=ChildUsage)
    failed_count: int = 0

    async def run(
        self, serve: Callable[[Child[T]], Coroutine[Any, Any, None]], ready: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        """Keep a child running until cancelled.

        serve: sets `on_message` before its first await, and is cancelled when the child ends. If it returns or raises,
        the child is ended. ready: awaited before each start."""
        loop, delays_s = asyncio.get_running_loop(), RESTART_DELAYS_S
        while True:
            if ready is not None:
                await ready()
            started_at = loop.time()
            try:
                child = await self._run_child(serve)
                reason, is_planned = child.ended.result(), child.is_end_planned
            except OSError as error:
                reason, is_planned = f"it could not be started: {error}", False
            if is_planned:
                log.info("%s has ended: %s", self.name, reason)
                continue
            self.failed_count += 1
            if loop.time() - started_at >= STABLE_RUN_S:
                delays_s = RESTART_DELAYS_S
            log.warning("%s has ended: %s. Another one starts in %g s", self.name, reason, delays_s[0])
            await asyncio.sleep(delays_s[0])
            delays_s = delays_s[1:] or delays_s

    async def _run_child(self, serve: Callable[[Child[T]], Coroutine[Any, Any, None]]) -> Child[T]:
        """Start a child, and return it when its process is gone. Raises OSError."""
        loop = asyncio.get_running_loop()
        (pipe, sockets), child_ends = zip(socket.socketpair(), socket.socketpair(), strict=True)
        sockets.setblocking(False)
        child: Child[T] = Child(self.message_type, self.usage, self.pipe_limit_bytes, sockets)
        serving: asyncio.Task[None] | None = None
        starting: asyncio.Future[subprocess.Popen[bytes]] | None = None
        try:
            await loop.create_unix_connection(lambda: child.pipe, sock=pipe)
            serving = loop.create_task(serve(child), name=self.name)
            serving.add_done_callback(lambda task: child.end(_describe_end(task)))
            # In a thread, because forking a large process takes long.
            starting = loop.run_in_executor(None, start_module, self.module, child_ends, *self.arguments)
            await asyncio.shield(starting)
            await self._watch(child)
        finally:
            child.end("it was stopped", is_planned=True)
            self.usage.memory_bytes = 0
            await _despite_cancellation(self._clean_up(child, serving, starting, [sockets, *child_ends]))
        return child

    async def _watch(self, child: Child[T]) -> None:
        while not child.ended.done():
            await asyncio.wait([child.ended], timeout=HEARTBEAT_INTERVAL_S)
            child.missed_heartbeats += not (self.may_block and child.has_started)
            if child.missed_heartbeats > (HUNG_HEARTBEATS if child.has_started else HUNG_AT_START_HEARTBEATS):
                child.end("it stopped responding")

    async def _clean_up(
        self,
        child: Child[T],
        serving: asyncio.Task[None] | None,
        starting: asyncio.Future[subprocess.Popen[bytes]] | None,
        sockets: list[socket.socket],
    ) -> None:
        if self.exit_timeout_s:
            child.pipe.close()
        else:
            child.pipe.abort()
        await cancel_and_wait([serving])
        with suppress(OSError):  # the process could not be started
            if starting is not None:
                process = await starting
                with suppress(subprocess.TimeoutExpired):
                    await asyncio.to_thread(process.wait, self.exit_timeout_s)
                process.kill()
                await asyncio.to_thread(process.wait)
        child.pipe.abort()
        for each in sockets:
            each.close()


def _describe_end(task: asyncio.Task[None]) -> str:
    error = None if task.cancelled() else task.exception()
    return "its work is done" if error is None else str(error) or repr(error)


async def _despite_cancellation(work: Coroutine[Any, Any, None]) -> None:
    """Finish the work even if the caller is cancelled meanwhile, so that no process is left behind."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        raise
