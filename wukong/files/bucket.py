"""Files in an S3-compatible bucket."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta

import aiohttp
import obstore
from obstore.exceptions import BaseError
from obstore.store import S3Store
from yarl import URL

from wukong.channel.messages.files.ids import is_file_id
from wukong.config.keys import BucketConfig
from wukong.files.store import (
    CHUNK_BYTES,
    OWNER_NAME,
    STEP_TIMEOUT_S,
    FileMissing,
    StoredFile,
    StoreError,
    object_name,
)


class BucketStore:
    """A `FileStore` in a private bucket."""

    def __init__(self, config: BucketConfig) -> None:
        self.location = f"s3://{config.bucket}/{config.prefix}".rstrip("/")
        self._store = S3Store(
            config.bucket,
            prefix=config.prefix or None,
            endpoint=config.endpoint,
            region=config.region,
            access_key_id=config.access_key_id,
            secret_access_key=config.secret_access_key,
            disable_bulk_delete=True,
            client_options={"allow_http": config.endpoint.startswith("http:"), "timeout": timedelta(days=1)},
        )
        self._session: aiohttp.ClientSession | None = None

    @asynccontextmanager
    async def _step(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                yield
        except FileNotFoundError:
            raise FileMissing from None
        except (BaseError, TimeoutError) as error:
            raise StoreError(f"{self.location}: {type(error).__name__}") from None

    async def read_owner(self) -> bytes | None:
        try:
            async with self._step():
                return bytes(await (await self._store.get_async(OWNER_NAME)).bytes_async())
        except FileMissing:
            return None

    async def write_owner(self, data: bytes) -> None:
        async with self._step():
            await self._store.put_async(OWNER_NAME, data)

    async def has_room(self) -> bool:
        return True

    async def put(self, file_id: str, size_bytes: int, chunks: AsyncIterable[bytes]) -> None:
        async with self._step():
            url = await obstore.sign_async(self._store, "PUT", object_name(file_id), timedelta(minutes=15))
        self._session = self._session or aiohttp.ClientSession(timeout=aiohttp.ClientTimeout())
        headers = {"Content-Length": str(size_bytes)}
        async with self._session.put(URL(url, encoded=True), data=chunks, headers=headers) as response:
            if response.status != 200:
                raise StoreError(f"{self.location}: status {response.status}")

    async def read(self, file_id: str, start: int, end: int) -> AsyncGenerator[bytes, None]:
        async with self._step():
            result = await self._store.get_async(object_name(file_id), options={"range": (start, end)})
        async for chunk in result.stream(CHUNK_BYTES):
            yield bytes(chunk)

    async def size_of(self, file_id: str) -> int | None:
        try:
            async with self._step():
                return (await self._store.head_async(object_name(file_id)))["size"]
        except FileMissing:
            return None

    async def delete(self, file_id: str) -> None:
        async with self._step():
            await self._store.delete_async(object_name(file_id))

    async def list_files(self, after: str, limit: int) -> list[StoredFile]:
        found: list[StoredFile] = []
        async with self._step():
            async for page in self._store.list(offset=object_name(after) if after else None, chunk_size=limit):
                named = (StoredFile(each["path"].rpartition("/")[2], each["size"]) for each in page)
                found += (each for each in named if is_file_id(each.id))
                if len(found) >= limit:
                    break
        return found[:limit]

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
