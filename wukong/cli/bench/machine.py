"""Measures the capacity of one node on this machine, with a server started for this purpose.

Rates are per second and per core that the server uses: the load generators need cores too, so a node with a machine of
its own handles more. Sizes are those of the files after the server has stopped and written everything.
"""

import asyncio
import contextlib
import random
import socket
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, NamedTuple

from wukong.cli.bench.cases import MEMBERS_PER_CALL, BenchmarkRun
from wukong.cli.bench.generator_pool import GeneratorPool
from wukong.cli.bench.metrics import Metrics, ServerProcesses, scaled_ratio
from wukong.cli.cluster import layout
from wukong.cli.cluster.probe import ask
from wukong.cli.cluster.processes import NodeProcess
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.common.output import with_details
from wukong.cli.common.progress import ProgressCallback
from wukong.client.admin import AdminClient
from wukong.client.message import text_payload
from wukong.constants import ChannelType
from wukong.errors import WukongError
from wukong.util import paths

PAYLOAD_BYTES: Final = 256
START_TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.05
SENDERS_COUNT: Final = 20
_PORTS: Final = range(20_000, 31_000, layout.PORT_SPAN + 1)


class Scale(NamedTuple):
    """Durations and numbers of users and messages for `wukong bench machine`."""

    seconds: float = 6.0
    """Duration of each load."""
    pairs: int = 100
    messages: int = 5_000
    logins: int = 2_000
    group: int = 1_000
    members: int = 50_000
    """Members to store, in groups of MEMBERS_PER_CALL."""
    idle: int = 5_000


class MachineBenchmark:
    """Runs all benchmarks on one node, whose data is stored in an empty directory on the disk to measure."""

    def __init__(
        self, directory: Path, generators: GeneratorPool, report_progress: ProgressCallback, scale: Scale
    ) -> None:
        self._generators = generators
        self._report_progress = report_progress
        self._scale = scale
        plan = layout.plan_cluster(1, base_port=_free_base_port())
        self._node = plan.nodes[0]
        self._directory = directory / "node"
        # The chat demo would need a fixed port, which another server on this machine may have.
        self._node_config = {**layout.node_config(self._node, plan, str(self._directory)), "demo": {"on": False}}

    @asynccontextmanager
    async def _server(self) -> AsyncIterator[BenchmarkRun]:
        """Run the temporary server for one phase and yield a BenchmarkRun for it. Afterwards all data is on disk."""
        process = NodeProcess(self._node.node_id, self._directory, lambda *_: None, lambda *_: None)
        process.write_config(self._node_config)
        running = asyncio.create_task(process.run())
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                while not process.is_running or await self._get_unready_reason():
                    if running.done():
                        tail = "\n".join(process.log_filter.tail)
                        raise with_details(WukongError("the temporary server failed to start:"), tail)
                    await asyncio.sleep(POLL_S)
            async with FailoverClient([self._node.api], "") as admin:
                server, address = ServerProcesses([process.pid]), (layout.HOST, self._node.port("TCP"))
                yield BenchmarkRun(admin, [address], server, self._generators, self._report_progress, "", PAYLOAD_BYTES)
        finally:
            process.request_stop()
            await running

    async def _get_unready_reason(self) -> str:
        return await asyncio.to_thread(ask, layout.HOST, self._node.port("API"))

    def _stored_bytes(self) -> int:
        files = filter(paths.is_file, paths.list_tree(self._directory / "data" / "store"))
        return sum(path.stat().st_size for path in files)

    async def measure(self) -> Metrics:
        """Run all benchmarks and return their metrics, named as in DESCRIPTIONS."""
        scale = self._scale
        # Sizes come first: a compaction of the rows of other cases would be subtracted from them.
        async with self._server():
            pass
        empty_bytes = self._stored_bytes()
        async with self._server() as bench:
            await self._store_messages(bench.admin)
        messages_bytes = self._stored_bytes()
        async with self._server() as bench:
            self._report_progress(f"{scale.members:,} members")
            uids = [f"member-{number:08}" for number in range(MEMBERS_PER_CALL)]
            for number in range(scale.members // MEMBERS_PER_CALL):
                await bench.admin.create_channel(f"group-{number}", ChannelType.GROUP, subscribers=uids)
        members_bytes = self._stored_bytes()
        async with self._server() as bench:
            pipelined = await bench.measure_person_messages(scale.pairs, 10, 0, scale.seconds)
            sequential = await bench.measure_person_messages(scale.pairs, 1, 0, scale.seconds)
            storm = await bench.measure_logins(scale.logins, 50)
            group = await bench.measure_fanout(scale.group, 0, scale.seconds)
            paced = await bench.measure_person_messages(1, 1_000_000, 20, scale.seconds)
        # A new process, because the memory that the other cases free would be subtracted from that of the connections.
        async with self._server() as bench:
            idle = await bench.measure_idle_connections(scale.idle, 1, 60)
        return {
            "messages_per_s_core": scaled_ratio(1e6, pipelined["server_us_per_msg"] or 0),
            "messages_alone_per_s_core": scaled_ratio(1e6, sequential["server_us_per_msg"] or 0),
            "logins_per_s_core": scaled_ratio(1e6, storm["server_us_per_login"] or 0),
            "deliveries_per_s_core": scaled_ratio(1e6, group["server_us_per_recv"] or 0),
            "send_to_receive_ms": paced["recv_p50_ms"],
            "message_bytes": scaled_ratio(messages_bytes - empty_bytes, scale.messages),
            "member_bytes": scaled_ratio(members_bytes - messages_bytes, scale.members),
            "connection_kib": idle["server_kib_per_connection"],
        }

    async def _store_messages(self, admin: AdminClient) -> None:
        """Store many different messages, so that their size on disk is measured with realistic compression."""
        count = self._scale.messages
        self._report_progress(f"{count:,} messages")
        text_bytes = PAYLOAD_BYTES - len(text_payload(""))

        async def send(numbers: range) -> None:
            for _ in numbers:
                payload = text_payload(random.randbytes(text_bytes).hex()[:text_bytes])
                await admin.send_message("size-b", ChannelType.PERSON, payload, from_uid="size-a")

        async with asyncio.TaskGroup() as tasks:
            for first in range(SENDERS_COUNT):
                tasks.create_task(send(range(first, count, SENDERS_COUNT)))


DESCRIPTIONS: Final = {
    "messages_per_s_core": "messages per second per core, in one-to-one chats, 10 in flight per sender",
    "messages_alone_per_s_core": "the same, 1 in flight",
    "logins_per_s_core": "logins per second per core",
    "deliveries_per_s_core": "deliveries per second per core, in a group of 1,000",
    "send_to_receive_ms": "milliseconds from sending to receiving, at 20 messages a second",
    "message_bytes": f"bytes on disk for a message of {PAYLOAD_BYTES} bytes",
    "member_bytes": "bytes on disk for a member of a group",
    "connection_kib": "KiB of memory for a connection",
}


async def measure(
    directory: Path, generators: GeneratorPool, report_progress: ProgressCallback, scale: Scale
) -> Metrics:
    """Measure this machine with a temporary server, whose data is stored in `directory` and deleted afterwards."""
    with tempfile.TemporaryDirectory(prefix="wukong-bench-", dir=directory, ignore_cleanup_errors=True) as data:
        return await MachineBenchmark(Path(data), generators, report_progress, scale).measure()


def _free_base_port() -> int:
    """Find a base port whose whole port range is free. Raises WukongError."""
    for base in random.sample(_PORTS, len(_PORTS)):
        with contextlib.ExitStack() as sockets, contextlib.suppress(OSError):
            for port in layout.DevNode(layout.FIRST_NODE_ID, base).ports():
                sockets.enter_context(socket.socket()).bind((layout.HOST, port))
            return base
    raise WukongError(
        f"the temporary server finds no free ports between {_PORTS.start} and {_PORTS.stop}; stop programs that use "
        "these ports"
    )
