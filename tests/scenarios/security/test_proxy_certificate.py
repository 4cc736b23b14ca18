"""The certificate of a local proxy, with real TLS listeners on loopback."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from tests.support.certificates import write_certificate
from tests.support.server import ServerProcess, changed, free_ports
from tests.support.waiting import TIMEOUT_S, until
from wukong.api.monitoring.status import ClusterStatus
from wukong.app import proxy_certificate
from wukong.app.proxy_certificate import ProxyCertificate
from wukong.cli.cluster.status import may_stop_a_node
from wukong.util.tasks import cancel_and_wait

NAME = "im.example.com"
DAY_S = 86_400


class Proxy:
    """A TLS listener that records the names that its clients ask for."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.port = 0
        self.requested_names: list[str | None] = []
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.sni_callback = lambda _socket, name, _context: self.requested_names.append(name)

    def present(self, name: str, days: int) -> None:
        self._tls.load_cert_chain(*write_certificate(self._folder, name, days))

    @asynccontextmanager
    async def listening(self, host: str = "127.0.0.1") -> AsyncIterator[None]:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read()
            writer.close()

        server = await asyncio.start_server(serve, host, self.port, ssl=self._tls)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield
        finally:
            server.close()


@pytest.fixture
def proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Proxy:
    monkeypatch.setattr(proxy_certificate, "CHECK_INTERVAL_S", 0.01)
    return Proxy(tmp_path)


@asynccontextmanager
async def watching(port: int, name: str = NAME) -> AsyncIterator[Callable[[], int | None]]:
    """Yield a function that returns the certificate's remaining days."""
    certificate = ProxyCertificate()
    task = asyncio.create_task(certificate.watch(f"wss://{name}:{port}/ws", 0))
    try:
        yield lambda: None if (left_s := certificate.remaining_s()) is None else round(left_s / DAY_S)
        assert not task.done()
    finally:
        await cancel_and_wait([task])


@pytest.mark.parametrize(
    ("name", "covered"),
    [(NAME, NAME), (NAME, "*.example.com"), ("IM.example.com", "im.EXAMPLE.com"), ("例.example", "xn--fsq.example")],
)
async def test_the_proxy_is_asked_at_loopback_for_the_name_of_the_site(proxy: Proxy, name: str, covered: str) -> None:
    proxy.present(covered, 5)
    async with proxy.listening(), watching(proxy.port, name) as days:
        await until(lambda: days() == 5)
    assert proxy.requested_names[0] == name.lower().encode("idna").decode()


@pytest.mark.parametrize("covered", ["shop.example.com", "example.com", "*.com", "*.im.example.com"])
async def test_a_certificate_for_another_name_is_ignored(proxy: Proxy, covered: str) -> None:
    proxy.present(covered, 5)
    async with proxy.listening(), watching(proxy.port) as days:
        await until(lambda: len(proxy.requested_names) > 2)
        assert days() is None


async def test_a_late_start_a_renewal_and_a_stop_of_the_proxy_are_noticed(proxy: Proxy) -> None:
    (proxy.port,) = free_ports(1)
    proxy.present(NAME, 5)
    async with watching(proxy.port) as days:
        async with proxy.listening():
            await until(lambda: days() == 5)
            proxy.present(NAME, 90)
            await until(lambda: days() == 90)
        await until(lambda: days() is None)


async def test_a_proxy_that_listens_only_on_ipv6_is_found(proxy: Proxy) -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6")
    (proxy.port,) = free_ports(1)
    proxy.present(NAME, 5)
    async with proxy.listening("::1"), watching(proxy.port) as days:
        await until(lambda: days() == 5)


@pytest.mark.parametrize(
    "url", ["", "ws://im.example.com:{}", "wss://im.example.com:x{}", "wss://[:{}", "wss://:{}", "wss://.com:{}"]
)
async def test_a_url_that_names_no_tls_server_is_not_watched(proxy: Proxy, url: str) -> None:
    async with proxy.listening(), asyncio.timeout(TIMEOUT_S):
        await ProxyCertificate().watch(url.format(proxy.port), 0)


async def test_the_server_does_not_take_its_own_tls_port_for_a_proxy(proxy: Proxy) -> None:
    async with proxy.listening():
        await ProxyCertificate().watch(f"wss://{NAME}:{proxy.port}", proxy.port)


async def test_an_expired_certificate_is_a_warning_that_lets_a_node_stop(
    proxy: Proxy, own_server: Callable[..., ServerProcess]
) -> None:
    def status() -> str:
        with server.open("/cluster/status", 5) as response:
            return response.read().decode()

    proxy.present(NAME, 0)
    async with proxy.listening():
        server = own_server(external={"ip": "127.0.0.1", "wsAddr": f"wss://{NAME}:{proxy.port}/ws"})
        server.before = changed("wukong.app.proxy_certificate.CHECK_INTERVAL_S", 0.05)
        await asyncio.to_thread(server.start)
        await until(lambda: "the TLS certificate of its proxy has expired" in status())
        assert may_stop_a_node(msgspec.json.decode(status(), type=ClusterStatus))
        proxy.present(NAME, 90)
        await until(lambda: "certificate" not in status())
