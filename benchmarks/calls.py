"""What calls over the connection cost the server, and what a flood of them costs other users.

    python -m benchmarks.calls [--against COMMIT]

The first row is the CPU time of all processes of a server for one reaction in a large group that 100 clients have open.
It is compared with the routes that a back end uses for the same purpose, on the other commit or else on this checkout.

The other rows are the time from a SEND to its RECV, without and with 100 clients that load their whole list as fast as
they can, and one that never reads. They either keep two calls in flight and ignore `retry_after_ms`, or write without
waiting for answers. They run in a process of their own, which shares the machine.
"""

import argparse
import asyncio
import itertools
import json
import multiprocessing
import os
import statistics
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from multiprocessing.synchronize import Event
from typing import Any

import jwt
import uvloop

from benchmarks.figures import format_figures, format_names, medians
from benchmarks.servers import Nodes, compared_servers, serving
from tests.support.connection import Connection
from tests.support.http import GROUP, Api, open_api
from wukong.cli.bench.metrics import ServerProcesses
from wukong.constants import PERSON

SECRET = "a secret that signs the tokens of the benchmark"
CONFIG = f'tokenAuthOn: true\nwukong: {{tokenSecret: "{SECRET}", userCalls: [read, write]}}\n'
USERS = [f"user-{number}" for number in range(100)]
CHATS = [f"chat-{number}" for number in range(50)]
LARGE = {"channel_id": "large", "channel_type": GROUP}
PAYLOAD = json.dumps({"type": 1, "content": "a message of ordinary length, " * 3}).encode()
MESSAGES_PER_S = 50


class Node:
    """A running server of one node."""

    def __init__(self, nodes: Nodes) -> None:
        [self.url], [self.port] = nodes.urls, nodes.ports
        self.processes = ServerProcesses(nodes.pids)

    async def cpu_ms(self, work: Callable[[], Awaitable[object]], count: int) -> float:
        """CPU time of the server for one piece of work, as the mean of `count`."""
        before_s = self.processes.cpu_s()
        for _ in range(count):
            await work()
        return 1000 * (self.processes.cpu_s() - before_s) / count


async def log_in(port: int, uid: str) -> Connection:
    client = await Connection.open("tcp", port)
    token = jwt.encode({"sub": uid, "iat": int(time.time()), "exp": time.time() + 3_600}, jwt.Key.load(SECRET, "HS256"))
    client.send_json(
        {"id": "1", "method": "connect", "params": {"uid": uid, "token": token, "deviceId": os.urandom(8).hex()}}
    )
    assert "result" in await client.json()
    return client


def call_frame(name: str, **body: Any) -> bytes:
    return json.dumps({"id": "1", "method": "call", "params": {"name": name, "body": body}}).encode()


async def call(client: Connection, name: str, **body: Any) -> Any:
    client.send_bytes(call_frame(name, **body))
    while "id" not in (answer := await client.json()):
        pass
    assert "result" in answer, answer
    return answer["result"]


def show(name: str, rounds: list[tuple[float, float]]) -> None:
    """rounds: a figure, and the one that it is compared with."""
    print(f"{name:58}{format_figures(medians(rounds), 2)}", flush=True)


async def compare_reaction(node: Node, other: Node, apis: list[Api], options: argparse.Namespace) -> None:
    message_ids = []
    for api in apis:
        await api.create("large", [*USERS, *(f"member-{number}" for number in range(options.members - len(USERS)))])
        sent = [await api.send(USERS[0], "large", PAYLOAD) for _ in range(50)]
        message_ids.append(str(sent[-1]["message_id"]))
    cursors = {}
    for uid in USERS:
        client = await log_in(node.port, uid)
        client.send_json({"method": "event", "params": {"type": "message_updates.enable", "data": '{"enabled":true}'}})
        await client.json()
        cursors[client] = (await call(client, "history", **LARGE, counts=0))["cursor"]
    emojis = map(str, itertools.count())

    async def react(api: Api, message_id: str) -> None:
        await api.post(
            "/message/react", {**LARGE, "login_uid": USERS[0], "message_id": message_id, "emoji": next(emojis)}
        )

    async def follow_hint(client: Connection) -> None:
        assert (await client.json())["params"]["type"] == "message_reacted"
        changes = await call(client, "changes", **LARGE, cursor=cursors[client], extras=1)
        assert len(changes["reactions"]) == 1
        cursors[client] = changes["next_update_cursor"]

    async def with_changes() -> None:
        await asyncio.gather(react(apis[0], message_ids[0]), *map(follow_hint, cursors))

    async def with_history() -> None:
        await react(apis[-1], message_ids[-1])
        for uid in USERS:
            await apis[-1].post("/channel/messagesync", {**LARGE, "login_uid": uid, "limit": 50, "extras": 1})

    costs_ms = [await node.cpu_ms(with_changes, 10) for _ in range(options.rounds)]
    for client in cursors:
        client.abort()
    # Only once, because it takes seconds.
    other_ms = await other.cpu_ms(with_history, 1)
    show(f"a reaction, 100 of {options.members:,} members follow: CPU ms", [(each, other_ms) for each in costs_ms])


async def flood(port: int, uids: list[str], waits: bool, has_begun: Event) -> None:
    frame = call_frame("sync")

    async def keep_two_in_flight(client: Connection) -> None:
        client.send_bytes(frame * 2)
        while await client.json():
            client.send_bytes(frame)

    async def keep_writing(client: Connection) -> None:
        with suppress(ConnectionError):
            while True:
                client.send_bytes(frame * 100)
                await client.writer.drain()
                await asyncio.sleep(0)

    async def keep_reading(client: Connection) -> None:
        while await client.read():
            pass

    deaf, *clients = [await log_in(port, uid) for uid in [uids[0], *uids]]
    deaf.stop_reading()
    jobs = (keep_two_in_flight,) if waits else (keep_writing, keep_reading)
    has_begun.set()
    await asyncio.gather(keep_writing(deaf), *(job(client) for client in clients for job in jobs))


def run_flood(*arguments: Any) -> None:
    # Real clients have processors of their own.
    os.nice(19)
    uvloop.run(flood(*arguments))


async def latencies_ms(sender: Connection, receiver: Connection, seconds: float) -> list[float]:
    """Send messages one after the other. Returns the percentiles 1 to 99 of the time until they arrive."""
    found, end = [], time.monotonic() + seconds
    while (sent_at := time.monotonic()) < end or len(found) < 2:
        params = {"channelId": "receiver", "channelType": PERSON, "clientMsgNo": str(sent_at), "payload": {"type": 1}}
        sender.send_json({"id": "1", "method": "send", "params": params})
        received = (await receiver.json())["params"]
        found.append(1000 * (time.monotonic() - sent_at))
        receiver.send_json({"method": "recvack", "params": {key: received[key] for key in ("messageId", "messageSeq")}})
        await sender.json()
        await asyncio.sleep(1 / MESSAGES_PER_S)
    return statistics.quantiles(found, n=100, method="inclusive")


async def compare_flood(node: Node, seconds: float) -> None:
    pair = [await log_in(node.port, uid) for uid in ("sender", "receiver")]
    context = multiprocessing.get_context("spawn")
    for waits, uids in itertools.product((True, False), ([USERS[0]] * len(USERS), USERS)):
        quiet, quiet_mib = await latencies_ms(*pair, seconds / 2), node.processes.rss_mib()
        has_begun = context.Event()
        process = context.Process(target=run_flood, args=(node.port, uids, waits, has_begun))
        process.start()
        try:
            assert await asyncio.to_thread(has_begun.wait, 60)
            flooded, flooded_mib = await latencies_ms(*pair, seconds), node.processes.rss_mib()
            assert process.is_alive()
        finally:
            process.kill()
            process.join()
        name = f"flood of {len(set(uids))} user(s), {'waiting' if waits else 'not waiting'}"
        for share in (50, 90, 99):
            show(f"{name}: message p{share} ms", [(flooded[share - 1], quiet[share - 1])])
        show(f"{name}: server MiB", [(flooded_mib, quiet_mib)])
        await asyncio.sleep(seconds / 5)
    for client in pair:
        client.abort()


async def measure(nodes: list[Node], options: argparse.Namespace) -> None:
    async with open_api(nodes[0].url) as api, open_api(nodes[-1].url) as other_api:
        apis = [api, other_api][: len(nodes)]
        for chat in CHATS:
            await api.create(chat, USERS)
            await api.send(USERS[0], chat, PAYLOAD)
        await compare_reaction(nodes[0], nodes[-1], apis, options)
    await compare_flood(nodes[0], options.seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", help="another commit of this repository")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--members", type=int, default=10_000, help="of the large group")
    parser.add_argument("--seconds", type=float, default=12, help="of each flood")
    options = parser.parse_args()
    with compared_servers(options.against) as servers, ExitStack() as stack:
        nodes = [
            Node(stack.enter_context(serving(server, 1, config)))
            for server, config in zip(servers, (CONFIG, ""), strict=False)
        ]
        print(f"load of the machine before: {os.getloadavg()[0]:.1f}\n{'':58}{format_names(['calls', 'without'])}")
        uvloop.run(measure(nodes, options))


if __name__ == "__main__":
    main()
