"""A node without sockets, in the process of a benchmark: log, state machine and store."""

import asyncio
import os
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from wukong.channel.commands import RaiseFormat, SendMessage
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.node.node import Node
from wukong.raft.runtime import Runtime
from wukong.raft.wal import Wal
from wukong.store.rocks import RocksStore
from wukong.util.clock import SystemClock

IN_FLIGHT = 500
PAYLOAD = b"x" * 256


class Replica:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.payloads = [PAYLOAD]
        """Of the messages that `write` sends, in turns."""
        self.store = RocksStore(str(path / "store"))
        self.node = Node(
            node_id=1, slot_count=16, store=self.store, clock=SystemClock(), on_effects=lambda effects: None
        )
        wal = Wal.open(path / "wal", node_id=1, group_count=16)
        self.runtime = Runtime(
            node_id=1, wal=wal, machine=self.node, clock=SystemClock(), on_fatal=lambda error: os._exit(1)
        )
        self.node.attach_log(self.runtime)
        self.sent = 0

    async def write(self, count: int, to: Callable[[int], tuple[ChannelId, str]]) -> float:
        """So many messages, IN_FLIGHT at a time; CPU µs per message."""
        finished = asyncio.Event()
        started = answered = 0

        def send() -> None:
            nonlocal started
            channel, sender = to(started)
            started += 1
            self.sent += 1
            command = SendMessage(
                channel, False, sender, self.payloads[self.sent % len(self.payloads)], f"m{self.sent}", 2
            )
            self.node.propose(self.node.slot(channel.id), command, done)

        def done(reply: Reply | None) -> None:
            nonlocal answered
            assert reply is not None
            assert reply.reason == 1, reply
            answered += 1
            if started < count:
                send()
            elif answered == count:
                finished.set()

        before = time.process_time()
        for _ in range(min(IN_FLIGHT, count)):
            send()
        await finished.wait()
        return (time.process_time() - before) / count * 1e6


@asynccontextmanager
async def running_replica() -> AsyncIterator[Replica]:
    """Run a node in a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="wukong-replica-") as folder:
        replica = Replica(Path(folder))
        replica.runtime.start()
        try:
            await replica.runtime.ready()
            await replica.node.go_live()
            await replica.node.execute(0, RaiseFormat(NEWEST_FORMAT))
            yield replica
        finally:
            replica.node.close()
            await replica.runtime.stop()
            replica.store.close()
