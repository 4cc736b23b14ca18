"""Operations that fail, are abandoned or are undone, and must therefore leave nothing in a server's memory."""

import asyncio
import base64
import itertools
import json
import random
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from benchmarks.day_mix import PHONE, Site, draw_payload
from benchmarks.day_site import TIMEOUT_S, Clients, Job, PushBackEnd
from tests.support.files import request
from wukong.cli.common.raw_connection import RawConnection
from wukong.client.connection.wire import ClientProtocol
from wukong.client.errors import LoginRefused
from wukong.constants import GROUP, PERSON
from wukong.limits import KIB
from wukong.protocol.crypto import ClientHandshake

_FILE_BYTES = 512 * KIB
_LARGE_MESSAGE_BYTES = 20 * KIB
_PATIENCE_S = 0.05
"""A client waits up to this long before it aborts, so that the server is interrupted at different steps."""
_INDEXING_S = 600.0
_OUTAGE_S = 1.0
_BAD_RESPONSES = (
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{",
    b"not HTTP\r\n\r\n",
    b"",
)


async def request_ok(method: str, url: str, token: str = "", **options: Any) -> None:
    """Make a request over a new connection, and stop the benchmark unless it succeeds."""
    status, body = await request(method, url, headers={"token": token}, **options)
    if status != 200:
        raise SystemExit(f"{url}: {status} {body.decode()}")


class FailingBackEnd(PushBackEnd):
    """Serves webhooks and a pre-send hook. While `is_failing`, it sends bad responses and closes its connections."""

    is_failing = False

    def respond(self, writer: asyncio.StreamWriter) -> None:
        if self.is_failing:
            writer.write(random.choice(_BAD_RESPONSES))
            writer.close()
        else:
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")


class Churn:
    """The churn of a filled site. file_ports: of all nodes. tokens: each node's operator token, by its URL."""

    def __init__(self, site: Site, clients: Clients, file_ports: list[int], tokens: dict[str, str]) -> None:
        self._site = site
        self._clients = clients
        self._file_ports = itertools.cycle(file_ports)
        self._tokens = tokens
        self._rng = random.Random(5)
        group = site.groups[20][0]
        self._chat = {"channel_id": group, "channel_type": GROUP}
        self._member = site.members[group][0]
        # It gets no further messages, so retention leaves its file alone.
        self._album = {"channel_id": "album", "channel_type": PERSON}
        self._file_path = ""

    async def prepare(self) -> None:
        """Send the file whose downloads are aborted, and have each node build its search index."""
        target = await self._reserve_file()
        await request_ok("PUT", target["uploadUrl"], data=self._rng.randbytes(_FILE_BYTES))
        self._file_path = urlsplit(target["url"]).path
        payload = base64.b64encode(json.dumps({"type": 2, "url": target["url"]}).encode()).decode()
        await self._clients.post("/message/send", from_uid=self._member, payload=payload, **self._album)
        async with asyncio.timeout(_INDEXING_S):
            for url, token in self._tokens.items():
                search = partial(request, "GET", f"{url}/message/search?text=absent", headers={"token": token})
                while (await search())[0] == 503:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0.2)

    def mix(self, user_days: int) -> list[Job]:
        """The churn beside this many daily users, which is far more than real users cause."""
        rare = [self._abort_upload, self._abort_download, self._use_and_delete_group, self._search]
        logins = [self._abort_login, self._log_in_with_wrong_token]
        return (rare + 5 * logins + 25 * [self._read_absent_messages]) * user_days

    async def send_during_outage(self, back_end: FailingBackEnd) -> None:
        """Send messages while the back end fails, and then wait until it has received their events."""
        back_end.is_failing = True
        try:
            for _ in _BAD_RESPONSES:
                await self._send_large_message(self._chat, self._member)
            await asyncio.sleep(_OUTAGE_S)
        finally:
            back_end.is_failing = False
        await self._clients.wait_for_webhooks()

    @asynccontextmanager
    async def _aborting(self, port: int, data: bytes) -> AsyncIterator[asyncio.StreamReader]:
        """Send bytes over a new connection, and abort it soon after the block."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                writer.write(data)
                await writer.drain()
                yield reader
            await asyncio.sleep(self._rng.uniform(0, _PATIENCE_S))
        finally:
            writer.transport.abort()

    async def _abort_login(self) -> None:
        uid = self._rng.choice(self._site.offline_with_token)
        frame = ClientProtocol(handshake=ClientHandshake()).connect_frame(
            uid=uid, token=f"token of {uid}", device_id=uid, device_flag=PHONE, now_ms=time.time_ns() // 1_000_000
        )
        async with self._aborting(next(self._clients.ports), self._rng.choice((frame, frame[:-1]))):
            pass

    async def _log_in_with_wrong_token(self) -> None:
        with suppress(LoginRefused):
            await RawConnection.open("127.0.0.1", next(self._clients.ports), next(self._clients.new_ids), "wrong")
            raise SystemExit("the server has accepted a wrong token")

    async def _reserve_file(self) -> dict[str, Any]:
        fields = {"from_uid": self._member, "name": "photo.jpg", "size": _FILE_BYTES}
        return json.loads(await self._clients.post("/file/upload", **fields, **self._album))

    async def _abort_upload(self) -> None:
        path = urlsplit((await self._reserve_file())["uploadUrl"]).path
        head = f"PUT {path} HTTP/1.1\r\nHost: files\r\nContent-Length: {_FILE_BYTES}\r\n\r\n"
        async with self._aborting(next(self._file_ports), head.encode() + bytes(_FILE_BYTES // 2)):
            pass

    async def _abort_download(self) -> None:
        head = f"GET {self._file_path} HTTP/1.1\r\nHost: files\r\n\r\n"
        async with self._aborting(next(self._file_ports), head.encode()) as reader:
            if b" 200 " not in (status := await reader.readline()):
                raise SystemExit(f"a download got {status!r}")

    async def _send_large_message(self, chat: dict[str, Any], uid: str) -> None:
        payload = base64.b64encode(self._rng.randbytes(_LARGE_MESSAGE_BYTES)).decode()
        await self._clients.post("/message/send", from_uid=uid, payload=payload, **chat)

    async def _use_and_delete_group(self) -> None:
        post, chat = self._clients.post, {"channel_id": next(self._clients.new_ids), "channel_type": GROUP}
        members = self._rng.sample(self._site.online, 2) + self._rng.sample(self._site.offline, 8)
        await post("/channel", subscribers=members, **chat)
        await self._send_large_message(chat, members[0])
        await post("/channel/messagesync", login_uid=members[1], limit=30, **chat)
        await post("/channel/subscriber_remove", subscribers=members, **chat)
        await post("/channel/delete", **chat)

    async def _search(self) -> None:
        word = json.loads(draw_payload(self._rng))["content"].split()[0]
        query = {"text": word, "uid": self._rng.choice(self._site.apps[50])}
        url, token = self._rng.choice(list(self._tokens.items()))
        await request_ok("GET", f"{url}/message/search", token, params=query)

    async def _read_absent_messages(self) -> None:
        seqs = self._rng.sample(range(10**8, 10**9), 100)
        await self._clients.post("/messages", login_uid=self._member, message_seqs=seqs, **self._chat)
