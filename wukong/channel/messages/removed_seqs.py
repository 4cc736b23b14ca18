"""The list of a channel's newest erased and recalled messages, which the unread counts of calls leave out. Format 10.

It is one short row, so that a count reads no messages. The head has its last seq, so that only users who have not read
that far need the row. Each change of the list is a change of the channel's feed too, which the tags of entries cover.
"""

import msgspec

from wukong.channel.members.read_positions import count_unread, read_seq_for_unread
from wukong.channel.messages.messages import ERASED
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import REMOVED_SEQS_FORMAT
from wukong.channel.schema.rows import UserRow, encode
from wukong.channel.state import State
from wukong.limits import MAX_REMOVED_SEQS

_decode_seqs = msgspec.msgpack.Decoder(list[int]).decode


def removed_seqs(state: State, part: bytes) -> list[int]:
    """The list of a channel, ascending. It may have messages that retention has deleted since."""
    row = state.get(_key(part))
    return [] if row is None else _decode_seqs(row)


def update_removed_seqs(state: State, part: bytes, message: Message) -> None:
    """Add a message that was just erased or recalled to the list, or take one out whose content was restored."""
    head, seq, is_removed = state.head(part), message.message_seq, bool(message.flags & ERASED)
    if head is None or state.settings.format < REMOVED_SEQS_FORMAT or (not is_removed and seq > head.removed_seq):
        return
    seqs = removed_seqs(state, part)
    if is_removed == (seq in seqs):
        return
    if seqs := sorted({*seqs} ^ {seq})[-MAX_REMOVED_SEQS:]:
        state.put(_key(part), encode(seqs))
    else:
        state.delete(_key(part))
    head.removed_seq = max(seqs, default=0)
    state.put_head(part, head)


def count_removed(state: State, part: bytes, row: UserRow, read_seq: int, last_seq: int) -> int:
    """The number of erased and recalled messages among a user's newest MAX_REMOVED_SEQS unread ones."""
    after = max(read_seq, read_seq_for_unread(row, last_seq, MAX_REMOVED_SEQS))
    seqs = [seq for seq in removed_seqs(state, part) if after < seq <= last_seq]
    return sum(count_unread(row, seq - 1, seq) for seq in seqs) if row.absences else len(seqs)


def _key(part: bytes) -> bytes:
    return row_keys.CHANGES + part + row_keys.REMOVED_SEQS
