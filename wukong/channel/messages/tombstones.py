"""Tombstones of erased and deleted messages, which stop resends and late stream events. Format 8.

A client_msg_no can be any text, so a tombstone's key has only hashes. It expires when repeats are no longer expected.
"""

from hashlib import blake2b
from struct import Struct
from typing import NamedTuple

from wukong.channel.expiring_rows import put_expiring
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.row_keys import prefix_end
from wukong.channel.state import State

_HASH_BYTES = 12
_ROW = Struct(">4Q")


class Tombstone(NamedTuple):
    """The expiry of a tombstone, and the reply that its message got."""

    until_ms: int
    message_id: int
    seq: int
    timestamp: int


def put_tombstone(state: State, part: bytes, is_cmd: bool, message: Message, digest: bytes, *, since_ms: int) -> int:
    """Remember a message for the idempotency retention after since_ms. Returns the number of written rows.

    digest: of the payload as its sender wrote it."""
    until_ms = since_ms + state.settings.idempotency_retention_ms + 1
    if until_ms <= state.now_ms:
        return 0
    key = _key(part, is_cmd, message.client_msg_no, message.from_uid, digest)
    put_expiring(state, key, _ROW.pack(until_ms, message.message_id, message.message_seq, message.timestamp))
    head = state.head(part)
    if head is not None and head.tombstones_until_ms < until_ms:
        head.tombstones_until_ms = until_ms
        state.put_head(part, head)
    return 2


def find_tombstone(
    state: State, part: bytes, is_cmd: bool, client_msg_no: str, uid: str, digest: bytes, now_ms: int
) -> Tombstone | None:
    """The tombstone of the message with this client_msg_no, sender and payload, unless it has expired."""
    row = state.get(_key(part, is_cmd, client_msg_no, uid, digest))
    found = None if row is None else Tombstone(*_ROW.unpack(row))
    return found if found is not None and now_ms < found.until_ms else None


def tombstones_of(state: State, part: bytes, client_msg_no: str) -> list[Tombstone]:
    """The tombstones of all senders' messages with this client_msg_no that have not expired."""
    prefix = _prefix(part, False, client_msg_no)
    found = (Tombstone(*_ROW.unpack(row)) for _, row in state.scan(prefix, prefix_end(prefix)))
    return [each for each in found if state.now_ms < each.until_ms]


def _prefix(part: bytes, is_cmd: bool, client_msg_no: str) -> bytes:
    return row_keys.TOMBSTONE + _hash(bytes((is_cmd,)) + part + client_msg_no.encode())


def _key(part: bytes, is_cmd: bool, client_msg_no: str, uid: str, digest: bytes) -> bytes:
    # With the client_msg_no in the hash, a short payload cannot be guessed alone.
    return _prefix(part, is_cmd, client_msg_no) + _hash(row_keys.text_part(client_msg_no) + digest + uid.encode())


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=_HASH_BYTES).digest()
