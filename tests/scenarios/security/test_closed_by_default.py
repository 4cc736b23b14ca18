"""Without settings for tokens, nodes, workers and fronts let no outsider in."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

import aiohttp
import pytest

from tests.support.cluster import ClusterProcesses, merged, running_cluster
from tests.support.http import open_api
from tests.support.server import ServerProcess
from wukong.constants import MANAGER_UID

VISITOR = {"X-Forwarded-For": "203.0.113.9"}
OUTSIDERS = (VISITOR, {"Origin": "https://page.example"}, {"Origin": "null"}, {"Host": "rebound.example"})
SMALL = {"slotCount": 1, "searchOn": False, "stopDelay": "off"}
SITE = {"external": {"ip": "127.0.0.1", "wsAddr": "wss://im.example.com/ws"}}


def connect_request(uid: str, token: str) -> dict[str, object]:
    return {"id": "1", "method": "connect", "params": {"uid": uid, "token": token, "deviceId": "a", "deviceFlag": 0}}


async def logs_in(server: ServerProcess, headers: dict[str, str], uid: str = "ann", token: str = "made up") -> bool:
    async with aiohttp.ClientSession() as session, session.ws_connect(server.ws_url, headers=headers) as socket:
        await socket.send_json(connect_request(uid, token))
        return "result" in await socket.receive_json()


async def logs_in_over_tcp(server: ServerProcess, source: str) -> bool:
    reader, writer = await asyncio.open_connection("127.0.0.1", server.tcp_port)
    writer.write(f"PROXY TCP4 {source} 127.0.0.1 1 2\r\n{json.dumps(connect_request('ann', 'made up'))}".encode())
    answer = await reader.read(4096)
    writer.close()
    return "result" in json.loads(answer)


async def status_of(server: ServerProcess, path: str, headers: dict[str, str], body: object = None) -> int:
    async with aiohttp.request("POST" if body else "GET", server.http_url + path, headers=headers, json=body) as answer:
        return answer.status


@pytest.mark.cluster
async def test_a_local_node_its_worker_and_its_front_refuse_outsiders(tmp_path: Path) -> None:
    settings = {"wukong": SMALL | {"workers": 1}}
    with running_cluster(tmp_path, 1, settings, secret="s" * 32, fronts=1, proxied=False) as cluster:
        for server in cluster.all:
            assert await logs_in(server, {"Origin": "http://localhost:3000"})
            assert [await logs_in(server, headers) for headers in OUTSIDERS] == [False] * len(OUTSIDERS)
            assert [await logs_in_over_tcp(server, each) for each in ("127.0.0.1", "203.0.113.9")] == [True, False]
        node, token = cluster[1], {"uid": "ann", "token": "stolen"}
        for headers in OUTSIDERS:
            assert await status_of(node, "/user/token", headers, token) == 403
            assert await status_of(node, "/connz", headers) == 403
            assert await status_of(node, "/route", headers) == 200
        assert await status_of(node, "/user/token", {"X-Forwarded-For": "10.0.0.5"}, token) == 200

        [front] = cluster.fronts
        front.kill()
        front.settings |= SITE
        await asyncio.to_thread(front.start)
        assert not await logs_in(front, {})


async def test_a_site_requires_tokens_and_its_data_keeps_doing_so(own_server: Callable[..., ServerProcess]) -> None:
    server = own_server(wukong=SMALL, **SITE)
    for _ in range(2):
        await asyncio.to_thread(server.start)
        async with open_api(server.http_url) as api:
            await api.post("/user/token", {"uid": "ann", "token": "stored"})
        assert await logs_in(server, VISITOR, token="stored")
        assert not await logs_in(server, {}) and not await logs_in(server, {}, MANAGER_UID)
        assert await asyncio.to_thread(server.stop) == 0
        server.settings = {"wukong": SMALL, "stress": True}


async def fail_to_start(server: ServerProcess) -> str:
    server.launch()
    while server.is_running:
        await asyncio.sleep(0.05)
    return server.log_path.read_text()


@pytest.mark.cluster
async def test_data_without_token_checks_waits_for_the_operators_decision(tmp_path: Path) -> None:
    cluster = ClusterProcesses(tmp_path, 2, {"wukong": SMALL}, proxied=False)
    first, joiner = cluster
    first.settings = merged(first.settings, {"cluster": {"initNodes": []}})
    joiner.settings = merged(
        joiner.settings, {"cluster": {"initNodes": [], "seed": f"1@127.0.0.1:{first.cluster_port}"}}
    )
    try:
        await asyncio.to_thread(first.start)
        assert await asyncio.to_thread(first.stop) == 0
        first.settings |= SITE
        files = {path: path.read_bytes() for path in first.data_dir.rglob("*") if path.is_file()}
        assert "its data has run without them" in await fail_to_start(first)
        assert files == {path: path.read_bytes() for path in first.data_dir.rglob("*") if path.is_file()}

        first.settings |= {"tokenAuthOn": False}
        await asyncio.to_thread(first.start)
        joiner.settings |= SITE
        assert "its data has run without them" in await fail_to_start(joiner)
        assert await logs_in(first, VISITOR)
    finally:
        cluster.close()
