"""deploy/haproxy.cfg with three nodes: backends don't notice a rolling restart, and clients leave only silent nodes."""

import asyncio
import contextlib
import http.client
import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from tests.support.binary_client import connect
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.debian import library_variables, program
from tests.support.server import ROOT, free_ports
from tests.support.waiting import until
from wukong.client import State, StateChange

PORTS = {"5100": "tcp_port", "5200": "ws_port", "5001": "http_port"}


def start_haproxy(file: Path) -> subprocess.Popen[bytes]:
    """Start HAProxy, or skip the test if it is not available."""
    path = program("haproxy", "haproxy")
    return subprocess.Popen([path, "-db", "-f", file], env=os.environ | library_variables(path))


def is_open(port: int) -> bool:
    with socket.socket() as one:
        return one.connect_ex(("127.0.0.1", port)) == 0


def has_no_node(api_port: int) -> bool:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", api_port)) as connection:
        connection.request("GET", "/healthz")
        return connection.getresponse().status == 503


@contextlib.contextmanager
def balanced(
    directory: Path, cluster: ClusterProcesses, health_ports: dict[int, int], more: str = ""
) -> Iterator[dict[str, int]]:
    """Yield HAProxy's ports, keyed by the ports in the sample file. more: options for each server."""
    fronts = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
    text = re.sub("#.*", "", (ROOT / "deploy/haproxy.cfg").read_text())
    text = re.sub(r"bind \S*:(\d+)", lambda found: f"bind 127.0.0.1:{fronts[found[1]]}", text)

    def server(found: re.Match[str]) -> str:
        node = cluster[int(found[1])]
        return (
            f"server node{found[1]} 127.0.0.1:{getattr(node, PORTS[found[2]])} port {health_ports[node.node_id]} {more}"
        )

    # A response may take longer than the interval between checks.
    text = text.replace("timeout server", "timeout check 10s\n    timeout server")
    text, count = re.subn(r"server node(\d) \S+:(\d+)", server, text)
    assert count == 9
    file = directory / "haproxy.cfg"
    file.write_text(text)
    process = start_haproxy(file)
    try:
        deadline = time.monotonic() + 30
        while any(not is_open(port) for port in fronts.values()):
            assert process.poll() is None and time.monotonic() < deadline, "HAProxy does not start"
            time.sleep(0.02)
        yield fronts
    finally:
        process.kill()
        process.wait()


async def call_continuously(url: str, over: asyncio.Event, per_second: int = 50) -> list[str]:
    """Send requests until `over` is set, and return the failures."""
    outcomes: list[str] = []

    async def call(session: aiohttp.ClientSession, number: int) -> None:
        body = {
            "from_uid": "alice",
            "channel_id": "bob",
            "channel_type": 1,
            "payload": "aGk=",
            "client_msg_no": f"{number}",
        }
        try:
            async with session.post(f"{url}/message/send", json=body) as answer:
                outcomes.append("" if answer.status == 200 else f"{number}: {answer.status} {await answer.text()}")
        except (aiohttp.ClientError, TimeoutError) as error:
            outcomes.append(f"{number}: {error!r}")

    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(30)) as session, asyncio.TaskGroup() as calls:
        number = 0
        while not over.is_set():
            number += 1
            calls.create_task(call(session, number))
            await asyncio.sleep(1 / per_second)
    assert outcomes.count("") > per_second
    return [each for each in outcomes if each]


# The program may have to be fetched.
@pytest.mark.cluster
@pytest.mark.timeout(400)
async def test_no_request_fails_while_each_node_is_restarted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DEFAULT_WK_WUKONG_STOPDELAY", "1500ms")
    health_ports = dict(zip((1, 2, 3), free_ports(3), strict=True))
    own = {number: {"manager": {"on": True, "addr": f"127.0.0.1:{port}"}} for number, port in health_ports.items()}
    with (
        running_cluster(tmp_path, own_settings=own, proxied=False) as cluster,
        # The configured 2 s would make this test slow.
        balanced(tmp_path, cluster, health_ports, "inter 200") as ports,
    ):
        over = asyncio.Event()
        calling = asyncio.create_task(call_continuously(f"http://127.0.0.1:{ports['5001']}", over))
        async with (
            connect(f"127.0.0.1:{ports['5100']}", "bob") as bob,
            connect(f"ws://127.0.0.1:{ports['5200']}", "carol") as carol,
        ):
            for node in cluster:
                assert await asyncio.to_thread(node.stop, 10.0) == 0
                await asyncio.to_thread(node.start)
                await asyncio.to_thread(cluster.wait_healthy)
                await asyncio.sleep(1)
            await bob.send("carol", 1, "still here")
            await carol.send("bob", 1, "I too")
        over.set()
        assert await calling == []


@pytest.mark.cluster
@pytest.mark.timeout(400)
async def test_a_node_keeps_its_clients_without_a_majority_and_loses_them_when_silent(tmp_path: Path) -> None:
    health_ports = dict(zip((1, 2, 3), free_ports(3), strict=True))
    own = {number: {"manager": {"on": True, "addr": f"127.0.0.1:{port}"}} for number, port in health_ports.items()}
    disconnected: set[str] = set()
    has_changed = asyncio.Event()

    def record(uid: str, change: StateChange) -> None:
        if change.state is State.WAITING:
            disconnected.add(uid)
            has_changed.set()

    with (
        running_cluster(tmp_path, own_settings=own, proxied=False) as cluster,
        balanced(tmp_path, cluster, health_ports, "inter 500") as ports,
    ):
        async with contextlib.AsyncExitStack() as stack:
            uids = [f"u{number}" for number in range(12)]
            for uid, address in zip(
                uids, [f"127.0.0.1:{ports['5100']}", f"ws://127.0.0.1:{ports['5200']}"] * 6, strict=True
            ):
                await stack.enter_async_context(
                    connect(address, uid, ping_interval_s=120, on_state=partial(record, uid))
                )
            staying = {each["uid"] for each in cluster[1].ask("/connz")["connections"]}
            assert 0 < len(staying) < len(uids)
            for node in (cluster[2], cluster[3]):
                node.kill()
            # The API needs more failed checks than the clients' sections, so these have reacted by then.
            await until(lambda: not cluster[1].is_healthy)
            await until(lambda: has_no_node(ports["5001"]))
            assert not disconnected & staying
            cluster[1].pause()
            stack.callback(cluster[1].resume)
            async with asyncio.timeout(30):
                while not disconnected >= staying:
                    await has_changed.wait()
                    has_changed.clear()
