"""A user stops a bot's answer through a worker, after the node that had begun the answer was killed."""

import asyncio
import json
from base64 import b64decode
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.scenarios.stalling_bot import running_bot
from tests.support.cluster import running_cluster
from tests.support.waiting import until
from wukong.client import AdminClient, text_payload
from wukong.client.tokens import sign_token

SECRET = "s" * 32
TOKEN = "a-back-end-s-token"
CHAT = {"channel_id": "lunch", "channel_type": 2}
WITHIN_S = 90


class Device:
    """A client of JSON-RPC that reads its frames on demand."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket

    async def log_in(self, uid: str) -> None:
        login = {"uid": uid, "token": sign_token(SECRET, uid), "deviceFlag": 1}
        assert (await self.request("connect", login))["reasonCode"] == 1
        wishes = json.dumps({"enabled": True, "answers": True})
        await self._socket.send_json({"method": "event", "params": {"type": "message_updates.enable", "data": wishes}})

    async def request(self, method: str, params: object) -> Any:
        await self._socket.send_json({"id": method, "method": method, "params": params})
        while (frame := await self._socket.receive_json()).get("id") != method:
            pass
        assert "result" in frame, frame
        return frame["result"]

    async def call(self, name: str, **fields: object) -> Any:
        return await self.request("call", {"name": name, "body": {**CHAT, **fields}})

    async def wait_for_state(self, state: str) -> Any:
        while True:
            params = (await self._socket.receive_json()).get("params", {})
            if params.get("type") == "answer_state" and (data := json.loads(params["data"]))["state"] == state:
                return data


@pytest.mark.cluster
async def test_a_stop_after_a_failover_keeps_the_text_and_cancels_the_new_request(tmp_path: Path) -> None:
    wukong = {"slotCount": 3, "tokenSecret": SECRET, "userCalls": ["read", "write"]}
    settings = {"managerToken": TOKEN, "tokenAuthOn": True, "wukong": wukong}
    workers = {number: {"wukong": {"workers": 1}} for number in (1, 2)}
    with running_cluster(tmp_path, settings=settings, own_settings=workers, proxied=False) as cluster:
        await asyncio.to_thread(cluster.wait_leaders, balanced=True)
        leader = cluster[cluster.leader_of("lunch")]
        survivor = cluster[2 if leader.node_id == 1 else 1]
        await asyncio.to_thread(survivor.wait_workers)
        async with (
            asyncio.timeout(WITHIN_S),
            running_bot() as bot,
            AdminClient(survivor.http_url, TOKEN) as admin,
            aiohttp.ClientSession() as session,
        ):
            await admin.set_bot("helper", bot.url)
            await admin.create_channel("lunch", subscribers=["ann", "helper"])
            await admin.send_message("lunch", 2, text_payload("why?"), from_uid="ann")
            bot.pieces.put_nowait("Because")
            while not any(b"Because" in b64decode(each.get("stream_data", "")) for each in await read_history(admin)):
                await asyncio.sleep(0.05)
            await asyncio.to_thread(leader.kill)
            await asyncio.to_thread(cluster.wait_leaders)
            await until(lambda: (bot.asked_count, bot.open_count) == (2, 1))

            # This device has missed the first report of the state, so it depends on a repetition.
            device = Device(await session.ws_connect(survivor.ws_url))
            await device.log_in("ann")
            pending = await device.wait_for_state("writing")
            assert pending["is_asker"]
            await device.call("stop_answer", message_id=pending["message_id"], bot_uid=pending["bot_uid"])
            await until(lambda: bot.open_count == 0)
            _, answer = await read_history(admin)
            assert json.loads(b64decode(answer["payload"]))["content"] == "Because"
            assert (answer["bot"], answer["event_meta"]["events"][0]["status"]) == (1, "cancelled")

            await admin.send_message("lunch", 2, text_payload("and now?"), from_uid="ann")
            assert (await device.wait_for_state("thinking"))["message_id"] != pending["message_id"]
            assert bot.asked_count == 3


async def read_history(admin: AdminClient) -> list[Any]:
    return list((await admin.user_call("ann", "history", CHAT))["messages"])
