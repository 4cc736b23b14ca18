"""The child process that turns the rows of a checkpoint into frames, so that the node only has to pass them on.

A thread wouldn't do, because RocksDB's cursors hold the GIL, even while they wait for the disk. The node sends the
prefix and first key of each slot to read, and some rows that the checkpoint must have. The process answers with each
slot's frames and END_FRAME, and exits.
"""

import gc
import os
import socket
import sys
from contextlib import suppress
from typing import Final

import msgspec

from wukong.backup.framing import END_FRAME, Pair, encode_rows, frame_of
from wukong.errors import DataError
from wukong.limits import MIB
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore
from wukong.util.process import end_only_with_parent

_NICE: Final = 5
_CACHE_BYTES: Final = 4 * MIB
_OPEN_FILES_COUNT: Final = 32


def _send_rows(node: socket.socket, checkpoint: str, frame_bytes: int) -> None:
    slots, expected = msgspec.msgpack.decode(node.makefile("rb").read(), type=tuple[list[Pair], list[Pair]])
    store = RocksStore(
        checkpoint, links_path=checkpoint, block_cache_bytes=_CACHE_BYTES, open_files_limit=_OPEN_FILES_COUNT
    )
    # A damaged MANIFEST can hide the newest tables without an error.
    if any(store.get(key) != value for key, value in expected):
        sys.exit("a checkpoint lacks the newest rows of the database, whose MANIFEST may be damaged")
    for prefix, start in slots:
        for data in encode_rows(store.read_once(start, prefix_end(prefix)), len(prefix), frame_bytes):
            node.sendall(frame_of(data))
        node.sendall(END_FRAME)


if __name__ == "__main__":
    end_only_with_parent()
    os.nice(_NICE)
    gc.disable()
    # After an error, the node reads the remaining rows itself, and reports any damage.
    with suppress(OSError, DataError), socket.socket(fileno=int(sys.argv[1])) as pipe:
        _send_rows(pipe, sys.argv[2], int(sys.argv[3]))
