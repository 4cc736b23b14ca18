"""Checkpoints of a running node's store: folders of hard links, which can be read without the event loop.

See docs/design/backups.md.
"""

import asyncio
import secrets
import shutil
import socket
import subprocess
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from wukong.backup.framing import END_FRAME, Pair, content_bytes
from wukong.limits import MIB
from wukong.node.disk_monitor import DiskMonitor
from wukong.store.rocks import REPAIR_ADVICE, RocksStore
from wukong.util import paths
from wukong.util.installation import is_package_replaced
from wukong.util.process import available_memory_bytes, start_module

CHILD_FROM_BYTES: Final = 8 * MIB
"""A smaller store is read in less time than a child process needs to start."""
_CHILD_FROM_MEMORY_BYTES: Final = 384 * MIB
# With more, a checkpoint would block the event loop for over 100 ms.
_FILES_LIMIT_COUNT: Final = 2_500
_MANIFEST_LIMIT_BYTES: Final = 8 * MIB
_ROW_PROCESS: Final = "wukong.backup.row_process"


class _Pipe(NamedTuple):
    """The node's end of its connection to the child process."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class Checkpoint:
    """A checkpoint, and the child process that reads its rows. `close` deletes it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        # One thread does all blocking work in order, so nothing can write to the folder after its deletion.
        self._thread = ThreadPoolExecutor(1, "checkpoint")
        self._child: subprocess.Popen[bytes] | None = None
        self._pipe: _Pipe | None = None
        self._next_start: bytes | None = None
        """The key with which the child's unread frames begin, if that is the start of a slot."""
        self._is_closed = False

    async def run[T](self, work: Callable[[], T]) -> T:
        """Do blocking work on the folder. Raises OSError if the checkpoint is closed."""
        if self._is_closed:
            raise OSError("the checkpoint was deleted")
        return await asyncio.wrap_future(self._thread.submit(work))

    async def read_rows(
        self, prefixes: Sequence[bytes], start: bytes, frame_bytes: int, expected: Sequence[Pair]
    ) -> AsyncGenerator[bytes]:
        """Yield the frames of a slot's rows from a key on. prefixes: of this slot and the following ones.

        expected: rows that the checkpoint must have.
        Raises OSError if the child fails, or if a later call or `close` ends it."""
        pipe = self._pipe if start == self._next_start else None
        self._next_start = None
        if pipe is None:
            pipe = await self._start_child(frame_bytes)
            slots = list(zip(prefixes, [start, *prefixes[1:]], strict=True))
            pipe.writer.write(msgspec.msgpack.encode((slots, expected)))
            pipe.writer.write_eof()
        try:
            while (head := await pipe.reader.readexactly(len(END_FRAME))) != END_FRAME:
                yield head + await pipe.reader.readexactly(content_bytes(head))
        except asyncio.IncompleteReadError:
            raise OSError("the process that reads the rows has ended") from None
        if pipe is self._pipe and len(prefixes) > 1:
            self._next_start = prefixes[1]

    async def _start_child(self, frame_bytes: int) -> _Pipe:
        def replace_child() -> socket.socket:
            self._end_child()
            own_end, child_end = socket.socketpair()
            self._child = start_module(_ROW_PROCESS, [child_end], str(self.path), str(frame_bytes))
            return own_end

        if await is_package_replaced():
            raise OSError("another version of Wukong is installed now")
        pipe = _Pipe(*await asyncio.open_unix_connection(sock=await self.run(replace_child)))
        self._close_pipe()
        self._pipe = pipe
        if self._is_closed:
            self._close_pipe()
            raise OSError("the checkpoint was deleted")
        return pipe

    def _close_pipe(self) -> None:
        if self._pipe is not None:
            self._pipe.writer.transport.abort()
        self._pipe = self._next_start = None

    def _end_child(self) -> None:
        if self._child is not None:
            self._child.kill()
            self._child.wait()

    def close(self) -> None:
        """End the child process and delete the folder, both in the background."""
        if not self._is_closed:
            self._is_closed = True
            self._close_pipe()
            self._thread.submit(self._end_child)
            self._thread.submit(shutil.rmtree, self.path, ignore_errors=True)
            self._thread.shutdown(wait=False)


class Checkpoints:
    """Creates checkpoints of a node's store."""

    def __init__(self, store: RocksStore, disk: DiskMonitor) -> None:
        self._store, self._disk = store, disk

    def suits_backup(self) -> bool:
        """Whether a backup disturbs the node less with a checkpoint than without. Blocks. Raises OSError."""
        stats, folder = self._store.stats(), Path(self._store.path)
        return (
            stats["sst_bytes"] + stats["memtable_bytes"] >= CHILD_FROM_BYTES
            and not 0 < available_memory_bytes() < _CHILD_FROM_MEMORY_BYTES
            and len(paths.list_dir(folder, "*.sst")) <= _FILES_LIMIT_COUNT
            and self._store.manifest_bytes() <= _MANIFEST_LIMIT_BYTES
        )

    async def prepare(self) -> None:
        """Call this right before `create`. Raises OSError or DataError with the reason if there can't be one."""
        stats = self._store.stats()
        if self._store.is_damaged:
            raise OSError(f"{self._store.path} has unreadable data. {REPAIR_ADVICE}")
        # A checkpoint flushes the memtables, which needs space, and waits if compactions are behind.
        if self._disk.is_full:
            raise OSError("its disk is full")
        if stats["level0_files"] >= stats["level0_slowdown_files"] / 2:
            raise OSError("its database is busy with recent writes")
        await asyncio.to_thread(self._store.prepare_checkpoint)

    def create(self) -> Checkpoint:
        """Create a checkpoint of this moment. Blocks the event loop. Raises OSError or DataError."""
        path = self._store.scratch / secrets.token_hex(8)
        self._store.create_checkpoint(path)
        return Checkpoint(path)
