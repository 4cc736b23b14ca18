"""A phone that stays connected but acknowledges nothing causes msg.offline, with and without workers."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.support.connection import Connection
from tests.support.http import open_api
from tests.support.server import ServerProcess
from tests.support.webhooks import WebhookReceiver, webhook_receiver
from wukong.protocol.packets import Recvack

OFFLINE = "msg.offline"


@pytest.fixture
def receiver() -> Iterator[WebhookReceiver]:
    with webhook_receiver() as opened:
        yield opened


@pytest.mark.parametrize(
    ("end", "kind", "workers"), [("idle", "tcp", 0), ("deadline", "ws", 2), ("closed", "tcp", 1), ("stop", "tcp", 2)]
)
async def test_only_the_unacknowledged_message_causes_an_event(
    own_server: Callable[..., ServerProcess], receiver: WebhookReceiver, end: str, kind: str, workers: int
) -> None:
    wukong: dict[str, Any] = {"workers": workers, "recvackTimeout": "2s" if end == "deadline" else "off"}
    server = own_server(
        tokenAuthOn=True,
        connIdleTime="4s" if end == "idle" else "3m",
        webhook={"httpAddr": receiver.address, "focusEvents": [OFFLINE]},
        wukong=wukong,
    )
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.post("/user/token", {"uid": "bob", "token": "a-long-secret", "device_flag": 0, "device_level": 1})
        phone = await Connection.open(kind, server.tcp_port if kind == "tcp" else server.ws_port)
        assert (await phone.login("bob", token="a-long-secret")).reason_code == 1
        for seq in (1, 2):
            message = {"from_uid": "alice", "channel_id": "bob", "channel_type": 1, "payload": "e30="}
            await api.post("/message/send", message)
            recv = await phone.recv()
            if seq == 1:
                phone.send_packet(Recvack(recv.flags, recv.message_id, seq))
        await phone.ping()
    if end in ("closed", "stop"):
        # The first events must find the phone online, and `off` must not be a short timeout.
        await asyncio.sleep(2)
        assert receiver.items(OFFLINE) == []
    if end == "closed":
        phone.close()
    elif end == "stop":
        assert await asyncio.to_thread(server.stop) == 0
        await asyncio.to_thread(server.start)
    assert await asyncio.to_thread(receiver.wait, lambda: bool(receiver.items(OFFLINE)))
    assert {(item["message_seq"], *item["to_uids"]) for item in receiver.items(OFFLINE)} == {(2, "bob")}
    if end == "deadline":
        await phone.ping()
    phone.abort()
