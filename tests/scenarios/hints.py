"""Hints about changed messages, as a client requests and receives them."""

import json
from typing import Any

from tests.support.wire import Client
from wukong.protocol.edit_hints import READY


def data_of(client: Client, event_type: str) -> list[Any]:
    return [json.loads(event.data) for event in client.events if event.type == event_type]


async def switch_hints(client: Client, *, enabled: bool = True) -> bool:
    """Subscribe to hints or unsubscribe. Return whether the server sends any."""
    known = len(data_of(client, READY))
    client.send_event("message_updates.enable", json.dumps({"enabled": enabled}).encode())
    await client.until(lambda: len(data_of(client, READY)) > known)
    return data_of(client, READY)[-1]["enabled"]
