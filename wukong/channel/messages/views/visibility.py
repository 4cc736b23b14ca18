"""Visibility of messages after leaving, before joining, and for a uid's next holder (docs/design/state.md).

ChatView combines this with the rules of a dialect.
"""

from bisect import bisect_left

import msgspec

from wukong.channel.homes import thread_in
from wukong.channel.messages.forgotten_marks import forgotten_seqs
from wukong.channel.messages.idempotency import seqs_by_client_number
from wukong.channel.messages.messages import ERASED, imported_seq, messages_between, stored_message
from wukong.channel.messages.streams import has_events_since, named_message
from wukong.channel.messages.threads.roots import HIDDEN_SEQ, root_seq_of, seq_before_replies
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head, UserRow
from wukong.channel.state import State, timestamp_of_id
from wukong.constants import EMPTY_PAYLOAD, SETTING_STREAM, THREAD


class Visibility(msgspec.Struct, frozen=True, gc=False):
    """What one user sees of a channel's messages, or of its command messages."""

    is_member: bool = False
    """The user is a subscriber, or a member by the channel's id. A conversation does not prove that: former members
    keep theirs, and /conversations/clearUnread gives one to a stranger."""
    first_seq: int = 1
    """Earlier messages belong to a former holder of the uid, who was forgotten, or the chat's rules hide them because
    they are older than the user's membership, or an import has hidden them. No route returns or changes them."""
    left_ms: int | None = None
    """The log's time when a former member left. Only routes that end at a former member's last message apply it."""

    def includes(self, message: Message) -> bool:
        """Whether a message exists for this user."""
        return message.message_seq >= self.first_seq

    def has_later_text(self, state: State, part: bytes, message: Message) -> bool:
        """Whether a message may have text that was edited or streamed in after the user left."""
        if self.left_ms is None or message.flags & ERASED:
            return False
        if message.change is not None and message.change.at_ms >= self.left_ms:
            return True
        return bool(message.setting & SETTING_STREAM) and has_events_since(state, part, message, self.left_ms)

    def without_later_text(self, state: State, part: bytes, message: Message) -> Message:
        """The message, or an empty one in its place if it has later text, because its earlier text is not stored.

        The empty one has no version, so that apps do not take it for the newest text."""
        if not self.has_later_text(state, part, message):
            return message
        kept = message.message_id, message.message_seq, message.flags, message.setting & ~SETTING_STREAM
        return Message(*kept, message.from_uid, message.client_msg_no, message.timestamp, EMPTY_PAYLOAD)


def visibility_of(
    state: State,
    channel: ChannelId,
    uid: str,
    *,
    is_cmd: bool = False,
    row: UserRow | None = None,
    head: Head | None = None,
    part: bytes = b"",
) -> Visibility:
    """What a user sees of a channel. Without a uid, as for operators, there is no limit.

    row, head, part: the user's row in the channel, the channel's head and its key part, if the caller has them."""
    if not uid:
        return Visibility()
    part = part or channel_part(channel)
    if channel.type == THREAD and (thread := thread_in(state, channel)) is not None:
        head = head or state.peek_head(part)
        return visibility_in_thread(visibility_of(state, thread.parent, uid), root_seq_of(state, thread, head), head)
    row = row or state.user(part, uid)
    first_seq = 1 if row is None or is_cmd else row.hidden_seq + 1
    if uid in implicit_members(channel):
        return Visibility(True, max(first_seq, _last_forgotten_seq(state, part, uid, row, is_cmd=is_cmd) + 1))
    head = head or state.peek_head(part)
    if head is not None and head.limits_history and uid != state.settings.system_uid:
        first_seq = max(first_seq, seq_before_membership(head, row, is_cmd=is_cmd) + 1)
    if row is None or row.until_seq < 0 or is_cmd:
        return Visibility(row is not None and row.is_member, first_seq)
    # Before format 8, a former member's requests moved `updated_ms`. They had left before the next message, though.
    next_ms = _stored_ms(state, part, row.until_seq + 1, is_cmd=False)
    return Visibility(False, first_seq, row.updated_ms if next_ms is None else min(row.updated_ms, next_ms))


def visibility_in_thread(parent: Visibility, root_seq: int, head: Head | None) -> Visibility:
    """A user's visibility in a thread, which exists for them if its root does. head: the thread's."""
    first_seq = seq_before_replies(head) + 1 if root_seq >= parent.first_seq else HIDDEN_SEQ
    return Visibility(parent.is_member, first_seq, parent.left_ms)


def has_left(state: State, part: bytes, row: UserRow | None) -> bool:
    """Whether a row is that of a former member."""
    if row is None or row.until_seq < 0:
        return False
    # A stranger who marks a channel as read gets a row that is ended and read from the start. So may imported users.
    is_like_stranger = row.has_conversation and row.updated_ms == row.created_ms and row.read_seq >= row.until_seq
    return not is_like_stranger or row.until_seq <= imported_seq(state, part, is_cmd=False)


def seq_before_membership(head: Head, row: UserRow | None, *, is_cmd: bool = False) -> int:
    """The channel's last seq when a subscriber last joined it. For all other users, its present last seq."""
    if row is None or not row.is_member:
        return head.ends(is_cmd=is_cmd)[1]
    return row.intervals[-1].from_cmd if is_cmd else row.intervals[-1].from_seq


def is_stream_hidden(state: State, channel: ChannelId, uid: str, client_msg_no: str) -> bool:
    """Whether a stream belongs to a message that does not exist for the user, even if a later message shares it."""
    first_seq = visibility_of(state, channel, uid).first_seq
    return first_seq > 1 and oldest_seq_of_stream(state, channel_part(channel), client_msg_no, first_seq) < first_seq


def oldest_seq_of_stream(state: State, part: bytes, client_msg_no: str, limit_seq: int) -> int:
    """The oldest stored message to which a stream may belong, or limit_seq if there is none below that."""
    named = named_message(state, part, client_msg_no)
    oldest = limit_seq if named is None else min(limit_seq, named.message_seq)
    # Events that name a later message, or none, may still have been meant for an earlier one.
    seqs = sorted(seqs_by_client_number(state, part, client_msg_no))
    earlier = (stored_message(state, part, False, seq) for seq in seqs if seq < oldest)
    found = (each.message_seq for each in earlier if each and (named is None or each.setting & SETTING_STREAM))
    return next(found, oldest)


def _last_forgotten_seq(state: State, part: bytes, uid: str, row: UserRow | None, *, is_cmd: bool) -> int:
    """The last seq from before an implicit member was forgotten, 0 if they never were."""
    if (mark := forgotten_seqs(state, part, uid)) is not None:
        return mark[is_cmd]
    if uid == state.settings.system_uid:
        return 0
    # Format 7 wrote no mark. But an implicit member has a row from the first message on, unless they were forgotten.
    if row is None:
        head = state.peek_head(part)
        return head.ends(is_cmd=is_cmd)[1] if head is not None and head.has_forgotten_member else 0
    # So the messages that are older than the row are a former holder's. The new row began at the end of the log.
    last = row.cmd_read if is_cmd else max(row.deleted_seq, row.intervals[0].from_seq if row.intervals else 0)
    if not last:
        return 0
    # Imported messages are older than any row.
    seqs = range(imported_seq(state, part, is_cmd=is_cmd) + 1, last + 1)

    def is_newer(seq: int) -> bool:
        stored_ms = _stored_ms(state, part, seq, is_cmd=is_cmd)
        return stored_ms is None or stored_ms >= row.created_ms

    return 0 if not seqs or is_newer(seqs[0]) else seqs[bisect_left(seqs, True, key=is_newer) - 1]


def _stored_ms(state: State, part: bytes, seq: int, *, is_cmd: bool) -> int | None:
    """The log's time when the first message from a seq on was stored; None if there is no such message."""
    found = messages_between(state, part, is_cmd=is_cmd, first=seq, last=1 << 62, limit=1)
    return timestamp_of_id(found[0].message_id) if found else None
