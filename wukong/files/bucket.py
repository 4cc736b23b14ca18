"""Files in an S3-compatible bucket.

obstore sends all requests but the uploads, which it only signs: its streamed `put` leaves hidden parts when it is
cancelled. aiohttp sends each as one PUT, of which a store keeps nothing unless all bytes arrive.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from typing import Final

import aiohttp
import obstore
from obstore.exceptions import BaseError
from obstore.store import S3Store
from yarl import URL

from wukong.channel.messages.files.ids import is_file_id
from wukong.config.keys import BucketConfig
from wukong.files.bucket_access import CONNECT_TIMEOUT_S, create_client, endpoint_of
from wukong.files.bucket_errors import explain, is_full, is_missing_object
from wukong.files.store import (
    CHUNK_BYTES,
    OWNER_NAME,
    STEP_TIMEOUT_S,
    FileMissing,
    StoredFile,
    StoreError,
    StoreFull,
    object_name,
)
from wukong.limits import KIB
from wukong.tls import client_context

_SIGNATURE_LIFETIME: Final = timedelta(minutes=15)
"""A store checks it when a request begins, so an upload may take longer."""
_KEEP_ALIVE_S: Final = 4.0
"""Less than the stores' own idle times, because an upload cannot be repeated on another connection."""
_ANSWER_BYTES: Final = 8 * KIB
_LISTED_COUNT: Final = 250
_AFTER_ALL_FILES: Final = "g"
"""The names of files begin with a hexadecimal digit."""


class _UploadRefused(Exception):
    """The store's answer to a PUT, in the words that obstore has for other requests."""


class BucketStore:
    """A `FileStore` in a private bucket. With a configuration that cannot work, each use raises StoreError."""

    def __init__(self, config: BucketConfig) -> None:
        self.location = f"s3://{config.bucket}/{config.prefix.strip('/')}".rstrip("/")
        self._tls = client_context()
        self._session: aiohttp.ClientSession | None = None
        self._client: S3Store | None = None
        try:
            self._client, self._endpoint = create_client(config), endpoint_of(config)
        except StoreError as error:
            self._config_problem = f"{self.location}: {error}"

    @asynccontextmanager
    async def _step(self, *, may_be_missing: bool = False) -> AsyncIterator[S3Store]:
        """Limit the time of one step, and translate its errors. may_be_missing: raise FileMissing if that is so."""
        if self._client is None:
            raise StoreError(self._config_problem)
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                yield self._client
        except (BaseError, OSError, aiohttp.ClientError, _UploadRefused) as error:
            text = f"{type(error).__name__}: {error}"
            if may_be_missing and is_missing_object(text):
                raise FileMissing from None
            cause = "it does not respond" if type(error) is TimeoutError else explain(text)
            raise (StoreFull if is_full(text) else StoreError)(
                f"{self.location} at {self._endpoint}: {cause}"
            ) from None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    # -- writing --

    async def write_owner(self, data: bytes) -> None:
        async with self._step() as client:
            await client.put_async(OWNER_NAME, data)

    async def has_room(self) -> bool:
        return True

    async def put(self, file_id: str, size_bytes: int, chunks: AsyncIterable[bytes]) -> None:
        # This task reads the chunks, and another one sends them. So neither the errors of a slow or broken client
        # nor the time that it takes pass through aiohttp or a step.
        body = _Body()
        request = asyncio.create_task(self._send(file_id, size_bytes, body))
        request.add_done_callback(lambda _: body.is_wanted.set())

        async def hand_over(chunk: bytes) -> None:
            async with self._step():
                await body.add(chunk)
                if request.done():
                    raise request.exception() or _UploadRefused("status code: 200")

        try:
            missing_bytes, last = size_bytes, b""
            async for chunk in chunks:
                missing_bytes -= len(chunk)
                if missing_bytes > 0:
                    await hand_over(chunk)
                else:
                    # The last bytes would complete the file, although the chunks may still end in an error.
                    last += chunk
            async with self._step():
                body.finish(last)
                await request
        finally:
            request.cancel()
            await asyncio.gather(request, return_exceptions=True)

    async def _send(self, file_id: str, size_bytes: int, body: "_Body") -> None:
        # An empty file is complete with the request's head.
        await body.has_begun.wait()
        async with self._step() as client:
            url = await obstore.sign_async(client, "PUT", object_name(file_id), _SIGNATURE_LIFETIME)
        if self._session is None:
            # `wukong.files.transfers` limits the connections. A limit here would make uploads wait for slow users.
            connector = aiohttp.TCPConnector(limit=0, ssl=self._tls, keepalive_timeout=_KEEP_ALIVE_S)
            timeout = aiohttp.ClientTimeout(connect=CONNECT_TIMEOUT_S)
            self._session = aiohttp.ClientSession(connector=connector, timeout=timeout)
        # aiohttp never repeats a request once it has begun to read such a body.
        async with self._session.put(
            URL(url, encoded=True), data=body, headers={"Content-Length": str(size_bytes)}, allow_redirects=False
        ) as response:
            if response.status != 200:
                try:
                    answer = await response.content.readexactly(_ANSWER_BYTES)
                except asyncio.IncompleteReadError as end:
                    answer = end.partial
                raise _UploadRefused(f"status code: {response.status} {answer.decode(errors='replace')}")

    async def delete(self, file_id: str) -> None:
        with suppress(FileMissing):
            async with self._step(may_be_missing=True) as client:
                await client.delete_async(object_name(file_id))

    # -- reading --

    async def read_owner(self) -> bytes | None:
        with suppress(FileMissing):
            async with self._step(may_be_missing=True) as client:
                # Another program's object of this name may have any size.
                return bytes(await anext((await client.get_async(OWNER_NAME)).stream(CHUNK_BYTES), b""))
        return None

    async def read(self, file_id: str, start: int, end: int) -> AsyncGenerator[bytes, None]:
        # A store closes the connection of a user who reads slowly, so a broken answer is continued if it had any bytes.
        while start < end:
            async with self._step(may_be_missing=True) as client:
                answer = await client.get_async(object_name(file_id), options={"range": (start, end)})
                stream = answer.stream(CHUNK_BYTES)
                chunk = bytes(await anext(stream))
            while chunk:
                start += len(chunk)
                yield chunk
                chunk = b""
                async with self._step():
                    with suppress(BaseError):
                        chunk = bytes(await anext(stream, b""))

    async def size_of(self, file_id: str) -> int | None:
        with suppress(FileMissing):
            async with self._step(may_be_missing=True) as client:
                with suppress(BaseError, FileNotFoundError):
                    return (await client.head_async(object_name(file_id)))["size"]
                # The answer to HEAD has no body, so it does not say whether the file or the bucket is missing.
                return (await client.get_async(object_name(file_id))).meta["size"]
        return None

    async def list_files(self, after: str, limit: int) -> list[StoredFile]:
        found: list[StoredFile] = []
        async with self._step() as client:
            pages = client.list(offset=object_name(after) if after else None, chunk_size=min(limit, _LISTED_COUNT))
        while len(found) < limit:
            async with self._step():
                page = await anext(pages, None)
            if page is None or page[0]["path"] >= _AFTER_ALL_FILES:
                break
            for each in page:
                file_id = each["path"].rpartition("/")[2]
                # A longer path belongs to a store with another prefix.
                if is_file_id(file_id) and each["path"] == object_name(file_id):
                    found.append(StoredFile(file_id, each["size"]))
        return found[:limit]


class _Body:
    """The body of a PUT, which holds one chunk."""

    def __init__(self) -> None:
        self.has_begun, self.is_wanted = asyncio.Event(), asyncio.Event()
        self._chunks: asyncio.Queue[bytes | None] = asyncio.Queue()

    async def add(self, chunk: bytes) -> None:
        """Add a chunk, and wait until the connection has taken it."""
        self.has_begun.set()
        self._chunks.put_nowait(chunk)
        await self.is_wanted.wait()
        self.is_wanted.clear()

    def finish(self, last: bytes) -> None:
        self.has_begun.set()
        self._chunks.put_nowait(last)
        self._chunks.put_nowait(None)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while (chunk := await self._chunks.get()) is not None:
            yield chunk
            self.is_wanted.set()
