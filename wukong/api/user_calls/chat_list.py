"""The call `sync`: the entries of a user's list of chats that differ from the client's (docs/design/calls.md)."""

from typing import Annotated, Final, NamedTuple

import msgspec

from wukong.api.chats.actor import refuse_if_banned
from wukong.api.http.request import refuse_if
from wukong.api.user_calls.answers import EPOCH, AnswerList
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.entries import PREFIX_BYTES, TAG_BYTES, Entries, Entry, TaggedRows
from wukong.api.user_calls.fields import OptionalChatFields
from wukong.channel.messages.chat_view import ChatView
from wukong.channel.rows import decode_head
from wukong.constants import PERSON
from wukong.node.chat_lists import Chat
from wukong.util.clock import TimeSlice

CHATS_LIMIT_COUNT: Final = 200
TAGS_LIMIT_COUNT: Final = 10_000
LIST_LIMIT_COUNT: Final = TAGS_LIMIT_COUNT // 2
"""Until the last page, a client holds the tags of its old list beside those of the new one."""
_ROWS_PER_CHAT: Final = 4
_ROWS_PER_ENTRY: Final = 10


class SyncFields(OptionalChatFields, kw_only=True):
    have: bytes | None = None


class SyncAnswer(msgspec.Struct):
    chats: Annotated[list[Entry], "The chats whose tags the client lacks: pinned ones first, then the newest"]
    gone: Annotated[list[bytes], "On the last page, the tags of `have` that describe no listed chat"]
    more: Annotated[bool, "Whether the client lacks further chats"]
    epoch: Annotated[str, EPOCH]


class _Listed(NamedTuple):
    """A listed chat. The first three fields sort the list."""

    is_not_pinned: bool
    negated_seconds: int
    part: bytes
    slot: int
    known_tag: bytes = b""
    """The client's tag, if its entry is up to date."""


def _listed(view: ChatView, known_tag: bytes = b"") -> _Listed:
    return _Listed(view.row is None or not view.row.is_pinned, -view.activity_s, view.part, view.state.slot, known_tag)


async def sync(call: Call, fields: SyncFields) -> SyncAnswer:
    """A page of the listed chats whose tags the client lacks, and on the last page the tags that are gone."""
    joined, slots = fields.have or b"", call.slots
    refuse_if(len(joined) % TAG_BYTES != 0, "have must consist of whole tags, joined without a separator")
    refuse_if(len(joined) > TAGS_LIMIT_COUNT * TAG_BYTES, f"have has more than {TAGS_LIMIT_COUNT} tags")
    channel = fields.channel(call.uid, slots.settings)
    await (slots.read_chats(call.uid) if channel is None else slots.catch_up([channel.id, call.uid]))
    refuse_if_banned(slots, call.uid)
    have = [joined[start : start + TAG_BYTES] for start in range(0, len(joined), TAG_BYTES)]
    entries = Entries(call)
    comparison = _Comparison(call, entries, have)
    if channel is None:
        time_slice = TimeSlice()
        for chats in slots.chat_lists.batches(call.uid):
            comparison.add_chats(chats)
            await time_slice.yield_if_expired()
    else:
        comparison.add_chats([slots.chat_of(channel)])
    changed, kept = await comparison.finish()
    await slots.prefetch.newest_messages(call.uid, changed[:CHATS_LIMIT_COUNT])
    page, has_more = AnswerList[Entry](CHATS_LIMIT_COUNT), False
    for chat in changed:
        if has_more := page.is_full:
            break
        call.row_count += _ROWS_PER_ENTRY
        # While other tasks ran, the user may have left.
        if (entry := entries.entry(chat)) is not None:
            kept.add(entry.tag)
            await page.add(entry)
    gone = [] if has_more else [tag for tag in have if tag not in kept]
    return SyncAnswer(chats=page.items, gone=gone, more=has_more, epoch=str(entries.epoch))


class _Comparison:
    """Compares a user's chats with a client's tags."""

    def __init__(self, call: Call, entries: Entries, have: list[bytes]) -> None:
        self._call, self._entries = call, entries
        self._have = {tag[:PREFIX_BYTES]: tag for tag in have}
        self._limit = min(call.chats.list_limit_count, LIST_LIMIT_COUNT)
        self._changed: list[_Listed] = []
        # Their rows are decoded only if the list has to be cut.
        self._unchanged: list[TaggedRows] = []

    def add_chats(self, chats: list[Chat]) -> None:
        self._call.row_count += _ROWS_PER_CHAT * len(chats)
        for rows in self._entries.tag_rows(chats):
            part, tag, raw_head, _ = rows
            # The tag does not cover the entries of a denylist, which hide no chat of two.
            if self._have.get(tag[:PREFIX_BYTES]) == tag and (part[0] == PERSON or not decode_head(raw_head).denied):
                self._unchanged.append(rows)
            else:
                self._examine(rows)
        if len(self._changed) > 2 * self._limit:
            self._changed = sorted(self._changed)[: self._limit]

    def _examine(self, rows: TaggedRows) -> None:
        """Add a chat whose tag alone does not prove that the client's entry is up to date."""
        part, tag, raw_head, raw_row = rows
        view, known_tag = self._entries.view(rows), self._have.get(tag[:PREFIX_BYTES])
        if not view.is_listed:
            return
        if known_tag not in (None, tag):
            tag = self._entries.tag(view.channel, tag, view.last_message)
        if known_tag == tag:
            self._unchanged.append((part, tag, raw_head, raw_row))
        else:
            self._changed.append(_listed(view))

    async def finish(self) -> tuple[list[Chat], set[bytes]]:
        """The chats that the client needs, in the order of the list, and the tags that it keeps."""
        listed = self._changed
        if len(listed) + len(self._unchanged) <= self._limit:
            return [(each.slot, each.part) for each in sorted(listed)], {tag for _, tag, _, _ in self._unchanged}
        time_slice = TimeSlice()
        for rows in self._unchanged:
            listed.append(_listed(self._entries.view(rows), known_tag=rows[1]))
            await time_slice.yield_if_expired()
        listed = sorted(listed)[: self._limit]
        return [(each.slot, each.part) for each in listed if not each.known_tag], {each.known_tag for each in listed}
