"""Replacements for messages that `wukong import` cannot copy unchanged.

The import from v2 leaves no gaps in a log, so without a replacement that would end before such a message.
"""

from hashlib import blake2b
from typing import Final

import msgspec

from wukong.channel.schema.ids import ChannelId
from wukong.cli.imports.old_server import Header, MessageRow, OldServerError
from wukong.constants import EMPTY_PAYLOAD

# More consecutive missing messages than this are an error, not single losses.
MISSING_LIMIT: Final = 10_000

# Ids of this size have a timestamp of 2010, so new messages still get higher ids than all copied ones.
_ID_BYTES: Final = 6


def empty_message(channel: ChannelId, seq: int, timestamp: int = 0) -> MessageRow:
    """Return the placeholder for a message that cannot be imported, with a message_id unique over all channels.

    Apps identify messages by message_id.
    """
    text = f"{channel.type} {seq} {channel.id}".encode()
    message_id = int.from_bytes(blake2b(text, digest_size=_ID_BYTES).digest(), "big") + 1
    return MessageRow(message_id=message_id, message_seq=seq, timestamp=timestamp, payload=EMPTY_PAYLOAD)


def reduced_forms(channel: ChannelId, row: MessageRow) -> list[tuple[MessageRow, str]]:
    """Return simpler versions to try when the new server refuses a message, the most complete first, with a note."""
    without_metadata = msgspec.structs.replace(row, client_msg_no="", topic="", setting=0, expire=0, header=Header())
    without_payload = msgspec.structs.replace(without_metadata, payload=EMPTY_PAYLOAD)
    return [
        (without_metadata, "copied without its client_msg_no, topic, setting and expiry"),
        (without_payload, "replaced by an empty message of the same sender"),
        (empty_message(channel, row.message_seq), "replaced by an empty message"),
    ]


def fill_gaps(
    channel: ChannelId, rows: list[MessageRow], after_seq: int
) -> tuple[list[MessageRow], list[tuple[int, str]]]:
    """Replace missing and unreadable messages after `after_seq` by empty ones.

    Returns the messages, and a note for each replacement. Raises OldServerError if too many are missing.
    """
    messages: list[MessageRow] = []
    notes: list[tuple[int, str]] = []
    seq = after_seq
    for row in rows:
        missing = range(seq + 1, row.message_seq)
        if len(missing) > MISSING_LIMIT:
            raise OldServerError(
                f"the old server lacks all messages from {missing.start} to {row.message_seq - 1}; the import can "
                f"fill a gap of at most {MISSING_LIMIT:,} messages"
            )
        messages += [empty_message(channel, number, row.timestamp) for number in missing]
        notes += [(number, "missing on the old server; replaced by an empty message") for number in missing]
        seq = row.message_seq
        if row.fault:
            notes.append((seq, f"{row.fault}; replaced by an empty message"))
            row = empty_message(channel, seq)
        messages.append(row)
    return messages, notes
