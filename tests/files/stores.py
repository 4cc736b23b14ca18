"""Shorthands for the tests of the stores of files."""

import asyncio
import random
import re
from collections.abc import AsyncIterator, Awaitable

import pytest

from wukong.files.store import FileStore, StoreError


def new_id(slot: int = 0) -> str:
    return f"wkfile{slot:04x}{random.randbytes(16).hex()}"


async def chunks_of(data: bytes, chunk_bytes: int = 65_536) -> AsyncIterator[bytes]:
    for start in range(0, len(data), chunk_bytes):
        yield data[start : start + chunk_bytes]


async def put(store: FileStore, data: bytes, file_id: str = "") -> str:
    file_id = file_id or new_id()
    await store.put(file_id, len(data), chunks_of(data))
    return file_id


async def read(store: FileStore, file_id: str, start: int, end: int) -> bytes:
    return b"".join([chunk async for chunk in store.read(file_id, start, end)])


async def errors_of_all_methods(store: FileStore) -> set[str]:
    """Expect StoreError from every use of a store, and close it. Returns the texts, which have no id or signature."""

    async def text_of(use: Awaitable[object]) -> str:
        with pytest.raises(StoreError) as raised:
            await use
        assert not re.search("wkfile|X-Amz|[0-9a-f]{32}", str(raised.value))
        return str(raised.value)

    writes = store.write_owner(b"x"), put(store, b""), put(store, bytes(100_000)), store.delete(new_id())
    reads = store.read_owner(), read(store, new_id(), 0, 1), store.size_of(new_id()), store.list_files("", 1)
    try:
        return set(await asyncio.gather(*map(text_of, (*writes, *reads))))
    finally:
        await store.close()
