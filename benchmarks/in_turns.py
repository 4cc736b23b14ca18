"""Two servers under the same load, in turns: what does each do, and what is the ratio?

    python -m benchmarks.in_turns                      this checkout alone
    python -m benchmarks.in_turns --against 02b94c1    beside another commit
    python -m benchmarks.in_turns --against /usr/local/bin/wukongim --nodes 3

Figures of two hours differ by more than half on one machine, so only the ratios of one run say something. Each case of
each round has a fresh server (or a cluster of three, with --nodes 3) on an empty folder, first one, then the other, and
`wukong bench` of this checkout as the generator, which shares the machine. Messages are encrypted, stored and synced. A
row shows the medians of the rounds, their ratio, and the lowest and highest ratio of a round.

In the cases with a webhook, each message causes a `msg.offline` request, because without `tokenAuthOn` no user counts
as online. Their CPU per message is that of all processes of the server, until the back end has got the last request.
"""

import argparse
import asyncio
import json
import os
import re
import shlex
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import uvloop

from tests.support.server import free_ports
from wukong.cli.bench.metrics import ServerProcesses
from wukong.protocol import native

ROOT = Path(__file__).parents[1]
START_S, STOP_S = 60.0, 30.0
# A server that sends no webhook request for this long has lost the remaining ones.
SILENCE_S = 30.0
SETTLE_S = {1: 2.0, 3: 20.0}  # WuKongIM's cluster needs that long until it takes messages
# Both servers read this file.
CONFIG = """\
mode: release
addr: tcp://127.0.0.1:{tcp}
httpAddr: 127.0.0.1:{http}
wsAddr: ws://127.0.0.1:{ws}
rootDir: {home}/data
external: {{ip: 127.0.0.1, tcpAddr: "127.0.0.1:{tcp}", wsAddr: "ws://127.0.0.1:{ws}"}}
manager: {{on: false, addr: "127.0.0.1:{manager}"}}
demo: {{on: false}}
logger: {{dir: {home}/logs}}
cluster: {{nodeId: {id}, addr: "tcp://127.0.0.1:{cluster}", serverAddr: "127.0.0.1:{cluster}", \
apiUrl: "http://127.0.0.1:{http}"{others}}}
"""
PORTS = ("http", "tcp", "ws", "manager", "cluster")


class Case(NamedTuple):
    """figures: what is shown of the generator's output."""

    name: str
    arguments: str
    figures: tuple[str, ...]
    has_webhook: bool = False


CASES = (
    Case("100 pairs, 1 in flight", "closed --pairs 100 --window 1", ("acked_per_s", "ack_p50_ms", "server_us_per_msg")),
    Case(
        "100 pairs, 10 in flight", "closed --pairs 100 --window 10", ("acked_per_s", "ack_p50_ms", "server_us_per_msg")
    ),
    Case(
        "webhook, 100 pairs", "closed --pairs 100 --window 1", ("acked_per_s", "ack_p50_ms", "server_us_per_msg"), True
    ),
    Case("webhook, 100 messages/s", "closed --pairs 10 --rate 100", ("ack_p50_ms", "server_us_per_msg"), True),
    Case("20 messages/s", "latency --rate 20", ("ack_p50_ms", "recv_p50_ms", "recv_p99_ms")),
    Case("2000 logins", "storm --connections 2000 --concurrency 50", ("logins_per_s", "server_us_per_login")),
    Case("group of 1000", "fanout --members 1000 --rate 10", ("ack_p50_ms", "recv_p50_ms", "server_us_per_recv")),
    Case("10000 idle", "idle --connections 10000 --seconds 15", ("server_kib_per_connection", "server_cpu_pct")),
)


class Server(NamedTuple):
    """cwd: a checkout to run, None for the folder of the node."""

    name: str
    command: list[str]
    cwd: Path | None


@contextmanager
def server_of(text: str) -> Iterator[Server]:
    """A program, or a commit of this repository (checked out for as long as it is needed)."""
    python = [sys.executable, "-m", "wukong", "serve"]
    if Path(text).is_file():
        yield Server(Path(text).name, [str(Path(text).resolve())], None)
    elif text == ".":
        yield Server("this", python, ROOT)
    else:
        with tempfile.TemporaryDirectory(prefix="wukong-commit-") as folder:
            tree = Path(folder, "tree")
            subprocess.run(["git", "worktree", "add", "-q", "--detach", tree, text], cwd=ROOT, check=True)
            try:
                compile_codec(tree)
                yield Server(text, python, tree)
            finally:
                subprocess.run(["git", "worktree", "remove", "--force", tree], cwd=ROOT, check=True)


def compile_codec(tree: Path) -> None:
    """As this checkout has it: the two would not be alike otherwise."""
    if native.codec is not None and (tree / "native").is_dir():
        built = ROOT / "native/target"
        command = ["cargo", "build", "--quiet", "--release", "--locked", "--target-dir", built]
        subprocess.run(command, cwd=tree / "native", check=True)
        shutil.copy(built / "release/lib_native.so", tree / "wukong/_native.abi3.so")


@contextmanager
def serving(server: Server, count: int, more_config: str = "", data: Path | None = None) -> Iterator[list[str]]:
    """Fresh nodes, or one on the data directory `data`. The options that tell the generator where they are."""
    with tempfile.TemporaryDirectory(prefix="wukong-bench-") as base, ExitStack() as stack:
        numbers = free_ports(len(PORTS) * count)
        nodes = [dict(zip(PORTS, numbers[at::count], strict=True), id=1001 + at) for at in range(count)]
        members = ", ".join(f'"{node["id"]}@127.0.0.1:{node["cluster"]}"' for node in nodes)
        pids = []
        for node in nodes:
            home = Path(base, str(node["id"]))
            home.mkdir()
            if data is not None:
                (home / "data").symlink_to(data)
            config = home / "wk.yaml"
            others = f", initNodes: [{members}]" if count > 1 else ""
            config.write_text(CONFIG.format(**node, home=home, others=others) + more_config)
            log = stack.enter_context((home / "out.log").open("wb"))
            process = subprocess.Popen(
                [*server.command, f"--config={config}"], cwd=server.cwd or home, stdout=log, stderr=subprocess.STDOUT
            )
            stack.callback(stop, process)
            pids.append(str(process.pid))
        for node in nodes:
            wait_healthy(f"http://127.0.0.1:{node['http']}/health", Path(base, str(node["id"]), "out.log"))
        time.sleep(SETTLE_S.get(count, SETTLE_S[3]))
        api = ",".join(f"http://127.0.0.1:{node['http']}" for node in nodes)
        tcp = ",".join(f"127.0.0.1:{node['tcp']}" for node in nodes)
        yield ["--api", api, "--tcp", tcp, "--pid", ",".join(pids)]


def wait_healthy(url: str, log: Path) -> None:
    end = time.monotonic() + START_S
    while True:
        try:
            with urllib.request.urlopen(url, timeout=2):
                return
        except (OSError, urllib.error.URLError):
            if time.monotonic() > end:
                raise SystemExit(f"{url} does not answer:\n{log.read_text(errors='replace')[-2000:]}") from None
            time.sleep(0.2)


def stop(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGTERM)
    try:
        process.wait(STOP_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class BackEnd(threading.Thread):
    """Accepts all webhook requests, and counts those of msg.offline."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.count = 0
        self.last_at = 0.0
        self._loop = uvloop.new_event_loop()
        self._listener = self._loop.run_until_complete(asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1024))
        self.config = f'webhook: {{httpAddr: "http://127.0.0.1:{self._listener.sockets[0].getsockname()[1]}/"}}\n'

    def run(self) -> None:
        self._loop.run_forever()

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._listener.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self.join()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                length = re.search(rb"(?i)content-length: *(\d+)", head)
                body = await reader.readexactly(int(length[1]) if length else 0)
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
                if b"event=msg.offline" in head:
                    self.receive_offline(body)

    def receive_offline(self, body: bytes) -> None:
        self.count += 1
        self.last_at = time.monotonic()

    def wait_for(self, count: int) -> None:
        started = time.monotonic()
        while self.count < count:
            if time.monotonic() > max(started, self.last_at) + SILENCE_S:
                raise SystemExit(f"the back end has got {self.count} of {count} msg.offline requests")
            time.sleep(0.02)


def generate_load(case: Case, server: Server, target: list[str]) -> dict[str, float]:
    command = [sys.executable, "-m", "wukong", "bench", *shlex.split(case.arguments), "--json", *target]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"the load on {server.name} failed: {shlex.join(command)}\n{done.stderr}")
    return json.loads(done.stdout)["median"]


def measure_with_webhook(case: Case, server: Server, nodes: int) -> dict[str, float]:
    """The generator's figures, with the CPU time until the back end has got all messages."""
    back_end = BackEnd()
    back_end.start()
    with closing(back_end), serving(server, nodes, back_end.config) as target:
        processes = ServerProcesses([int(pid) for pid in target[-1].split(",")])
        before_s = processes.cpu_s()
        found = generate_load(case, server, target)
        # Before it measures, the generator sends one message for each pair.
        arguments = shlex.split(case.arguments)
        count = int(found["acked"]) + int(arguments[arguments.index("--pairs") + 1])
        back_end.wait_for(count)
        return found | {"server_us_per_msg": 1e6 * (processes.cpu_s() - before_s) / count}


def measure(case: Case, server: Server, nodes: int) -> dict[str, float]:
    if case.has_webhook:
        found = measure_with_webhook(case, server, nodes)
    else:
        with serving(server, nodes) as target:
            found = generate_load(case, server, target)
    return {figure: found[figure] for figure in case.figures if found.get(figure) is not None}


def show(case: Case, runs: list[list[dict[str, float]]]) -> None:
    """runs: by server, then by round."""
    for figure in case.figures:
        values = [[run.get(figure, 0.0) for run in rounds] for rounds in runs]
        medians = [statistics.median(each) for each in values]
        row = f"{case.name:24} {figure:26}" + "".join(f"{median:>12,.1f}" for median in medians)
        if len(runs) == 2:
            ratios = sorted(one / other for one, other in zip(*values, strict=True) if other)
            if ratios:
                row += f"{medians[0] / medians[1]:>9.2f}   {ratios[0]:.2f} to {ratios[-1]:.2f}"
        print(row, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="SERVER", help="a commit, or the program of another server")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="parts of cases' names, separated by commas")
    options = parser.parse_args()
    words = options.only.split(",")
    with ExitStack() as stack:
        servers = [stack.enter_context(server_of(text)) for text in (".", options.against) if text]
        print(f"{options.nodes} node(s), {options.rounds} rounds; load of the machine before: {os.getloadavg()[0]:.1f}")
        ratio = f"{'ratio':>9}   of the rounds" if len(servers) == 2 else ""
        print(f"{'':51}" + "".join(f"{server.name[:11]:>12}" for server in servers) + ratio)
        for case in CASES:
            if any(word in case.name for word in words):
                runs: list[list[dict[str, float]]] = [[] for _ in servers]
                for _ in range(options.rounds):
                    for server, found in zip(servers, runs, strict=True):
                        found.append(measure(case, server, options.nodes))
                show(case, runs)


if __name__ == "__main__":
    main()
