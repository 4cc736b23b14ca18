"""Slow clients of the files' port, and what the others get meanwhile."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress

import pytest
from yarl import URL

from tests.api.files.site import DATA, Site, running_site
from tests.support.waiting import until
from wukong.api.files import permits
from wukong.api.http import pace
from wukong.api.http.connections import SLOW, TIMEOUT
from wukong.limits import KIB, MIB
from wukong.util import process

VIDEO = random.Random(0).randbytes(3 * MIB)


class Client:
    """A connection with small buffers, as over a slow link."""

    def __init__(self, site: Site, method: str, url: str, *headers: str) -> None:
        self.socket, self.received = socket.socket(), b""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
        self.socket.connect(("127.0.0.1", site.port))
        lines = [f"{method} {URL(url).raw_path} HTTP/1.1", "Host: chat", "Connection: close", *headers, "", ""]
        self.socket.sendall("\r\n".join(lines).encode())
        self.socket.setblocking(False)

    async def read(self, pause_s: float = 0) -> bytes:
        """Read until the connection ends. Returns the body."""
        with suppress(ConnectionError):
            while piece := await asyncio.get_running_loop().sock_recv(
                self.socket, 64 * KIB if not pause_s else 2 * KIB
            ):
                self.received += piece
                await asyncio.sleep(pause_s)
        return self.received.partition(b"\r\n\r\n")[2]

    async def trickle(self, piece_bytes: int, count: int) -> None:
        for _ in range(count):
            self.socket.send(bytes(piece_bytes))
            await asyncio.sleep(0.02)


@pytest.fixture
async def start(tmp_path) -> AsyncIterator:
    """Starts a site, whose method `connect` returns a Client."""
    async with AsyncExitStack() as stack:

        async def start_site(**options) -> Site:
            site = await stack.enter_async_context(running_site(tmp_path, **options))

            def connect(*request: str) -> Client:
                stack.enter_context((client := Client(site, *request)).socket)
                return client

            site.connect = connect
            return site

        yield start_site


def transfers_count(site: Site, direction: str) -> int:
    return site.files.metrics()[0].read()[direction,]


async def stall_downloads(site: Site, url: str, count: int) -> list[Client]:
    clients = [site.connect("GET", url) for _ in range(count)]
    for client in clients:
        client.received = await asyncio.get_running_loop().sock_recv(client.socket, 12)
        assert client.received == b"HTTP/1.1 200"
    return clients


async def begin_upload(site: Site, size_bytes: int) -> Client:
    return site.connect("PUT", (await site.reserve(size_bytes))["uploadUrl"], f"Content-Length: {size_bytes}")


def count_open_reads(site: Site, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Returns a list with the number of the store's open reads after each change."""
    read, counts = site.store.read, [0]

    async def counting(*arguments):
        counts.append(counts[-1] + 1)
        try:
            async for chunk in read(*arguments):
                yield chunk
        finally:
            counts.append(counts[-1] - 1)

    monkeypatch.setattr(site.store, "read", counting)
    return counts


@pytest.mark.slow
@pytest.mark.parametrize(("transfers", "most_reads"), [(2, 2), (512, 48)])
async def test_stalled_downloads_hold_little_and_stop_no_other_one(start, monkeypatch, transfers, most_reads):
    site = await start(transfers=transfers)
    (video, _), (picture, _) = await site.send_file(VIDEO), await site.send_file()
    reads = count_open_reads(site, monkeypatch)
    stalled = await stall_downloads(site, video, most_reads + 10)
    assert await site.download(picture) == DATA
    assert await site.download(video) == VIDEO
    assert max(reads) <= most_reads
    assert site.connections.unread_bytes <= len(stalled) * 8 * KIB
    for connection in site.server._runner.server.connections:
        assert process.unacknowledged_bytes(connection.transport.get_extra_info("socket").fileno()) < 128 * KIB
    # Nothing was scarce that only closing them would have freed.
    assert await stalled[0].read() == VIDEO


@pytest.mark.slow
async def test_a_download_without_competition_reads_the_store_once(start, monkeypatch):
    site = await start()
    url, _ = await site.send_file(VIDEO)
    reads = count_open_reads(site, monkeypatch)
    (client,) = await stall_downloads(site, url, 1)
    await asyncio.sleep(0.2)
    assert await client.read() == VIDEO
    assert reads == [0, 1, 0]


async def test_a_recall_ends_a_download_that_waits_without_a_permit(start):
    site = await start(transfers=1)
    url, message_id = await site.send_file(VIDEO)
    first, _ = await stall_downloads(site, url, 2)
    await site.recall(message_id)
    assert len(await first.read()) < 256 * KIB


@pytest.mark.slow
async def test_a_crowd_of_fast_clients_waits_its_turn(start):
    site, data = await start(transfers=2), VIDEO[: 300 * KIB]
    uploads = [site.upload(data, uid) for uid in "ab" * 10] + [site.upload(b"") for _ in range(6)]
    await site.send(url := (await asyncio.gather(*uploads))[0])
    assert await asyncio.gather(*(site.download(url) for _ in range(100))) == [data] * 100
    assert not any(site.files.failures.values())
    await until(lambda: not transfers_count(site, "download"))


async def test_a_download_gets_503_if_the_store_holds_all_permits_and_the_api_has_its_own(start, monkeypatch):
    site = await start(transfers=1)
    url, _ = await site.send_file()
    read, may_go_on = site.store.read, asyncio.Event()

    async def hanging(*arguments):
        monkeypatch.setattr(site.store, "read", read)
        await may_go_on.wait()
        yield DATA

    monkeypatch.setattr(site.store, "read", hanging)
    first = asyncio.create_task(site.download(url))
    await until(lambda: site.store.read == read)
    assert await (await site.api.request("GET", f"/file/download?file={url}", None, {})).read() == DATA
    monkeypatch.setattr(permits, "QUEUE_TIMEOUT_S", 0.01)
    assert (await site.download(url), site.files.failures["busy"]) == (503, 1)
    may_go_on.set()
    assert await first == await site.download(url) == DATA


@pytest.mark.slow
async def test_a_client_that_reads_nothing_is_closed_after_the_timeout(start, idle_time):
    site = await start(timeout_ms=300)
    await stall_downloads(site, (await site.send_file(VIDEO))[0], 1)
    await until(lambda: site.connections.closed[TIMEOUT,] and not transfers_count(site, "download"))


@pytest.mark.slow
async def test_at_the_limit_of_connections_the_slowest_goes_and_a_slow_phone_stays(start):
    site = await start(limits={"connections_limit": 6})
    (video, _), (picture, _) = await site.send_file(VIDEO), await site.send_file()
    await site.session.close()
    reading = asyncio.create_task((phone := site.connect("GET", video)).read(0.02))
    await until(lambda: len(phone.received) > 100 * KIB)
    await stall_downloads(site, video, 5)
    await asyncio.sleep(2 * pace.MEASURED_S)
    assert await site.connect("GET", picture).read() == DATA
    assert site.connections.closed[SLOW,] == 1
    # A burst of newcomers, of which some send nothing that ends a request.
    for number in range(30):
        site.connect("GET", video) if number % 2 else site.connect("PUT", video, "Content-Length: 5")
        await asyncio.sleep(0.03)
    reading.cancel()
    await asyncio.wait([reading])
    assert await phone.read() == VIDEO


async def test_half_requests_make_room_for_whole_ones(start):
    site = await start(limits={"connections_limit": 3})
    url, _ = await site.send_file()
    async with AsyncExitStack() as stack:
        for _ in range(10):
            stack.enter_context(socket.create_connection(("127.0.0.1", site.port))).sendall(b"GET /wukong-files/")
        assert await site.connect("GET", url).read() == DATA


@pytest.mark.slow
async def test_at_the_limit_of_unread_bytes_the_slowest_download_goes(start):
    site = await start(limits={"unread_bytes": 1}, transfers=1)
    (video, _), (picture, _) = await site.send_file(VIDEO), await site.send_file()
    await site.session.close()
    await stall_downloads(site, video, 6)
    await asyncio.sleep(2 * pace.MEASURED_S)
    assert await site.connect("GET", picture).read() == DATA
    assert site.connections.closed[SLOW,]


async def test_the_slowest_upload_gives_way_to_a_faster_one(start):
    site = await start(transfers=2)
    phone, stalled = await begin_upload(site, 100 * KIB), await begin_upload(site, MIB)
    sending = asyncio.create_task(phone.trickle(KIB, 100))
    await asyncio.get_running_loop().sock_sendall(stalled.socket, bytes(MIB // 2))
    await until(lambda: len(site.stored()) == 2)
    await site.upload(uid="b")
    assert b"upload_broken" in await stalled.read()
    await sending
    assert await phone.read() == b'{"status":200}'


@pytest.mark.slow
async def test_a_slow_upload_gives_way_to_no_slower_one_nor_to_the_api(start, monkeypatch):
    monkeypatch.setattr(permits, "QUEUE_TIMEOUT_S", 2 * pace.MEASURED_S)
    site = await start(transfers=1)
    url, _ = await site.send_file()
    phone = await begin_upload(site, 100 * KIB)
    sending = asyncio.create_task(phone.trickle(KIB, 99))
    await until(lambda: len(site.stored()) == 2)
    restore = f"/file/restore?file={url}&channel_id=g&channel_type=2&message_seq=1"
    assert (await site.api.request("POST", restore, DATA, {})).status == 200
    (slower := await begin_upload(site, KIB)).socket.send(b"x")
    assert b"try again" in await slower.read()
    await sending
    await phone.trickle(KIB, 1)
    assert await phone.read() == b'{"status":200}'
