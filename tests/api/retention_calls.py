"""Requests that write messages, set retention policies and apply them."""

from typing import Any

from tests.api.calls import OK, Api
from wukong.channel.schema.ids import ChannelId

G = ChannelId(2, "g")
OTHER = ChannelId(2, "other")


def named(channel: ChannelId) -> dict[str, Any]:
    return {"channel_id": channel.id, "channel_type": channel.type}


async def write(api: Api, count: int, *, uid: str = "alice", channel: ChannelId = G, flags: int = 0) -> None:
    send = api.stack.use_cases.messages.send
    for n in range(count):
        await send(channel_id=channel.id, channel_type=channel.type, from_uid=uid, payload=b"%03d" % n, flags=flags)


async def keep(api: Api, channel: ChannelId = G, **limits: int) -> None:
    assert await api.post("/retention/set", {**named(channel), **limits}) == OK


async def keep_type(api: Api, channel_type: int, **limits: int) -> None:
    assert await api.post("/retention/default/set", {"channel_type": channel_type, **limits}) == OK


async def run(api: Api, channel: ChannelId | None = None, path: str = "/retention/run", **body: str) -> tuple[int, int]:
    """Repeat a request until its cursor is empty. Returns the number of messages and of requests."""
    total = requests = 0
    cursor = ""
    while True:
        done = await api.post(path, {**(named(channel) if channel else {}), **body, "cursor": cursor})
        total, requests, cursor = total + done.get("retired", 0) + done.get("erased", 0), requests + 1, done["cursor"]
        if not cursor:
            return total, requests
