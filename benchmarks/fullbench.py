"""CPU of a node for each message, without sockets: a node and its clients run in one process and call each other.

    python -m benchmarks.fullbench                       this checkout
    python -m benchmarks.fullbench --against 1e3a6b17    beside another commit, in turns

Clients send to one person each, with a fixed number of messages in flight. The time that their own code takes is
measured and left out, and so are system calls for sockets. The log is written and synced as always, by its own thread.
A run prints the lower quartile of its slices, which other work on the machine disturbs least.
"""

import argparse
import asyncio
import itertools
import json
import logging
import os
import statistics
import subprocess
import sys
import tempfile
import time
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import uvloop

from wukong.app.server import Server
from wukong.config import load_config
from wukong.gateway.endpoint import Endpoint

# With --against, this file also runs in older versions, which have other names.
LOAD_OPTIONS, CORE = {"local_defaults": False}, "core"
if find_spec("wukong.util"):
    from wukong.cli.common.raw_connection import RawConnection
    from wukong.util.process import configure_process, freeze_startup_objects
elif find_spec("wukong.cli.raw_connection"):
    from wukong.cli.raw_connection import RawConnection
    from wukong.process import configure_process, freeze_startup_objects
else:
    from wukong.cli.lean import LeanConnection as RawConnection
    from wukong.process import prepare as configure_process
    from wukong.process import spare_collections as freeze_startup_objects

    LOAD_OPTIONS, CORE = {"embedded": False}, "replica"

SLICE_MESSAGES = 500
# The first slices of a run, in which caches and connections are still cold.
WARM_UP_SLICES = 4
PAYLOAD = bytes(range(32, 127)) * 2
CONFIG = """\
mode: release
addr: tcp://127.0.0.1:{tcp}
httpAddr: 127.0.0.1:{http}
wsAddr: ws://127.0.0.1:{ws}
rootDir: {home}/data
manager: {{on: false, addr: "127.0.0.1:{manager}"}}
demo: {{on: false}}
logger: {{dir: {home}/logs}}
cluster: {{nodeId: 1001, addr: "tcp://127.0.0.1:{cluster}"}}
wukong: {{workers: 0}}
"""


class Exchange:
    """Carries bytes between clients and the node's protocol objects, and keeps the clients' share of the CPU time."""

    def __init__(self, message_count: int) -> None:
        self.clients_cpu_s = 0.0
        self.finished = asyncio.get_running_loop().create_future()
        self.slices: list[tuple[float, float]] = []
        self._message_count = message_count
        self._acked = 0
        self._sent = 0
        self._to_clients: list[tuple[Any, bytes]] = []
        self._to_node: dict[Any, bytes] = {}
        self._is_scheduled = False

    def write(self, receiver: Any, data: bytes, *, to_client: bool) -> None:
        if to_client:
            self._to_clients.append((receiver, data))
        else:
            self._to_node[receiver] = self._to_node.get(receiver, b"") + data
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._deliver)

    def _deliver(self) -> None:
        self._is_scheduled = False
        received, self._to_clients = self._to_clients, []
        started = time.thread_time()
        acked_before = self._acked
        for client, data in received:
            client.data_received(data)
        self.clients_cpu_s += time.thread_time() - started
        sent, self._to_node = self._to_node, {}
        for endpoint, data in sent.items():
            endpoint.data_received(data)
        if self._acked // SLICE_MESSAGES > acked_before // SLICE_MESSAGES:
            self.slices.append((time.thread_time() - self.clients_cpu_s, self._acked))

    def send(self, client: Any) -> None:
        self._sent += 1
        client.send(client.peer, 1, PAYLOAD, f"{self._sent:032x}", 2)

    def on_sendack(self, client: Any, packet: Any) -> None:
        assert packet.reason_code == 1, packet
        self._acked += 1
        if self._acked < self._message_count:
            self.send(client)
        elif not self.finished.done():
            self.finished.set_result(None)


class FakeTransport:
    """One side's transport: what is written reaches the other side's protocol object with the next turn of the loop."""

    def __init__(self, exchange: Exchange, receiver: Any, *, to_client: bool) -> None:
        self._exchange = exchange
        self._receiver = receiver
        self._to_client = to_client

    def write(self, data: bytes) -> None:
        self._exchange.write(self._receiver, bytes(data), to_client=self._to_client)

    def writelines(self, parts: list[bytes]) -> None:
        self.write(b"".join(parts))

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return ("127.0.0.1", 9) if name == "peername" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return False

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def close(self) -> None: ...

    abort = close


async def connect(exchange: Exchange, gateway: Any, uid: str, peer: str) -> Any:
    client = RawConnection(uid, on_sendack=exchange.on_sendack)
    client.peer = peer
    endpoint = Endpoint(gateway, False)
    endpoint.connection_made(FakeTransport(exchange, client, to_client=True))
    client.connection_made(FakeTransport(exchange, endpoint, to_client=False))
    now_ms = time.time_ns() // 1_000_000
    client._write(client._wire.connect_frame(uid=uid, token="", device_id=uid, device_flag=0, now_ms=now_ms))
    await client._login
    return client


async def measure(options: argparse.Namespace, home: Path) -> list[float]:
    """Microseconds of CPU per message, of each slice."""
    config, _ = load_config(str(home / "wk.yaml"), {}, **LOAD_OPTIONS, detect_ip=lambda: "127.0.0.1")
    server = Server(config)
    await server.start()
    try:
        freeze_startup_objects()
        pool = getattr(server, CORE).gateway
        gateway = (pool.local.runner if hasattr(pool, "local") else pool._workers[0]._worker).gateway
        exchange = Exchange(options.messages)
        senders = []
        for number in range(options.pairs):
            senders.append(await connect(exchange, gateway, f"sender{number}", f"receiver{number}"))
            await connect(exchange, gateway, f"receiver{number}", f"sender{number}")
        for client in senders:
            for _ in range(options.window):
                exchange.send(client)
        await exchange.finished
    finally:
        await server.stop()
    slices = exchange.slices[WARM_UP_SLICES:]
    return [1e6 * (b[0] - a[0]) / (b[1] - a[1]) for a, b in itertools.pairwise(slices)]


def run_once(options: argparse.Namespace) -> None:
    logging.disable(logging.WARNING)
    configure_process()
    with tempfile.TemporaryDirectory(prefix="wukong-bench-") as name:
        home = Path(name)
        ports = dict(zip(("tcp", "http", "ws", "manager", "cluster"), options.ports, strict=True))
        (home / "wk.yaml").write_text(CONFIG.format(home=home, **ports) + options.config)
        print(json.dumps(uvloop.run(measure(options, home))))


def in_process(options: argparse.Namespace, tree: Path) -> float:
    """The lower quartile of one run with the package `wukong` of a checkout."""
    from tests.support.server import free_ports  # here: this file also runs with other checkouts

    arguments = [f"--{name}={getattr(options, name)}" for name in ("pairs", "window", "messages", "config")]
    ports = [f"--ports={port}" for port in free_ports(5)]
    result = subprocess.run(
        [sys.executable, __file__, "--once", *arguments, *ports],
        cwd=tree,
        env={**os.environ, "PYTHONPATH": str(tree)},
        stdout=subprocess.PIPE,
        check=True,
    )
    return statistics.quantiles(json.loads(result.stdout.splitlines()[-1]), n=4)[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", help="another commit of this repository")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pairs", type=int, default=100)
    parser.add_argument("--window", type=int, default=10, help="messages in flight per pair")
    parser.add_argument("--messages", type=int, default=40_000)
    parser.add_argument("--config", default="", help="more lines for the node's configuration, such as a webhook")
    parser.add_argument("--once", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--ports", type=int, action="append", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.once:
        run_once(options)
        return
    from benchmarks.figures import ratios
    from benchmarks.servers import ROOT, server_of

    if options.against is None:
        for _ in range(options.rounds):
            print(f"{in_process(options, ROOT):6.1f} µs per message", flush=True)
        return
    with server_of(options.against) as other:
        assert other.cwd is not None, "--against takes a commit"
        rounds = []
        for _ in range(options.rounds):
            rounds.append((in_process(options, ROOT), in_process(options, other.cwd)))
            print(f"this {rounds[-1][0]:6.1f} µs, {options.against} {rounds[-1][1]:6.1f} µs", flush=True)
    found = ratios(rounds)
    print(f"ratio {statistics.median(found):.3f} (median; {found[0]:.3f} to {found[-1]:.3f})")


if __name__ == "__main__":
    main()
