"""Fixtures for the push example. No test can reach another host than 127.0.0.1."""

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import httpx
import pytest

from examples.push import worker
from examples.push.http2 import Http2Transport
from tests.scenarios.push.environment import PushEnvironment
from tests.scenarios.push.vendors import Keys


@pytest.fixture(scope="session")
def vendor_keys(tmp_path_factory: pytest.TempPathFactory) -> Keys:
    return Keys(tmp_path_factory.mktemp("push-keys"))


@pytest.fixture(autouse=True)
def only_loopback(monkeypatch: pytest.MonkeyPatch, vendor_keys: Keys) -> Iterator[None]:
    """Fail if a library tries one of its default addresses, before anything leaves the process."""
    foreign: list[object] = []
    resolve, connect, send = socket.getaddrinfo, socket.socket.connect, Http2Transport.handle_async_request

    def check(host: object) -> None:
        if host not in ("127.0.0.1", b"127.0.0.1"):
            foreign.append(host)
            raise OSError(f"{host!r} is not a server of this test")

    def checked_resolve(host: object, *args: Any, **kwargs: Any) -> Any:
        check(host)
        return resolve(host, *args, **kwargs)

    def checked_connect(self: socket.socket, address: Any) -> None:
        if self.family != socket.AF_UNIX:
            check(address[0])
        connect(self, address)

    # This transport opens its sockets outside Python.
    async def checked_send(self: Http2Transport, request: httpx.Request) -> httpx.Response:
        check(request.url.host)
        return await send(self, request)

    monkeypatch.setattr(Http2Transport, "handle_async_request", checked_send)
    monkeypatch.setattr(socket, "getaddrinfo", checked_resolve)
    monkeypatch.setattr(socket.socket, "connect", checked_connect)
    monkeypatch.setenv("no_proxy", "*")
    for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.setenv(name, str(vendor_keys.certificate_file))
    yield
    assert foreign == []


@pytest.fixture
async def environment(tmp_path: Path, vendor_keys: Keys) -> AsyncIterator[PushEnvironment]:
    """Running vendors, without the service. No request may break their rules."""
    async with AsyncExitStack() as stack:
        created = PushEnvironment(tmp_path, vendor_keys, await stack.enter_async_context(aiohttp.ClientSession()))
        for vendor in created.vendors.values():
            await vendor.start(stack)
        yield created
        for vendor in created.vendors.values():
            vendor.is_responding.set()
        await created.stop()
    # TLS connections close in the next turn of the loop.
    await asyncio.sleep(0)
    assert [error for vendor in created.vendors.values() for error in vendor.violations] == []


@pytest.fixture
async def push(environment: PushEnvironment, monkeypatch: pytest.MonkeyPatch) -> PushEnvironment:
    """The service, with a time that only `advance` moves."""
    monkeypatch.setattr(time, "time", lambda: environment.now)
    monkeypatch.setattr(worker, "POLL_INTERVAL_S", 0.02)
    await environment.start()
    return environment
