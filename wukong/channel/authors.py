"""Finds the channels of a slot that have a user's content, for erasures.

Memberships don't matter, so this also covers channels that the user has left or never joined. Every stored message has
its sender's LAST_SENT_SEQ row, in every log format: retention deletes that row only with the sender's last message, and
imports and restores write it. Report copies and sent files belong to messages.
"""

from typing import Final

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import decode_message
from wukong.channel.schema.lanes import MessageStream
from wukong.channel.schema.row_keys import prefix_end, read_channel_part
from wukong.channel.state import State

CONTENT_KINDS: Final = (row_keys.LAST_SENT_SEQ, row_keys.CMD_MESSAGE, row_keys.LANE)
"""Key prefixes of the rows that name the authors of messages, command messages and streams."""
REACTION_KIND: Final = row_keys.CHANGES

_SEQ_BYTES: Final = 8
_LENGTH_BYTES: Final = 2
_decode_stream = msgspec.msgpack.Decoder(MessageStream).decode


def channels_with_content(
    state: State, kind: bytes, uid: str, *, start: bytes, limit: int, limit_bytes: int
) -> tuple[set[bytes], bytes]:
    """Page of the key parts of channels in which a row of one kind may name a user as its author (see queries.py).

    start: a channel's key part. limit, limit_bytes: rows read. Pages end between channels, so a channel that fills a
    whole page is returned without a look at its other rows."""
    rows = state.scan(kind + start, prefix_end(kind), limit=limit, limit_bytes=limit_bytes)
    raw = uid.encode()
    # Searching for the uid's bytes rejects almost all rows without decoding them.
    if kind in (row_keys.CMD_MESSAGE, row_keys.LANE):
        likely = [(key, row) for key, row in rows if raw in row]
    else:
        likely = [(key, row) for key, row in rows if key.endswith(raw)]
    parts = {_part(key) for key, row in likely if _is_author(uid, key, row)}
    next_start = b""
    if len(rows) == limit or sum(len(row) for _, row in rows) >= limit_bytes:
        next_start = _part(rows[-1][0])
        if next_start == _part(rows[0][0]):
            parts.add(next_start)
            next_start = prefix_end(next_start)
    # The cursors of earlier versions point among the rows of the last finished channel.
    return {part for part in parts if part >= start}, next_start


def _part(key: bytes) -> bytes:
    return key[1 : read_channel_part(key, 1)[1]]


def _is_author(uid: str, key: bytes, row: bytes) -> bool:
    rest = key[read_channel_part(key, 1)[1] :]
    match key[:1]:
        case row_keys.LAST_SENT_SEQ:
            return rest == uid.encode()
        case row_keys.CMD_MESSAGE:
            return decode_message(row).from_uid == uid
        case row_keys.LANE:
            # The keys of a stream's lanes continue after its client_msg_no.
            is_stream = len(rest) == _LENGTH_BYTES + int.from_bytes(rest[:_LENGTH_BYTES], "big")
            return is_stream and _decode_stream(row).from_uid == uid
        case _:
            return rest.startswith(row_keys.REACTION) and rest[1 + _SEQ_BYTES :] == uid.encode()
