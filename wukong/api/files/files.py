"""A process's configuration, store, limits and counters for files."""

import logging
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from aiohttp import web

from wukong.api.data.slots import Slots
from wukong.api.files.access import FileAccess
from wukong.api.files.holder import Holder
from wukong.api.files.ownership import Ownership
from wukong.api.files.permits import PERMITS, Busy, Permits
from wukong.api.files.store_health import StoreHealth
from wukong.channel.messages.files.ids import is_file_id, named_files, slot_of_file
from wukong.channel.messages.files.rows import FileRow, read_file
from wukong.config.keys import FilesConfig
from wukong.errors import RequestRefused
from wukong.files.store import FileStore, StoreError, StoreFull
from wukong.util.clock import SystemClock
from wukong.util.log_throttle import LogThrottle
from wukong.util.metrics import MetricSpec, counter, gauge, with_single_label

log = logging.getLogger(__name__)

PATH: Final = "/wukong-files"
"""Sites already use /files for their own."""
UPLOAD, DOWNLOAD = "upload", "download"
_UNCROWDED_COUNT: Final = 24
_LOG_INTERVAL_S: Final = 60.0


class Files:
    """The files of one process. store: None if they are off."""

    def __init__(self, slots: Slots, config: FilesConfig | None = None, store: FileStore | None = None) -> None:
        self.slots = slots
        self.config = config or FilesConfig()
        self.url = f"{self.config.url.rstrip('/')}{PATH}/"
        """The beginning of every address."""
        self.access = FileAccess(slots, is_required=self.config.access == "members")
        self._ownership = None if store is None else Ownership(slots, store)
        self._holder = None if self._ownership is None else Holder(slots, self._ownership)
        self._api_permits = Permits(self.config.transfers)
        self.health = StoreHealth(lambda: self.ownership, lambda: self.holder)
        self._transfers = Counter({UPLOAD: 0, DOWNLOAD: 0})
        self._may_log = LogThrottle(SystemClock(), _LOG_INTERVAL_S)
        self.uploads_by_user: Counter[bytes] = Counter()
        self.transferred_bytes = Counter({UPLOAD: 0, DOWNLOAD: 0})
        self.failures = Counter({"store": 0, "missing": 0, "busy": 0, "broken": 0})

    @property
    def is_on(self) -> bool:
        return self._ownership is not None

    def turn_off(self) -> None:
        """For a node that starts without the port of the files."""
        self._ownership = None

    def require_on(self) -> None:
        """Raise RequestRefused if files are off."""
        if not self.is_on:
            text = "file uploads are not enabled on this server; its operator must set wukong.files.url"
            raise RequestRefused(text, status=403, error_code="files_off")

    @property
    def ownership(self) -> Ownership:
        """Raises RequestRefused if files are off."""
        self.require_on()
        assert self._ownership is not None
        return self._ownership

    @property
    def holder(self) -> Holder:
        """Raises RequestRefused if files are off."""
        self.require_on()
        assert self._holder is not None
        return self._holder

    @property
    def store(self) -> FileStore:
        return self.ownership.store

    def local_row(self, file_id: str) -> FileRow | None:
        """A file's row as applied on this node."""
        slot = slot_of_file(file_id)
        return read_file(self.slots.local_slot_state(slot), file_id) if slot < self.slots.slot_count else None

    async def catch_up(self, file_id: str, *other_slots: int) -> None:
        """Wait for every change of a file that any node has confirmed. Raises Unavailable."""
        slots = {slot_of_file(file_id), *other_slots}
        await self.slots.catch_up_slot(*(slot for slot in slots if slot < self.slots.slot_count))

    async def read_row(self, file_id: str) -> FileRow | None:
        """A file's row, with every change that any node has confirmed. Raises Unavailable."""
        await self.catch_up(file_id)
        return self.local_row(file_id)

    @asynccontextmanager
    async def transfer(self, direction: str) -> AsyncIterator[None]:
        """Count an upload or a download. Turns the store's errors into responses that any user may see."""
        self._transfers[direction] += 1
        try:
            yield
        except Busy:
            self.failures["busy"] += 1
            raise
        except StoreError as error:
            raise self.record_store_failure(error) from None
        finally:
            self._transfers[direction] -= 1

    def permits_for(self, request: web.Request) -> Permits:
        return request.app.get(PERMITS, self._api_permits)

    def is_crowded(self, direction: str) -> bool:
        """Whether there are too many transfers for each to keep a whole chunk while it waits for its client."""
        return self._transfers[direction] > _UNCROWDED_COUNT

    def record_store_failure(self, error: StoreError) -> RequestRefused:
        """Count and log a failure of the store. Returns the answer for users, which doesn't name the store."""
        self.failures["store"] += 1
        if self._may_log():
            log.warning("the file store has failed (logged once a minute): %s", error)
        if isinstance(error, StoreFull):
            return RequestRefused(
                "the server's file store is full; its operator must free up space", status=507, error_code="store_full"
            )
        return RequestRefused(
            "the server's file store is temporarily unavailable; try again", status=503, error_code="unavailable"
        )

    def metrics(self) -> list[MetricSpec]:
        return [
            gauge(
                "wukong_file_transfers",
                "Uploads and downloads in progress, including those that are queued or waiting for the client.",
                lambda: with_single_label(self._transfers),
                "direction",
            ),
            counter(
                "wukong_file_transferred_bytes",
                "Bytes uploaded and downloaded.",
                lambda: with_single_label(self.transferred_bytes),
                "direction",
            ),
            counter(
                "wukong_file_failures",
                "Failures by cause: store (file store error), missing (file not in the file store), busy (too many "
                "transfers) or broken (upload interrupted or too slow).",
                lambda: with_single_label(self.failures),
                "why",
            ),
        ]


def no_such_file() -> RequestRefused:
    return RequestRefused(
        "the file does not exist, or its message was deleted", status=404, error_code="file_not_found"
    )


def parse_file_id(text: str) -> str:
    """The id of the file that a request names by its id or its address. Raises RequestRefused."""
    if is_file_id(text):
        return text
    if not (found := named_files(text.partition(f"{PATH}/")[2].encode())):
        raise RequestRefused(f"file must be a file's URL, which contains {PATH}/wkfile, or the file id from that URL")
    return found[0]
