"""Records of erased users, which keep their deleted messages from returning out of a backup. Format 11.

An erasure cannot reach the messages that retention has deleted. So it first records the slot's newest message id under
a digest of the uid. Ids rise whatever the clocks do, so the record covers exactly the user's earlier messages.
"""

from hashlib import blake2b

import msgspec

from wukong.channel.commands import ERASURE_DIGEST_BYTES, RecordErasure
from wukong.channel.homes import home_in
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import UNDONE_ERASURES_FORMAT
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.row_keys import channel_of_part, channel_part, seq_part, text_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State, last_message_id


class ErasureRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The row of a user who was erased in one channel or in all."""

    count: int
    """Number of these erasures."""
    last_message_id: int


_decode_record = msgspec.msgpack.Decoder(ErasureRecord).decode


def erasure_digest(uid: str, part: bytes = b"") -> bytes:
    """The digest that names a user's erasure in a channel with its threads, or without `part` in all channels."""
    return blake2b(text_part(uid) + part, digest_size=ERASURE_DIGEST_BYTES).digest()


@rule(RecordErasure, bound=bounds.only_own_rows, subjects=NoSubjects.CANNOT_UNDO)
def record_erasure(state: State, command: RecordErasure) -> Reply:
    """Record that a user's messages up to now are erased."""
    key = row_keys.ERASURE + command.digest
    row = state.get(key)
    count = 0 if row is None else _decode_record(row).count
    state.put(key, encode(ErasureRecord(count + 1, last_message_id(state))))
    return DONE


def is_sender_erased(state: State, part: bytes, message: Message) -> bool:
    """Whether a message's sender was erased after sending it, and no operator has undone that for this message."""
    count = _count_erasures(state, part, message)
    return count > 0 and state.get(_exemption_key(part, message)) != seq_part(count)


def is_erasure_undone(state: State, part: bytes, message: Message) -> bool:
    """Whether an operator has restored a message after an erasure, and since its sender's last one."""
    row = state.get(_exemption_key(part, message))
    return row is not None and row == seq_part(_count_erasures(state, part, message))


def exempt_from_erasures(state: State, part: bytes, message: Message, *, was_erased: bool) -> None:
    """Note that an operator has restored a message despite its sender's erasures. A further one covers it again.

    was_erased: it was stored as erased. Erasures of single messages, and those before format 11, have no record."""
    count = _count_erasures(state, part, message)
    if count or (was_erased and state.settings.format >= UNDONE_ERASURES_FORMAT):
        state.put(_exemption_key(part, message), seq_part(count))


def _count_erasures(state: State, part: bytes, message: Message) -> int:
    """A number that rises with each erasure of the sender after this message; 0 before the first."""
    scopes = {b"", part, channel_part(home_in(state, channel_of_part(part)))}
    rows = (state.get(row_keys.ERASURE + erasure_digest(message.from_uid, scope)) for scope in scopes)
    records = (_decode_record(row) for row in rows if row is not None)
    return sum(record.count for record in records if message.message_id <= record.last_message_id)


def _exemption_key(part: bytes, message: Message) -> bytes:
    return row_keys.ERASURE_EXEMPTION + part + seq_part(message.message_seq)
