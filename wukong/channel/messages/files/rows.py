"""The row of a file, and what follows from it: its place in a queue, in its uploader's index, and in the totals."""

from enum import IntEnum
from hashlib import blake2b
from typing import ClassVar, Final, NamedTuple

import msgspec

from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.schema import row_keys
from wukong.channel.schema.row_encoder import OptionalTail, build_row_encoder
from wukong.channel.schema.row_keys import prefix_end, seq_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State

_DIGEST_BYTES: Final = 16
_INDEX_ROWS: Final = 5
"""A change moves two index rows, and rewrites the totals."""


class FileState(IntEnum):
    """Rows and commands contain these numbers."""

    RESERVED = 0
    """Its addresses were issued."""
    RECEIVING = 1
    """The store may have some of its bytes."""
    UNSENT = 2
    LIVE = 3
    RELEASED = 4
    """Its message no longer names it."""
    ERASED = 5
    DELETING = 6
    """The store may have lost its bytes, so nothing brings it back."""


COMPLETE_STATES: Final = (FileState.UNSENT, FileState.LIVE, FileState.RELEASED)
"""The store must have the bytes. An erased file has them too, unless its upload never ended."""
_ERASABLE_STATES: Final = (FileState.RESERVED, FileState.RECEIVING, FileState.UNSENT, FileState.RELEASED)
"""No message leads an erasure to these, so they are in the uploader's index."""


class FileRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A file. It has no name: that is the user's text, and stays in the message."""

    optional_tail: ClassVar[OptionalTail] = (("digest",),)

    state: FileState
    since_ms: int
    """When it entered its state. Until it is sent, when it was reserved."""
    part: bytes
    """Its channel: the chat that it was uploaded for, or once it is sent in a thread, that thread."""
    uploader: bytes
    """From `uploader_digest`."""
    seq: int
    """Of the only message that it can belong to; 0 until it is sent."""
    size_bytes: int
    media_type: str
    digest: bytes = b""
    """The SHA-256 of the uploaded bytes. Empty before the upload has ended, and for uploads before format 13."""


class Total(NamedTuple):
    files: int = 0
    size_bytes: int = 0


_encode_file: Final = build_row_encoder(FileRow)
_decode_file: Final = msgspec.msgpack.Decoder(FileRow).decode
_decode_totals: Final = msgspec.msgpack.Decoder(list[Total]).decode


def read_file(state: State, file_id: str) -> FileRow | None:
    row = state.get(row_keys.FILE + file_id.encode())
    return None if row is None else _decode_file(row)


def write_file(state: State, file_id: str, old: FileRow | None, new: FileRow | None) -> None:
    """Create, change or delete a file's row, with all that follows from it."""
    totals, raw_id = file_totals(state), file_id.encode()
    for row, step in ((old, -1), (new, 1)):
        if row is not None:
            total = totals[row.state]
            totals[row.state] = Total(total.files + step, total.size_bytes + step * row.size_bytes)
    for prefix in _index_prefixes(old):
        state.delete(prefix + raw_id)
    for prefix in _index_prefixes(new):
        state.put(prefix + raw_id, b"")
    if new is None:
        state.delete(row_keys.FILE + raw_id)
    else:
        state.put(row_keys.FILE + raw_id, _encode_file(new))
    state.put(row_keys.FILE_TOTALS, encode(totals))


def change_bound(count: int, channel_id_bytes: int) -> Bound:
    """The bound of `write_file` for several files."""
    return bounds.rows(count * _INDEX_ROWS) + bounds.rows(count, channel_id_bytes)


def _index_prefixes(row: FileRow | None) -> list[bytes]:
    if row is None or row.state is FileState.LIVE:
        return []
    by_uploader = [uploader_prefix(row.uploader, row.part) + seq_part(row.seq)] if row.state in _ERASABLE_STATES else []
    return [_queue_prefix(row.state) + seq_part(row.since_ms), *by_uploader]


def _queue_prefix(file_state: FileState) -> bytes:
    return row_keys.FILE_QUEUE + bytes((file_state,))


def uploader_digest(uid: str) -> bytes:
    """Stands for a uid, because a file stays when its uploader is forgotten."""
    return blake2b(uid.encode(), digest_size=_DIGEST_BYTES).digest()


def uploader_prefix(uploader: bytes, part: bytes = b"") -> bytes:
    """Key prefix of a user's files in the index: in a channel, or without `part` in all. A seq and an id follow."""
    return row_keys.FILE_UPLOADER + uploader + (part and blake2b(part, digest_size=_DIGEST_BYTES).digest())


# -- reading --


def file_totals(state: State) -> list[Total]:
    """The number and size of the slot's files, by their state."""
    row = state.get(row_keys.FILE_TOTALS)
    return [Total()] * len(FileState) if row is None else _decode_totals(row)


def oldest_files(state: State, file_state: FileState, *, from_ms: int = 0, limit: int) -> list[tuple[int, str]]:
    """The time and id of the files that have been in a state for the longest. Live files have no such queue."""
    prefix = _queue_prefix(file_state)
    keys = (key[len(prefix) :] for key, _ in state.scan(prefix + seq_part(from_ms), prefix_end(prefix), limit=limit))
    return [(int.from_bytes(key[:8], "big"), key[8:].decode()) for key in keys]


def files_after(state: State, after: str, *, limit: int) -> list[tuple[str, FileRow]]:
    """A page of the slot's files, in the order of their ids."""
    rows = state.scan(row_keys.FILE + after.encode() + b"\x00", prefix_end(row_keys.FILE), limit=limit)
    return [(key[len(row_keys.FILE) :].decode(), _decode_file(row)) for key, row in rows]
