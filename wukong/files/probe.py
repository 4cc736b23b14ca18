"""The probe: a small object that takes the way of a file through a store, to show which step fails."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Final, Literal

from wukong.files.store import FileMissing, FileStore, StoreError, Versions
from wukong.limits import KIB

Step = Literal["write", "read", "range", "list", "delete"]

TIMEOUT_S: Final = 10.0
"""Of each step."""
RETRY_DELAY_S: Final = 0.3
"""A step is tried twice, because a store that works also refuses a request now and then."""
_SIZE_BYTES: Final = 4 * KIB
_RANGE: Final = (1000, 3000)
_STEP_NAMES: Final[dict[Step, str]] = {
    "write": "write a test file",
    "read": "read a test file",
    "range": "read part of a test file",
    "list": "list a test file",
    "delete": "delete a test file",
}


class Probe:
    """One test of a store. Each node uses the same id every time, so that at most one of its probes stays behind."""

    def __init__(self, store: FileStore, node_id: int) -> None:
        self._store, self._id = store, f"node-{node_id}"
        self._data = secrets.token_bytes(_SIZE_BYTES)
        self.failures: dict[Step, StoreError] = {}
        """In the order of the steps."""
        self.versions: Versions = ""
        self._versions_of_write: Versions = ""

    async def run(self) -> None:
        """Take the steps until one fails. The deletion is always tried, because erasures need it."""
        if (
            await self._attempt("write", self._write)
            and await self._attempt("read", lambda: self._read(0, _SIZE_BYTES))
            and await self._attempt("range", lambda: self._read(*_RANGE))
        ):
            await self._attempt("list", self._list)
        await self._attempt("delete", self._delete)
        if self.versions != "kept":
            # The version id of a write is only a hint, so the bucket's own answer overrules it.
            answer = await self._store.read_versioning()
            self.versions = answer or self.versions or (self._versions_of_write if answer is None else "")

    def describe_failures(self) -> str:
        """The steps that have failed, with their causes. Steps with the same cause name it once."""
        steps: dict[str, list[str]] = {}
        for step, error in self.failures.items():
            steps.setdefault(str(error), []).append(_STEP_NAMES[step])
        return ". ".join(f"the node cannot {' or '.join(names)}: {cause}" for cause, names in steps.items())

    async def _attempt(self, step: Step, work: Callable[[], Awaitable[None]]) -> bool:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                try:
                    await work()
                except StoreError:
                    await asyncio.sleep(RETRY_DELAY_S)
                    await work()
        except TimeoutError:
            self.failures[step] = self._error("does not respond")
        except StoreError as error:
            self.failures[step] = error
        return step not in self.failures

    def _error(self, cause: str) -> StoreError:
        return StoreError(f"{self._store.location} {cause}")

    async def _write(self) -> None:
        async def halves() -> AsyncIterator[bytes]:
            yield self._data[: _SIZE_BYTES // 2]
            yield self._data[_SIZE_BYTES // 2 :]

        self._versions_of_write = await self._store.put(self._id, _SIZE_BYTES, halves())

    async def _read(self, start: int, end: int) -> None:
        try:
            async with aclosing(self._store.read(self._id, start, end)) as chunks:
                data = b"".join([chunk async for chunk in chunks])
        except FileMissing:
            raise self._error(
                "cannot find a file that was just written; check the file store and any cache in front of it"
            ) from None
        if data != self._data[start:end]:
            raise self._error(
                "returns different bytes than were written; check the file store and any cache in front of it"
            )

    async def _list(self) -> None:
        if self._id not in await self._store.list_probes():
            raise self._error(
                "does not list an object that was just written, so its files can be neither checked nor moved; check "
                "that the file store supports listing"
            )

    async def _delete(self) -> None:
        self.versions = await self._store.delete(self._id)
        # Without the right to list, S3 refuses to say that an object is missing.
        if not self.failures and await self._store.size_of(self._id) is not None:
            raise self._error(
                "confirms a deletion, but keeps the object; check the file store and any cache in front of it"
            )
