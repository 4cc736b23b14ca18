"""The read counts of a user's own messages in a small chat, for the call `changes`."""

from typing import Final

from wukong.api.user_calls.context import Call
from wukong.channel.messages.views.access import Access, Action
from wukong.channel.messages.views.receipts import ReadCounter, as_one_reader, only_people
from wukong.channel.queries import user_page
from wukong.channel.schema.ids import implicit_members
from wukong.channel.schema.rows import UserRow

SMALL_CHAT_COUNT: Final = 100
"""Members up to which clients follow read counts. In larger chats, each reader would cause a call of every member."""
_ROWS_LIMIT_COUNT: Final = 1_000


def read_count_steps(call: Call, access: Access) -> list[tuple[int, int, int]] | None:
    """Steps (seq, read, unread) for the caller's messages from that seq on. None in threads and large chats."""
    if access.parent is not None or (access.head is not None and access.head.members > SMALL_CHAT_COUNT):
        return None
    rows = user_page(access.state, access.part, limit=_ROWS_LIMIT_COUNT + 1)
    range_count = sum(len(row.marks.read) for _, row in rows if row.marks is not None)
    if max(len(rows), range_count) > _ROWS_LIMIT_COUNT:
        return None
    implicit, counter = implicit_members(access.channel), ReadCounter()
    # A count changes only where a user has joined, or a range that they have read begins or ends.
    borders: set[int] = set()
    for uid, row in (dict.fromkeys(implicit, UserRow()) | dict(only_people(access.state, rows, implicit))).items():
        counter.add(uid, row, is_implicit=uid in implicit)
        borders.update(interval.from_seq for interval in row.intervals[-1:])
        borders.update(seq for ends in (row.marks.read if row.marks is not None else ()) for seq in ends)
    steps: list[tuple[int, int, int]] = []
    # Earlier steps would tell the next holder of a uid what was read in the former holder's chat.
    start, may_count = access.oldest_seq - 1, access.may(Action.COUNT_MEMBERS)
    for border in sorted({start} | {border for border in borders if border > start}):
        counts = counter.count(border + 1, call.uid)
        counts = counts if may_count else as_one_reader(*counts)
        if not steps or steps[-1][1:] != counts:
            steps.append((border + 1, *counts))
    return steps
