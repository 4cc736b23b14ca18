"""Read receipts: which messages users have read while they were members (docs/reactions.md).

The read position cannot tell, because joining, leaving and deleting a conversation move it too. So a user's row also
has the ranges of seqs that the user has marked as read.
"""

from array import array
from bisect import bisect_left
from collections.abc import Collection, Sequence
from itertools import chain

from wukong.channel.schema.rows import Marks, UserRow
from wukong.channel.state import State
from wukong.limits import MAX_READ_RANGES


def record_read(row: UserRow, upto: int) -> bool:
    """Add the unread messages up to a seq to a user's read ranges. Call it before the read position moves there.

    Returns whether there were any."""
    recorded = row.marks.read[-1][1] if row.marks is not None and row.marks.read else 0
    after, ranges = max(row.read_seq, row.deleted_seq, recorded), []
    for start, end in (*row.absences, (upto, upto)):
        if min(start, upto) > after:
            ranges.append((after, min(start, upto)))
        after = max(after, end)
    if not ranges:
        return False
    marks = row.marks = row.marks or Marks()
    if marks.read and marks.read[-1][1] == ranges[0][0]:
        ranges[0] = marks.read.pop()[0], ranges[0][1]
    marks.read = (marks.read + ranges)[-MAX_READ_RANGES:]
    return True


def has_read(row: UserRow, seq: int) -> bool:
    """Whether the user was a member when the message with this seq was stored, and has read it since."""
    return row.marks is not None and any(after < seq <= upto for after, upto in row.marks.read)


def only_people(state: State, users: list[tuple[str, UserRow]], implicit: Collection[str]) -> list[tuple[str, UserRow]]:
    """The users whom the read counts of the calls include: no bots and no system accounts.

    implicit: the members by the channel's id. They always count, so that a chat with a bot can show as read."""
    bots, system_uids, built_in = state.bots, state.system_uids, state.settings.system_uid
    return [
        (uid, row)
        for uid, row in users
        if uid in implicit or not (uid in bots or uid in system_uids or uid == built_in)
    ]


class ReadCounter:
    """Counts the readers of a channel's messages: `add` the rows of all its users, then call `count` per message."""

    def __init__(self) -> None:
        # Per user: both ends of each read range, and the seq after which they joined. Keeping thousands of rows instead
        # would slow down the garbage collector.
        self._users: dict[str, tuple[Sequence[int], int | None]] = {}
        self._read, self._unread = _Ranges(), _Ranges()

    def add(self, uid: str, row: UserRow, *, is_implicit: bool) -> None:
        """Include a present or former member. is_implicit: they are a member because of the channel's id."""
        joined = 0 if is_implicit else row.intervals[-1].from_seq if row.is_member else None
        ranges = () if row.marks is None else row.marks.read
        self._users[uid] = array("q", chain.from_iterable(ranges)), joined
        unread_after = joined
        for after, upto in ranges:
            self._read.add(after, upto)
            if unread_after is not None and upto > unread_after:
                self._unread.add(unread_after, max(after, unread_after))
                unread_after = upto
        if unread_after is not None:
            self._unread.add(unread_after, None)

    def count(self, seq: int, author: str) -> tuple[int, int]:
        """How many users have read a message, and how many present members who got it have not. Without its author."""
        read, unread = self._read.count(seq), self._unread.count(seq)
        ends, joined = self._users.get(author, ((), None))
        if bisect_left(ends, seq) % 2:
            return read - 1, unread
        return read, unread - (joined is not None and joined < seq)


def as_one_reader(read: int, unread: int) -> tuple[int, int]:
    """Read counts as in a chat of two, for a user who may not count the members: the sum would be their number."""
    return min(read, 1), int(unread > 0 and not read)


class _Ranges:
    """Ranges of seqs, each given by the seq before it and its last one, and how many of them contain a seq."""

    def __init__(self) -> None:
        self._afters: list[int] = []
        self._uptos: list[int] = []
        self._is_sorted = False

    def add(self, after: int, upto: int | None) -> None:
        """Add a range; with upto None, one that has no end. Not allowed after `count`."""
        self._afters.append(after)
        if upto is not None:
            self._uptos.append(upto)

    def count(self, seq: int) -> int:
        if not self._is_sorted:
            self._afters.sort()
            self._uptos.sort()
            self._is_sorted = True
        return bisect_left(self._afters, seq) - bisect_left(self._uptos, seq)
