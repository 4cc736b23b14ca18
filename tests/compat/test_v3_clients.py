"""Clients that were written for WuKongIM v3, on real servers with `wukong.apiVersion: 3`."""

import asyncio
import base64
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import aiohttp
import pytest
from aiohttp import web

from tests.support.binary_client import connect
from tests.support.cluster import ClusterProcesses
from tests.support.http import Api, open_api, payload_of
from tests.support.server import ServerProcess
from wukong.client import SendRefused

pytestmark = pytest.mark.slow

PERSON, GROUP = 1, 2
VERSION_3 = {"wukong": {"apiVersion": 3}}
COMMAND = {"header": {"syncOnce": True}}


class App:
    """A JSON-RPC client that sends only what WuKongIM's EasySDKs send."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self.socket = socket
        self._pushed: list[dict[str, Any]] = []

    async def ask(self, method: str, **params: Any) -> dict[str, Any]:
        await self.socket.send_json({"id": "1", "method": method, "params": params})
        while "id" not in (frame := await self.socket.receive_json(timeout=60)):
            self._pushed.append(frame)
        return dict(frame)

    async def send(self, channel: str, kind: int, text: str, **params: Any) -> dict[str, Any]:
        payload = base64.b64encode(text.encode()).decode()
        return await self.ask("send", channelId=channel, channelType=kind, payload=payload, **params)

    async def receive(self) -> dict[str, Any]:
        return dict((self._pushed.pop(0) if self._pushed else await self.socket.receive_json(timeout=60))["params"])


@asynccontextmanager
async def log_in(server: ServerProcess, uid: str) -> AsyncIterator[App]:
    async with aiohttp.ClientSession() as session, session.ws_connect(server.ws_url) as socket:
        app = App(socket)
        assert "result" in await app.ask("connect", uid=uid, token="t")
        yield app


def new_ids(count: int) -> list[str]:
    return [uuid4().hex[:8] for _ in range(count)]


@pytest.fixture(scope="module")
def server(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    process = ServerProcess(tmp_path_factory.mktemp("v3-clients"), VERSION_3)
    process.start()
    yield process
    process.stop()
    assert process.complaints() == []


@pytest.fixture
async def api(server: ServerProcess) -> AsyncIterator[Api]:
    async with open_api(server.http_url) as opened:
        yield opened


@pytest.mark.parametrize("kind", [PERSON, GROUP])
@pytest.mark.parametrize(("suffix", "options"), [("", COMMAND), ("____cmd", {})], ids=["flag", "suffix"])
async def test_a_clients_command_has_its_own_log(
    server: ServerProcess, api: Api, kind: int, suffix: str, options: dict[str, Any]
) -> None:
    ann_id, ben_id, group = new_ids(3)
    await api.create(group, [ann_id, ben_id])
    of_ann, of_ben = (group, group) if kind == GROUP else (ben_id, ann_id)
    async with log_in(server, ann_id) as ann, log_in(server, ben_id) as ben:
        await ann.send(of_ann, kind, "chat")
        await ben.receive()
        results = [(await ann.send(of_ann + suffix, kind, "do", clientMsgNo="n", **options))["result"] for _ in "12"]
        assert [(each["messageSeq"], each.get("payloadCrc32")) for each in results] == [(1, None)] * 2
        pushed = await ben.receive()
        assert (pushed["channelId"], pushed["header"], pushed["messageSeq"]) == (of_ben, {"syncOnce": True}, 1)
    assert [payload_of(each) for each in await api.history(ben_id, of_ben, kind=kind)] == [b"chat"]
    assert [(each["channel_id"], payload_of(each)) for each in await api.commands(ben_id)] == [(of_ben, b"do")]
    assert (await api.conversations(ben_id))[of_ben]["last_msg_seq"] == 1


async def test_a_command_creates_no_conversation(server: ServerProcess, api: Api) -> None:
    ann_id, ben_id = new_ids(2)
    async with log_in(server, ann_id) as ann:
        assert "result" in await ann.send(ben_id, PERSON, "do", **COMMAND)
    assert await api.conversations(ben_id) == await api.conversations(ann_id) == {}


@pytest.mark.parametrize(
    ("path", "fields", "reason"),
    [
        ("/channel/info", {"ban": 1}, 19),
        ("/channel/info", {"disband": 1}, 24),
        ("/channel/info", {"send_ban": 1}, 25),
        ("/channel/subscriber_remove", {}, 3),
        ("/channel/blacklist_add", {}, 4),
    ],
)
async def test_a_clients_command_needs_the_permission_to_send(
    server: ServerProcess, api: Api, path: str, fields: dict[str, int], reason: int
) -> None:
    ann_id, ben_id, group = new_ids(3)
    await api.create(group, [ann_id, ben_id])
    await api.post(
        path, {"channel_id": group, "channel_type": GROUP} | (fields or {"subscribers": [ann_id], "uids": [ann_id]})
    )
    async with log_in(server, ann_id) as ann:
        assert (await ann.send(group, GROUP, "do", **COMMAND))["error"]["code"] == reason
        assert (await ann.send(group + "____cmd", GROUP, "do"))["error"]["code"] == reason
    assert await api.commands(ben_id) == []


async def test_a_hook_checks_a_command_under_the_plain_id_of_its_channel(tmp_path: Path) -> None:
    async def check(request: web.Request) -> web.Response:
        body = await request.json()
        return web.json_response({"allow": (body["channel_id"], body["sync_once"]) != ("ben", 1), "reason_code": 200})

    application = web.Application()
    application.router.add_post("/", check)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    hook = {"url": f"http://127.0.0.1:{runner.addresses[0][1]}/", "timeout": "30s", "onFailure": "refuse"}
    server = ServerProcess(tmp_path, {"wukong": {"apiVersion": 3, "beforeSend": [hook]}})
    try:
        await asyncio.to_thread(server.start)
        async with log_in(server, "ann") as ann:
            assert (await ann.send("ben____cmd", PERSON, "do"))["error"] == {"code": 200, "message": "UNKNOWN[200]"}
    finally:
        server.kill()
        await runner.cleanup()


@pytest.mark.parametrize("no_persist", [0, 1])
async def test_a_command_to_a_list_of_users_has_a_number_as_its_channel(
    server: ServerProcess, api: Api, no_persist: int
) -> None:
    ann_id, ben_id = new_ids(2)
    async with log_in(server, ann_id) as ann, log_in(server, ben_id) as ben:
        body = {"from_uid": ann_id, "subscribers": [ann_id, ben_id], "payload": "e30="}
        await api.post("/message/send", body | {"header": {"sync_once": 1, "no_persist": no_persist}})
        assert [(await each.receive())["channelId"].isdigit() for each in (ann, ben)] == [True, True]


async def test_an_empty_payload_is_refused_and_our_client_learns_every_reason(server: ServerProcess, api: Api) -> None:
    uid, group = new_ids(2)
    await api.create(group, ["other"])
    async with connect(server.ws_url, uid) as client:
        for channel, kind, payload, reason in ((uid, PERSON, b"", 9), (group, GROUP, b"hi", 3)):
            with pytest.raises(SendRefused) as refused:
                await client.send(channel, kind, payload)
            assert refused.value.reason == reason


async def test_a_disconnect_request_closes_the_connection(server: ServerProcess) -> None:
    async with log_in(server, "leaver") as app:
        await app.socket.send_json({"id": "2", "method": "disconnect", "params": {"reasonCode": 0}})
        assert (await app.socket.receive(timeout=60)).type is aiohttp.WSMsgType.CLOSE


@pytest.mark.cluster
async def test_a_front_follows_the_cluster_and_not_its_own_configuration(tmp_path: Path) -> None:
    own = {1: {"wukong": {"apiVersion": 3, "workers": 1}}}
    cluster = ClusterProcesses(tmp_path, 1, own_settings=own, secret=uuid4().hex, fronts=1, proxied=False)
    try:
        await asyncio.to_thread(cluster.start)
        for gateway in (cluster[1], *cluster.fronts):
            async with log_in(gateway, "ann") as ann:
                assert (await ann.send("ben", PERSON, ""))["error"]["code"] == 9
    finally:
        cluster.close()
