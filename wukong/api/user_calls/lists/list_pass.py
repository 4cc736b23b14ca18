"""One pass over a user's chats: which of them differ from a client's tags, their order, and their unread messages."""

from collections.abc import Iterable
from operator import attrgetter
from typing import Final, Literal, NamedTuple

import msgspec

from wukong.api.user_calls.lists.entries import PREFIX_BYTES, TAG_BYTES, Entries, TaggedRows
from wukong.channel.messages.threads.unread_replies import may_have_unread_replies
from wukong.channel.messages.views.access import Access
from wukong.channel.schema.ids import ChannelId
from wukong.constants import PERSON
from wukong.node.chat_lists import Chat
from wukong.util.work_queue import TimeSlice

LIST_LIMIT_COUNT: Final = 20_000
UNLISTED_LIMIT_COUNT: Final = 5_000
_SORTED_PER_STEP: Final = 1_000
_TAG_BYTES_PER_STEP: Final = 1_000 * TAG_BYTES
_LATEST_S: Final = (1 << 63) - 1


class Selection(NamedTuple):
    """Which of the listed chats belong to a client's list."""

    limit: int
    unread: Literal["only", "all"] | None
    """`only`: no chats that are read. `all`: also the unread chats after the limit."""
    has_totals: bool
    """The pass adds up the unread messages."""
    replied_after: int | None
    """Only the chats whose last reply has a higher id."""


class Listed(msgspec.Struct, gc=False):
    """A chat that has an entry."""

    order: bytes
    """Sorts pinned chats first, then the newest."""
    chat: Chat
    channel: ChannelId
    last_seq: int
    is_unread: bool
    badge_count: int
    """What it adds to the total of unread messages."""
    known_tag: bytes | None
    """The client's tag, if its entry is up to date."""
    last_reply_id: int = 0
    """Only with a selection."""


class ListPass:
    """Compares chats with a client's tags. Without a selection it takes all, and decodes only those that differ."""

    def __init__(self, entries: Entries, selection: Selection | None) -> None:
        self._entries, self._selection = entries, selection
        self._tags_by_prefix: dict[bytes, bytes] = {}
        self._listed: list[Listed] = []
        self._unlisted: list[Listed] = []
        self.tags: dict[bytes, None] = {}
        """The client's tags, in its order."""
        self.changed: list[Listed] = []
        """The chats that the client needs, in the order of the list."""
        self.kept_tags: set[bytes] = set()
        self.displaced_tags: list[bytes] = []
        """The tags that are up to date, but whose chats the selection leaves out."""
        self.beyond_count = 0
        """The chats that the limit leaves out."""
        self.reply_id_beyond = 0
        """The last reply in the chats that the limit leaves out, or that are left out because they are read."""
        self.has_totals = selection is not None and selection.has_totals
        self.unread_count = self.unread_beyond_count = 0
        """The unread messages of all chats that are not muted, and of those that the limit leaves out."""

    async def run(self, joined_tags: bytes, batches: Iterable[list[Chat]]) -> None:
        time_slice, sorted_count = TimeSlice(), 0
        for start in range(0, len(joined_tags), _TAG_BYTES_PER_STEP):
            self._add_tags(joined_tags[start : start + _TAG_BYTES_PER_STEP])
            await time_slice.yield_if_expired()
        for chats in batches:
            for rows in self._without_unchanged(self._entries.tag_rows(chats)):
                self._examine(rows)
                await time_slice.yield_if_expired()
            await time_slice.yield_if_expired()
            # A sorted list takes in a few more chats quickly, while sorting all at the end would block the event loop.
            if len(self._listed) + len(self._unlisted) >= sorted_count + _SORTED_PER_STEP:
                self._sort_and_cut()
                sorted_count = len(self._listed) + len(self._unlisted)
        self._sort_and_cut()
        self._listed += self._unlisted
        self.changed = [each for each in self._listed if each.known_tag is None]
        self.kept_tags.update(each.known_tag for each in self._listed if each.known_tag is not None)

    def _add_tags(self, joined: bytes) -> None:
        tags = [joined[start : start + TAG_BYTES] for start in range(0, len(joined), TAG_BYTES)]
        self.tags |= dict.fromkeys(tags)
        self._tags_by_prefix |= {tag[:PREFIX_BYTES]: tag for tag in tags}

    def _without_unchanged(self, tagged: list[TaggedRows]) -> list[TaggedRows]:
        """Keep the tags that alone prove that the client's entries are up to date. Returns the other chats."""
        if self._selection is not None:
            return tagged
        known_tags, others = self.tags, []
        for rows in tagged:
            (_, part), tag, head, _ = rows
            # The tag does not cover the entries of a denylist, which hide no chat of two.
            if tag in known_tags and (part[0] == PERSON or not head.denied):
                self.kept_tags.add(tag)
            else:
                others.append(rows)
        return others

    def _examine(self, rows: TaggedRows) -> None:
        chat, tag, head, raw_row = rows
        view, selection = self._entries.views.build(chat, head, raw_row), self._selection
        if not view.is_listed or (row := view.row) is None:
            self._examine_unlisted(chat, view)
            return
        self._entries.keep(chat, view, tag)
        known_tag = self._tags_by_prefix.get(tag[:PREFIX_BYTES])
        if known_tag not in (None, tag) and known_tag != self._entries.tag(view.channel, tag, view.last_message):
            known_tag = None
        last_seq, is_unread, badge_count = view.last_seq, row.is_marked_unread, 0
        if selection is not None and (selection.has_totals or selection.unread) and row.read_seq < last_seq:
            unread_count = view.count_unread(view.read_seq)
            is_unread = is_unread or unread_count > 0
            badge_count = 0 if row.is_muted else unread_count
            self.unread_count += badge_count
        if selection is not None and selection.unread and row.thread_marks and not is_unread:
            is_unread = may_have_unread_replies(view.state, view.channel, view.uid)
        reply_id = view.last_reply_id if head.reply_id and selection is not None else 0
        if selection is not None and selection.replied_after is not None and reply_id <= selection.replied_after:
            self._leave_out(known_tag, 0)
        elif selection is not None and selection.unread == "only" and not is_unread:
            self._leave_out(known_tag, reply_id)
        else:
            order = (b"0" if row.is_pinned else b"1") + _by_time(view.activity_s, view)
            self._listed.append(
                Listed(order, chat, view.channel, last_seq, is_unread, badge_count, known_tag, reply_id)
            )

    def _leave_out(self, known_tag: bytes | None, reply_id: int) -> None:
        if reply_id:
            self.reply_id_beyond = max(self.reply_id_beyond, reply_id)
        if known_tag is not None:
            self.displaced_tags.append(known_tag)

    def _examine_unlisted(self, chat: Chat, view: Access) -> None:
        if end := self._entries.find_unlisted(view):
            order, known_tag = _by_time(end.timestamp, view), end.tag if end.tag in self.tags else None
            self._unlisted.append(Listed(order, chat, view.channel, end.last_seq, False, 0, known_tag))

    def _sort_and_cut(self) -> None:
        self._unlisted.sort(key=attrgetter("order"))
        del self._unlisted[UNLISTED_LIMIT_COUNT:]
        listed, selection = self._listed, self._selection
        listed.sort(key=attrgetter("order"))
        if selection is None:
            return
        after_limit = listed[selection.limit :]
        del listed[selection.limit :]
        for each in after_limit:
            if selection.unread == "all" and each.is_unread and len(listed) < LIST_LIMIT_COUNT:
                listed.append(each)
                continue
            self.beyond_count += 1
            self.unread_beyond_count += each.badge_count
            self._leave_out(each.known_tag, each.last_reply_id)


def _by_time(timestamp: int, view: Access) -> bytes:
    """A key that sorts the newest chats first."""
    return (_LATEST_S - timestamp).to_bytes(8, "big") + view.part
