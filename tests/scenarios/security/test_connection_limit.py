"""The manual's limit of connections per address, in a real nginx."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.binary_client import connect
from tests.support.nginx import NGINX, running_nginx, unchecked_tls
from tests.support.pages import DOCS, blocks_of
from tests.support.server import ServerProcess, free_ports
from tests.support.waiting import until
from wukong.client import ConnectFailed

LIMIT = 2

# nginx may have to be downloaded.
pytestmark = pytest.mark.timeout(400)


def limited_configuration() -> str:
    blocks = [each.text for each in blocks_of((DOCS / "security.md").read_text()) if each.language == "nginx"]
    lines = "".join(blocks).replace(" 100;", f" {LIMIT};").splitlines()
    text = NGINX
    for place, line in zip(("\nhttp {", "location = /ws {", "\nstream {", "listen 5100;"), lines, strict=True):
        text = text.replace(place, f"{place}\n{line}")
    return text


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


async def test_nginx_rejects_further_clients_from_the_same_address(
    tmp_path: Path, own_server: Callable[..., ServerProcess]
) -> None:
    https, tcp = free_ports(2)
    server = own_server(tokenAuthOn=False, wukong={"trustedProxies": ["127.0.0.1"]})
    await asyncio.to_thread(server.start)
    with running_nginx(tmp_path, https, tcp, {5200: server.ws_port, 15100: server.tcp_port}, limited_configuration()):
        await until(lambda: is_listening(https))
        for url, options in {f"wss://127.0.0.1:{https}/ws": {"tls": unchecked_tls()}, f"127.0.0.1:{tcp}": {}}.items():
            async with AsyncExitStack() as clients:
                for number in range(LIMIT):
                    await clients.enter_async_context(connect(url, f"user{number}", **options))
                with pytest.raises(ConnectFailed):
                    await clients.enter_async_context(connect(url, "another", **options))
