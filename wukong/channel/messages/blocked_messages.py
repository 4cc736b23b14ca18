"""Counts the messages of blocked users, which clients hide and the unread counts of calls leave out. Not for apply."""

from functools import cache

from wukong.channel.members.read_positions import count_unread
from wukong.channel.messages.mentions import IsBlocked
from wukong.channel.messages.messages import ERASED, last_sent_seq, messages_up_to_size
from wukong.channel.schema.rows import UserRow
from wukong.channel.state import State
from wukong.limits import MAX_BLOCKED_UNREAD_BYTES, MAX_BLOCKED_UNREAD_MESSAGES, MAX_BLOCKS_PER_USER


def count_blocked(
    state: State, part: bytes, row: UserRow, unread: range, uids: tuple[str, ...], is_blocked: IsBlocked
) -> int:
    """The number of blocked users' messages among the newest unread ones, without erased and recalled messages.

    uids: the blocked users. Only a backend can add more than MAX_BLOCKS_PER_USER, which are then missing."""
    last = unread.stop - 1
    if len(uids) < min(len(unread), MAX_BLOCKS_PER_USER):
        # In most chats no blocked user has written, which shows without reading any message.
        last = min(last, max((last_sent_seq(state, part, uid) for uid in uids), default=0))
    messages = messages_up_to_size(
        state,
        part,
        is_cmd=False,
        first=unread.start,
        last=last,
        limit=MAX_BLOCKED_UNREAD_MESSAGES,
        limit_bytes=MAX_BLOCKED_UNREAD_BYTES,
        newest=True,
    )
    is_hidden = cache(is_blocked)
    seqs = [each.message_seq for each in messages if not each.flags & ERASED and is_hidden(each.from_uid)]
    return sum(count_unread(row, seq - 1, seq) for seq in seqs) if row.absences else len(seqs)
