"""Converts a user's rows in a chat to the seqs of one of its threads, so that ChatView needs no rules for threads.

A thread has no rows for users. Memberships and deletions are stored as message ids, which rise across all threads.
"""

from bisect import bisect_right
from functools import partial
from itertools import pairwise

from msgspec.structs import replace

from wukong.channel.members.periods import second_of_id
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.rows import Head, Interval, UserRow
from wukong.channel.state import State


def head_in_thread(head: Head, parent: Head) -> Head:
    """A thread's head with the flags and rules of its parent. Only for views, never to be stored."""
    return replace(
        head,
        disband=parent.disband,
        members=parent.members,
        rules=parent.rules,
        history_rule_version=parent.history_rule_version,
    )


def row_in_thread(state: State, part: bytes, head: Head, root_id: int, row: UserRow, *, is_member: bool) -> UserRow:
    """The row that a present or former member would have in a thread, without a read position."""
    seq_at = partial(_seq_at, state, part, head, root_id)
    periods = tuple(
        replace(
            each, from_seq=seq_at(each.from_id), until_seq=seq_at(each.until_id), last_ts=second_of_id(each.reply_id)
        )
        for each in row.periods
    )
    spans = [(each.from_seq, each.until_seq) for each in periods]
    new = UserRow(deleted_seq=seq_at(row.deleted_id), is_moderator=row.is_moderator, periods=periods)
    if is_member:
        joined_seq, new.joined_id = seq_at(row.joined_id), row.joined_id
        new.intervals = [Interval(row.intervals[-1].from_index if row.intervals else 0, joined_seq, 0)]
        spans.append((joined_seq, head.last_seq))
    else:
        new.until_seq = spans[-1][1] if spans else 0
    new.absences = [(left, joined) for (_, left), (joined, _) in pairwise([(0, 0), *spans]) if left < joined]
    return new


def _seq_at(state: State, part: bytes, head: Head, root_id: int, message_id: int) -> int:
    """The seq of a thread's last reply with at most this id."""
    if message_id <= root_id:
        return 0
    if message_id >= head.reply_id:
        return head.last_seq

    def id_from(seq: int) -> int:
        found = messages_between(state, part, is_cmd=False, first=seq, last=head.last_seq, limit=1, head=head)
        return found[0].message_id if found else head.reply_id

    seqs = range(max(head.first_seq, head.foreign_seq + 1), head.last_seq + 1)
    return seqs.start - 1 + bisect_right(seqs, message_id, key=id_from)
