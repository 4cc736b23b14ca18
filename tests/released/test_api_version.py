"""`wukong.apiVersion: 3` on real servers: in a new cluster, and with the data of a released version."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.released.installations import copied_server
from tests.scenarios.backups import started
from tests.support.cluster import ClusterProcesses, merged
from tests.support.http import ApiError, open_api
from tests.support.server import ServerProcess
from wukong.client import Client

pytestmark = pytest.mark.slow

VERSION_3 = {"wukong": {"apiVersion": 3}}


@pytest.mark.cluster
async def test_a_new_cluster_follows_v3_from_its_first_request_but_commands_do_not(tmp_path: Path) -> None:
    cluster = ClusterProcesses(tmp_path, 2, VERSION_3, proxied=False)
    try:
        for node in cluster:
            node.launch()
        for node in cluster:
            node.wait_ready()
            async with open_api(node.http_url) as api:
                await api.create("g", ["a"])
                assert (await api.send("z", "g", b"hi"))["reason"] == 3
        for command in (["send", "g", "from a stranger", "--uid", "z", "--http"], ["history", "g"]):
            arguments = [sys.executable, "-m", "wukong", *command, "--api", cluster.http_url]
            output = subprocess.run(arguments, check=True, stdout=subprocess.PIPE, text=True).stdout  # noqa: ASYNC221
        assert "from a stranger" in output
        assert cluster.complaints() == []
    finally:
        cluster.close()


async def test_a_live_notice_names_the_system_account_but_the_python_client_shows_it_as_fetched_ones(
    tmp_path: Path,
) -> None:
    server = ServerProcess(tmp_path, VERSION_3)
    server.start()
    try:
        async with (
            asyncio.timeout(60),
            open_api(server.http_url) as api,
            aiohttp.ClientSession() as session,
            session.ws_connect(server.ws_url) as socket,
            Client(server.ws_url, uid="b", token="t", calls=False) as client,
        ):
            await socket.send_json({"id": "1", "method": "connect", "params": {"uid": "c", "token": "t"}})
            await socket.receive()
            for uid in "bc":
                await api.post("/message/send", {"channel_id": uid, "channel_type": 1, "payload": "e30="})
            pushed = json.loads((await socket.receive()).data)["params"]
            assert (pushed["channelId"], pushed["fromUid"]) == ("____system", "____system")
            message = await anext(aiter(client))
            assert (message.channel_id, message.from_uid) == ("", "")
    finally:
        server.kill()


async def test_only_the_configured_system_device_sends_to_a_group_of_others(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, merged(VERSION_3, {"wukong": {"systemDeviceId": "backend"}}))
    with started(server):
        async with open_api(server.http_url) as api:
            await api.create("g", ["a"])
            message = {"channel_id": "g", "channel_type": 2, "from_uid": "z", "payload": "e30="}
            for device_id, reason in {"backend": 1, "____device": 3, "": 3}.items():
                assert (await api.post("/message/send", message | {"device_id": device_id}))["reason"] == reason


async def test_the_setting_applies_at_once_to_data_that_is_older_than_it(tmp_path: Path) -> None:
    server = copied_server(tmp_path, "0.4")
    server.settings = merged(server.settings, VERSION_3)
    with started(server):
        async with open_api(server.http_url) as api:
            with pytest.raises(ApiError, match="membership"):
                await api.history("z", "lunch")
