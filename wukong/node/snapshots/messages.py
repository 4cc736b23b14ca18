"""Messages between two nodes during a snapshot transfer of a slot: maps with an `op` (docs/design/snapshots.md).

Each message names the transfer by the id of the sender's view, and by the term in which the sender has offered it.
"""

import struct
import zlib
from collections.abc import Sequence
from itertools import chain
from typing import Annotated, cast

import msgspec

from wukong.raft.log import Entry, Member, Snapshot

Rows = Sequence[tuple[bytes, bytes]]

ARCHIVE_ONLY = 0
"""The id of an offer without a snapshot, from which a follower can only pull log entries."""

_Number = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
# A disk id is any 64-bit number.
_Member = tuple[_Number, Annotated[int, msgspec.Meta(ge=0)], bool]


class _Message(msgspec.Struct, frozen=True, tag_field="op", tag=str.lower):
    id: _Number
    term: _Number


class Offer(_Message, frozen=True):
    """Message from leader to follower: a snapshot of the slot at a log index is ready to be pulled."""

    index: _Number
    entry_term: _Number
    members: Annotated[tuple[_Member, ...], msgspec.Meta(min_length=1)]
    log_base: _Number = 0
    """The leader can instead send all log entries after this index. 0 if it cannot."""
    size_bytes: _Number = 0
    """The rows take at least this much of the leader's disk. 0 if it is unknown."""

    @property
    def snapshot(self) -> Snapshot:
        return Snapshot(self.index, self.entry_term, tuple(Member(*member) for member in self.members))


class Pull(_Message, frozen=True):
    """Message from follower to leader: requests the snapshot's rows after the key `after` (empty: the first)."""

    after: bytes


class Chunk(_Message, frozen=True):
    """Message from leader to follower: the snapshot's next rows after the key `after`, in answer to a `Pull`.

    Keys lack the slot's prefix. `last` marks the end."""

    after: bytes
    rows: list[tuple[bytes, bytes]]
    last: bool
    crc: int


class Gone(_Message, frozen=True):
    """Message from leader to follower: the snapshot that the follower pulls from does not exist any more."""


class Done(_Message, frozen=True):
    """Message from follower to leader that ends a transfer: the snapshot is installed, aborted or not needed."""


class PullEntries(_Message, frozen=True):
    """Message from follower to leader: requests the archived log entries after an index, in place of rows."""

    after: _Number


class Entries(_Message, frozen=True):
    """Message from leader to follower: the entry that a `PullEntries` names and the next ones, or none at the end."""

    entries: list[Entry]


Message = Offer | Pull | Chunk | Gone | Done | PullEntries | Entries


def checksum(rows: Rows) -> int:
    """CRC-32 of the rows in a snapshot chunk, by which the follower detects damage.

    Covers all lengths, followed by all keys and values."""
    parts = list(chain.from_iterable(rows))
    lengths = struct.pack(f"<{len(parts)}I", *map(len, parts))
    return zlib.crc32(b"".join(parts), zlib.crc32(lengths))


def encode(message: Message) -> dict[str, object]:
    """Convert a snapshot transfer message to the plain dict that is sent to the other node."""
    return cast("dict[str, object]", msgspec.to_builtins(message, builtin_types=(bytes,)))


def decode(body: object) -> Message | None:
    """Convert a dict received from another node to a snapshot transfer message; None if it is malformed."""
    try:
        message: Message = msgspec.convert(body, Message, builtin_types=(bytes,))
    except msgspec.ValidationError:
        return None
    return message
