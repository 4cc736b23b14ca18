"""How fast clients with `calls` catch up, and what that costs the server and other users.

    python -m benchmarks.reconnects move receive --against COMMIT
    python -m benchmarks.reconnects move --javascript bots --against COMMIT
    python -m benchmarks.reconnects loop --workers 2 --front

move:     A front stops, and its clients move to the node at once. Each has missed a message in five groups. Until all
          have caught up, other users of that node read their history, and the figure is the p95 of their calls.
receive:  The CPU time of a connected client for each message.
loop:     One user repeats a small `history` call as fast as the rate limit allows. The figure is the CPU time of all
          server processes after the user's burst, without what they use when idle.
backlog:  The time that one client needs after a reconnect, if thousands of users have written to it meanwhile.

Each measurement has a fresh server, and uses the client of that server's commit, by default the Python client.
"""

import argparse
import asyncio
import itertools
import os
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from subprocess import PIPE
from typing import NamedTuple

import uvloop

from benchmarks.calls import PAYLOAD, SECRET
from benchmarks.figures import format_figures, format_names, medians, ratios
from benchmarks.servers import ROOT, Nodes, Server, compared_servers, serving, serving_front
from wukong.cli.bench.metrics import ServerProcesses
from wukong.client import AdminClient, ApiUnavailable, Client, connect, sign_token
from wukong.constants import GROUP, PERSON

CONFIG = "tokenAuthOn: true\n"
ENVIRON = {"WK_WUKONG_TOKENSECRET": SECRET, "WK_WUKONG_USERCALLS": "read", "WK_CLUSTER_SECRET": SECRET[::-1]}
GROUPS = [f"group-{number}" for number in range(5)]
HEALTHY_USERS = [f"healthy-{number}" for number in range(100)]
HEALTHY_PAUSE_S = 2.0
"""Between two calls of one user. The queue puts users back who call once a second or more."""
SENDERS_COUNT = 30


class Site(NamedTuple):
    """A running server under measurement."""

    server: Server
    nodes: Nodes
    admin: AdminClient
    options: argparse.Namespace

    async def send(self, messages: Iterable[tuple[str, str, int]]) -> None:
        """Send a message for each sender, channel id and channel type."""
        remaining = iter(messages)

        async def send_remaining() -> None:
            for uid, channel_id, channel_type in remaining:
                await self.admin.send_message(channel_id, channel_type, PAYLOAD, from_uid=uid)

        await asyncio.gather(*(send_remaining() for _ in range(SENDERS_COUNT)))


def connect_user(nodes: Nodes, uid: str) -> Client:
    return connect(f"127.0.0.1:{nodes.ports[0]}", uid, token=sign_token(SECRET, uid), calls=True)


async def time_history(client: Client) -> float:
    """Read the user's chat with the writer, and return the seconds until that has succeeded."""
    started = time.monotonic()
    while True:
        with suppress(ApiUnavailable):
            await client.call("history", {"channel_id": "writer", "channel_type": PERSON, "counts": 0}, timeout=600)
            return time.monotonic() - started


@asynccontextmanager
async def running_clients(
    site: Site, count: int, messages_count: int, *, are_cut_off: bool
) -> AsyncIterator[Callable[[], Awaitable[float]]]:
    """Run reconnects_clients.py. Yields a function that lets the clients receive, and returns their CPU seconds."""
    has_front = are_cut_off and not site.options.javascript
    async with AsyncExitStack() as stack:
        with serving_front(site.server, site.nodes, ENVIRON) if has_front else nullcontext(site.nodes) as first:
            addresses = [f"127.0.0.1:{each.ports[0]}" for each in (first, site.nodes)]
            script = ROOT / "benchmarks/reconnects_clients.py"
            command = [sys.executable, "-P", script, SECRET, *addresses]
            if kind := site.options.javascript:
                node = ["node", "--experimental-websocket", "--no-warnings", script.with_suffix(".mjs")]
                command = [*node, site.server.cwd, kind, SECRET, f"ws://127.0.0.1:{site.nodes.seed.ws_port}"]
            environ = {**os.environ, "PYTHONPATH": str(site.server.cwd)}
            process = await asyncio.create_subprocess_exec(
                *command, str(count), str(messages_count), env=environ, stdin=PIPE, stdout=PIPE
            )
            stack.push_async_callback(kill, process)
            assert await process.stdout.readline(), "the clients could not log in"

        async def receive() -> float:
            process.stdin.write(b"\n")
            return float(await process.stdout.readline())

        yield receive


async def kill(process: asyncio.subprocess.Process) -> None:
    with suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def measure_move(site: Site) -> float:
    uids = [f"user-{number}" for number in range(site.options.clients)]
    for group in GROUPS:
        await site.admin.add_subscribers(group, GROUP, ["writer", *uids])
    to_groups = [("writer", group, GROUP) for group in GROUPS]
    await site.send(to_groups + [("writer", uid, PERSON) for uid in HEALTHY_USERS])
    async with running_clients(site, len(uids), len(GROUPS), are_cut_off=True) as receive, AsyncExitStack() as stack:
        healthy = [connect_user(site.nodes, uid) for uid in HEALTHY_USERS]
        await asyncio.gather(*map(stack.enter_async_context, healthy))
        await site.send(to_groups)
        moving, calls, turns = asyncio.create_task(receive()), [], itertools.cycle(healthy)
        while not moving.done() or len(calls) < 2:
            calls.append(asyncio.create_task(time_history(next(turns))))
            await asyncio.sleep(HEALTHY_PAUSE_S / len(healthy))
        await moving
        return 1000 * statistics.quantiles(await asyncio.gather(*calls), n=20, method="inclusive")[-1]


async def measure_receive(site: Site) -> float:
    count, clients_count = site.options.messages, 10
    uids = [f"user-{number}" for number in range(clients_count)]
    await site.admin.add_subscribers(GROUPS[0], GROUP, ["writer", *uids])
    message = ("writer", GROUPS[0], GROUP)
    await site.send([message])
    async with running_clients(site, clients_count, count, are_cut_off=False) as receive:
        cpu_s, _ = await asyncio.gather(receive(), site.send([message] * count))
    return 1e6 * cpu_s / (count * clients_count)


async def measure_loop(site: Site) -> float:
    await site.send([("writer", "looper", PERSON)])
    with serving_front(site.server, site.nodes, ENVIRON) if site.options.front else nullcontext(site.nodes) as entry:
        processes = ServerProcesses(list({*site.nodes.pids, *entry.pids}))

        async def measure_share(work: Awaitable[None]) -> float:
            before_s, started = processes.cpu_s(), time.monotonic()
            await work
            return (processes.cpu_s() - before_s) / (time.monotonic() - started)

        async def call_until_limited(client: Client, pauses_count: int) -> None:
            """The client waits a second after each 429."""
            for _ in range(pauses_count):
                while await time_history(client) < 0.9:
                    pass

        async with connect_user(entry, "looper") as client:
            await call_until_limited(client, 1)
            busy = await measure_share(call_until_limited(client, site.options.seconds))
            return 100 * (busy - await measure_share(asyncio.sleep(site.options.seconds / 2)))


async def measure_backlog(site: Site) -> float:
    messages = [(f"writer-{number}", "user-0", PERSON) for number in range(site.options.chats)]
    async with running_clients(site, 1, len(messages), are_cut_off=True) as receive:
        await site.send(messages)
        started = time.monotonic()
        await receive()
        return time.monotonic() - started


CASES = {
    "move": ("p95 of other users' calls, ms", measure_move),
    "receive": ("client CPU per message, µs", measure_receive),
    "loop": ("server CPU, % of a core", measure_loop),
    "backlog": ("time to catch up, s", measure_backlog),
}


async def measure(case: Callable[[Site], Awaitable[float]], server: Server, options: argparse.Namespace) -> float:
    with serving(server, options.nodes, CONFIG, workers=options.workers, environ=ENVIRON, settles=False) as nodes:
        async with AdminClient(nodes.urls[0]) as admin:
            return await case(Site(server, nodes, admin, options))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="+", choices=CASES)
    parser.add_argument("--against", metavar="COMMIT", help="another commit of this repository, or a checkout's folder")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--workers", type=int, help="of each node")
    parser.add_argument("--clients", type=int, default=1_000, help="for move")
    parser.add_argument("--javascript", choices=("bots", "pages"), help="for move: use such JavaScript clients")
    parser.add_argument("--messages", type=int, default=3_000, help="for receive, to each of ten clients")
    parser.add_argument("--seconds", type=int, default=6, help="for loop")
    parser.add_argument("--front", action="store_true", help="for loop: connect through a front")
    parser.add_argument("--chats", type=int, default=5_000, help="for backlog")
    options = parser.parse_args()
    with compared_servers(options.against) as servers:
        print(f"load of the machine before: {os.getloadavg()[0]:.1f}")
        print(f"{'':40}{format_names([server.name for server in servers])}")
        for name in options.cases:
            figure, case = CASES[name]
            rounds = [[uvloop.run(measure(case, each, options)) for each in servers] for _ in range(options.rounds)]
            spread = " ".join(f"{ratio:.2f}" for ratio in ratios(rounds)) if options.against else ""
            print(f"{name:9}{figure:31}{format_figures(medians(rounds), 1)}   {spread}", flush=True)


if __name__ == "__main__":
    main()
