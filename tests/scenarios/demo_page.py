"""A server with the chat demo, and the parts of its page."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from playwright.async_api import Locator

from tests.support.browser import Visit
from tests.support.server import FixedPorts, ServerProcess, free_ports
from wukong.client import AdminClient, ChannelType, text_payload


@contextlib.asynccontextmanager
async def running(directory: Path, **wukong: object) -> AsyncIterator[tuple[ServerProcess, str]]:
    port, manager = free_ports(2)
    settings = {
        "tokenAuthOn": True,
        "demo": {"on": True, "addr": f"127.0.0.1:{port}"},
        "manager": {"on": True, "addr": f"127.0.0.1:{manager}"},
        # The address advertised to other machines. Nothing listens there, and a local page must not need it.
        "external": {"ip": "127.0.0.2"},
        "wukong": wukong,
    }
    server = FixedPorts(directory, settings)
    try:
        await asyncio.to_thread(server.start)
        yield server, f"http://127.0.0.1:{port}/chatdemo/"
    finally:
        if server.is_running:
            await asyncio.to_thread(server.stop)


def window(visit: Visit, name: str) -> Locator:
    return visit.page.get_by_role("region", name=name, exact=True)


async def say(place: Locator, words: str) -> None:
    await place.get_by_label("Message", exact=True).fill(words)
    await place.get_by_label("Message", exact=True).press("Enter")


def line(place: Locator, words: str) -> Locator:
    return place.get_by_role("log").get_by_role("listitem").filter(has_text=words)


def chat(place: Locator, name: str) -> Locator:
    return place.get_by_role("navigation").get_by_role("button").filter(has_text=name)


def operator(server: ServerProcess) -> AdminClient:
    return AdminClient(server.http_url, (server.data_dir / "operator.token").read_text())


async def write_to_lunch(admin: AdminClient, uid: str, *texts: str, group: str = "lunch") -> None:
    for words in texts:
        await admin.send_message(group, ChannelType.GROUP, text_payload(words), from_uid=uid)


def button(place: Locator, name: str) -> Locator:
    return place.get_by_role("button", name=name, exact=True)
