"""The gaps of an imported history: seqs that the other server used for something other than a message. Format 11.

Such a seq has no row, so no reader can show it. The list of gaps serves those who calculate with seqs: unread counts
and pages. A log never ends with a gap. The head has the end of the last one, so most readers need not read the list.
"""

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.rows import Head, UserRow, encode
from wukong.channel.state import State
from wukong.limits import MAX_GAPS

Gap = tuple[int, int]
"""(seq before, last seq), like a member's absence."""

_decode_gaps = msgspec.msgpack.Decoder(list[Gap]).decode


def read_gaps(state: State, part: bytes, head: Head | None) -> list[Gap]:
    """The newest MAX_GAPS gaps of a channel, ascending. They outlast retention, because a restore can undo that."""
    row = state.get(gaps_key(part)) if head is not None and head.gap_seq else None
    return [] if row is None else _decode_gaps(row)


def add_gaps(state: State, part: bytes, head: Head, gaps: list[Gap]) -> None:
    """Append gaps to a channel's list. The caller writes the head."""
    if gaps:
        state.put(gaps_key(part), encode([*read_gaps(state, part, head), *gaps][-MAX_GAPS:]))
        head.gap_seq = gaps[-1][1]


def with_gaps_as_absences(row: UserRow, gaps: list[Gap], last_seq: int) -> UserRow:
    """A copy of a user's row for counting unread messages up to last_seq, which leaves out the gaps too."""
    absences: list[Gap] = []
    for before, last in sorted([*row.absences, *(gap for gap in gaps if gap[1] <= last_seq)]):
        # An absence begins and ends at a message, so it contains a gap wholly or not at all.
        if not absences or last > absences[-1][1]:
            absences.append((before, last))
    return msgspec.structs.replace(row, absences=absences)


def rank_of(gaps: list[Gap], seq: int) -> int:
    """The seq that the last message up to `seq` would have in a log without these gaps."""
    return seq - sum(min(last, seq) - before for before, last in gaps if before < seq)


def seq_at(gaps: list[Gap], rank: int) -> int:
    """The seq of the message with a rank: the inverse of `rank_of`."""
    seq = rank
    for before, last in gaps:
        if before < seq:
            seq += last - before
    return seq


def gaps_key(part: bytes) -> bytes:
    return row_keys.CHANGES + part + row_keys.GAPS
