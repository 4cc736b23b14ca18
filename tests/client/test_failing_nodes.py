"""`AdminClient` and `connect` move away from nodes that hang, reset connections, return 503 or are partitioned."""

import asyncio
import contextlib
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest
import uvloop

from tests.client.conftest import texts
from tests.support.cluster import LEADERS_TIMEOUT_S, ClusterProcesses, running_cluster
from tests.support.fake_server import GROUP, FakeServer
from tests.support.seeds import seeds
from tests.support.waiting import TIMEOUT_S, until
from wukong.client import (
    AdminClient,
    ApiUnavailable,
    Backoff,
    ConnectionLost,
    HttpSyncProvider,
    State,
    connect,
    sign_token,
)
from wukong.client.admin_transport import CONNECTIONS_LIMIT_COUNT
from wukong.client.connection.transport import open_transport

SECRET = "a secret that signs the tokens of this test"
TOKEN = "the token of this test's backend"
SETTINGS = {"tokenAuthOn": True, "managerToken": TOKEN, "wukong": {"userCalls": ["read"], "tokenSecret": SECRET}}
RESPONSES = {
    "reset": b"",
    "hang": b"",
    "hanging body": b"HTTP/1.1 200 OK\r\nETag: wkfile\r\nContent-Length: 9\r\n\r\n{",
    "503": b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
    "login page": b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 6\r\n\r\n<html>",
}


class Relay:
    """A proxy for one port. During a fault, requests still reach the server, but their responses are replaced."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.address = ""
        self.fault = ""
        self.writers: list[asyncio.StreamWriter] = []

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port)
        await asyncio.gather(self._copy(reader, far_writer, False), self._copy(far_reader, writer, True))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_response: bool) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while (data := await reader.read(65_536)) and not writer.is_closing():
                if not (is_response and self.fault):
                    writer.write(data)
                    continue
                writer.write(RESPONSES[self.fault])
                if self.fault == "reset":
                    linger = struct.pack("ii", 1, 0)
                    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                elif self.fault.startswith("hang"):
                    await reader.read()
                return


@contextlib.asynccontextmanager
async def relaying(port: int) -> AsyncIterator[Relay]:
    relay = Relay(port)
    tasks: list[asyncio.Task[None]] = []
    listener = await asyncio.start_server(
        lambda reader, writer: tasks.append(asyncio.create_task(relay.forward(reader, writer))), "127.0.0.1", 0
    )
    relay.address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    try:
        yield relay
    finally:
        listener.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for writer in relay.writers:
            writer.close()


@pytest.fixture
async def relay(server: FakeServer) -> AsyncIterator[Relay]:
    async with relaying(int(server.url.rpartition(":")[2])) as relay:
        yield relay


async def try_once_per_node(call: Callable[[], Awaitable[object]]) -> None:
    for _ in range(2):
        with contextlib.suppress(ApiUnavailable):
            await call()
            return
    await call()


async def wait_for_leaders_without(cluster: ClusterProcesses, failed: int) -> None:
    others = cluster.nodes.keys() - {failed}
    async with asyncio.timeout(LEADERS_TIMEOUT_S):
        while True:
            first, second = [await asyncio.to_thread(cluster.leaders, asked=number) for number in others]
            if first == second and set(first.values()) <= others:
                return
            await asyncio.sleep(0.1)


@pytest.mark.cluster
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", seeds([1]))
async def test_every_message_arrives_once_and_in_order_while_nodes_fail(tmp_path: Path, seed: int) -> None:
    random = Random(seed)
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context
        cluster = stack.enter_context(running_cluster(tmp_path, settings=SETTINGS))
        http = {node: await enter(relaying(node.http_port)) for node in cluster}
        tcp = {node: await enter(relaying(node.tcp_port)) for node in cluster}
        ws = {node: await enter(relaying(node.ws_port)) for node in cluster}

        async def route(admin: AdminClient) -> str:
            address = (await admin.route()).tcp_addr
            return next(each.address for each in tcp.values() if address.endswith(f":{each.port}"))

        for fault in random.sample(["freeze", "reset", "503", "partition"], 4):
            await asyncio.to_thread(cluster.wait_healthy)
            await asyncio.to_thread(cluster.wait_leaders)
            group, ann, ben = f"group-{fault}", f"ann-{fault}", f"ben-{fault}"
            options: dict[str, Any] = {"ping_interval_s": 1, "backoff": Backoff(cap_s=0.5), "retry_first": True}
            addresses = {f"ws://{ws[node].address}": node for node in cluster}
            async with contextlib.AsyncExitStack() as step:
                enter = step.enter_async_context
                token, order = sign_token(SECRET, ann), Random(random.random())
                listed = await enter(connect(list(addresses), ann, token=token, calls=True, random=order, **options))
                # All clients start at the node that will fail.
                failed = addresses[listed.address]
                print(f"seed {seed}: {fault} at node {failed.node_id}")
                others = random.sample([node for node in cluster if node is not failed], 2)
                urls = [http[node].address for node in (failed, *others)]
                backend, router = [await enter(AdminClient(urls, TOKEN, timeout_s=8)) for _ in range(2)]
                token, sync = sign_token(SECRET, ben), HttpSyncProvider(router, ben)
                routed = await enter(connect(partial(route, router), ben, token=token, sync=sync, **options))
                await routed.wait_for(State.SYNCED)
                await try_once_per_node(partial(backend.create_channel, group, subscribers=[ann, ben]))

                if fault in RESPONSES:
                    http[failed].fault = tcp[failed].fault = ws[failed].fault = fault
                else:
                    if fault == "freeze":
                        failed.pause()
                        step.callback(failed.resume)
                    else:
                        step.enter_context(cluster.links.isolating(failed.node_id))
                    await wait_for_leaders_without(cluster, failed.node_id)

                sent = [str(number) for number in range(random.randint(3, 8))]
                for text in sent:
                    await try_once_per_node(partial(backend.send_message, group, GROUP, text, client_msg_no=text))
                async with asyncio.timeout(LEADERS_TIMEOUT_S):
                    assert await texts(listed, len(sent)) == await texts(routed, len(sent)) == sent
                assert addresses[listed.address] is not failed and routed.address != tcp[failed].address
            http[failed].fault = tcp[failed].fault = ws[failed].fault = ""


@pytest.mark.slow
@pytest.mark.usefixtures("idle_time")
@pytest.mark.parametrize("fault", RESPONSES)
@pytest.mark.parametrize("is_stream", [False, True])
async def test_calls_that_fail_together_move_on_by_one_node(
    server: FakeServer, relay: Relay, fault: str, is_stream: bool
) -> None:
    async def call() -> object:
        if is_stream:
            return [piece async for piece in admin.download_file("id")]
        return await admin.send_batch(["b"], "x", from_uid="a", client_msg_no="7")

    relay.fault = fault
    async with AdminClient([relay.address, relay.address, server.url], timeout_s=0.3) as admin:
        for error in await asyncio.gather(call(), call(), return_exceptions=True):
            assert isinstance(error, ApiUnavailable) and error.base_url == f"http://{relay.address}"
        if not is_stream:
            assert [request.body["client_msg_no"] for request in server.requests] == ["7", "7"]
        await admin.health()


async def test_the_callers_timeout_leaves_a_node_that_holds_all_connections(
    server: FakeServer, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    relay.fault = "hang"
    async with AdminClient([relay.address, server.url], timeout_s=3_600) as admin:
        calls = [asyncio.create_task(admin.health()) for _ in range(CONNECTIONS_LIMIT_COUNT + 2)]
        await until(lambda: len(server.requests) == CONNECTIONS_LIMIT_COUNT)
        for threshold_s in (3_600, 0):
            assert admin.base_url != server.url
            monkeypatch.setattr("wukong.client.admin_transport.CALLER_TIMEOUT_S", threshold_s)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(calls.pop(), 0)
        await asyncio.wait_for(admin.health(), TIMEOUT_S)
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)


async def test_route_skips_unhealthy_nodes_only_if_there_is_a_choice() -> None:
    unhealthy = (500, {"status": "error"})
    async with (
        FakeServer({"/health": unhealthy, "/route": (200, {"tcp_addr": "bad:1"})}) as bad,
        FakeServer({"/route": (200, {"tcp_addr": "good:1"})}) as good,
        AdminClient([bad.url, good.url]) as both,
        AdminClient(bad.url) as single,
    ):
        assert ((await both.route()).tcp_addr, (await single.route()).tcp_addr) == ("good:1", "bad:1")
        good.answers["/health"] = (404, "not forwarded by the proxy")
        assert (await both.route()).tcp_addr == "good:1"
        good.answers["/health"] = unhealthy
        with pytest.raises(ApiUnavailable):
            await both.route_batch(["a"])


@pytest.mark.slow
@pytest.mark.parametrize("loop_type", [asyncio.SelectorEventLoop, uvloop.Loop])
def test_tcp_skips_a_dead_address_and_reports_a_closed_socket_as_lost(loop_type: Any) -> None:
    class Loop(loop_type):  # type: ignore[misc]
        async def getaddrinfo(self, host: str, port: int, **options: object) -> Any:
            if host != "localhost":
                return await super().getaddrinfo(host, port, **options)
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", each.getsockname()) for each in (dead, alive)]

    async def use() -> None:
        transport = await asyncio.wait_for(open_transport("localhost:1", "tcp"), TIMEOUT_S)
        await transport.close()
        with pytest.raises(ConnectionLost):
            await transport.send([b"x"])

    with (
        # A full backlog drops packets.
        socket.create_server(("127.0.0.1", 0), backlog=0) as dead,
        socket.create_connection(dead.getsockname()),
        socket.create_server(("127.0.0.1", 0)) as alive,
        asyncio.Runner(loop_factory=Loop) as runner,
    ):
        runner.run(use())
