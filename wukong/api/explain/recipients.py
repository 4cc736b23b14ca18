"""Explains from stored state why a user was a recipient of a message, or was not."""

from typing import Annotated, Final, NamedTuple

import msgspec

from wukong.api.http.fields import FROM_UID
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.threads.feeds import logged_reply
from wukong.channel.messages.threads.roots import HIDDEN_SEQ, root_seq_of
from wukong.channel.messages.views.access import access_of
from wukong.channel.messages.views.chat_view import view_of
from wukong.channel.messages.views.dialects import CALLS, V2
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, Thread, implicit_members
from wukong.channel.schema.row_keys import channel_part, named_prefix, seq_part
from wukong.channel.schema.rows import Interval, UserRow
from wukong.channel.state import State
from wukong.constants import AGENT, PERSON

_UNKNOWN_INDEX: Final = -1
"""The end of a membership whose place in the log is no longer stored."""


class MessageFacts(msgspec.Struct):
    message_id: Annotated[int, "Unique among all messages"]
    message_seq: Annotated[
        int,
        "Position in the channel. 0 means that the message is not stored, so only the nodes' delivery records "
        "describe it",
    ]
    stored: Annotated[bool, "Whether the message is stored"]
    sent_ms: Annotated[int, "When the message was stored, in unix ms; for imported messages their original time"]
    message_idstr: Annotated[str, "message_id as a string, for languages without 64-bit integers"] = ""
    from_uid: Annotated[str, FROM_UID] = ""
    client_msg_no: Annotated[str, "client_msg_no, set by the sender"] = ""


class Membership(msgspec.Struct, kw_only=True):
    """A period of membership. The user receives messages with from_seq < message_seq <= until_seq.

    until_* are absent while the user is a member. For a reply, the seqs are those of the thread's chat.
    """

    from_log_index: Annotated[int, "Log index of the slot at which the membership begins; 0: its start is unknown"]
    from_seq: Annotated[int, "message_seq of the last message before the membership"]
    from_ms: Annotated[tuple[int, int], "Earliest and latest possible start, in unix ms; 0: unknown"]
    until_log_index: Annotated[
        int | msgspec.UnsetType, "Log index of the slot at which the membership ends; 0: unknown"
    ] = msgspec.UNSET
    until_seq: Annotated[int | msgspec.UnsetType, "message_seq of the last message during the membership"] = (
        msgspec.UNSET
    )
    until_ms: Annotated[
        tuple[int, int] | msgspec.UnsetType,
        "Earliest and latest possible end, in unix ms; 0: unknown",
    ] = msgspec.UNSET


class Sync(msgspec.Struct, kw_only=True):
    """How a device that missed the message gets it later."""

    way: Annotated[
        str,
        (
            "conversation (through /conversation/sync or the chat list of user calls), history (only through "
            "/channel/messagesync), command (through /message/sync), replies (through the user call `replies`), "
            "thread (only by reading the thread) or none"
        ),
    ]
    from_seq: Annotated[int, "First message_seq that the user has not read or acknowledged"] = 0
    done: Annotated[bool, "Whether the user has read or acknowledged the message"] = False


class Verdict(NamedTuple):
    """Whether a user was a recipient of a message, and why."""

    recipient: bool | None
    """None: the stored state does not tell."""
    why: str
    interval: Interval | None = None
    """The membership that decided, or the first one after the message."""
    earlier: Interval | None = None
    """The last membership that ended before the message."""


class MessageContext(NamedTuple):
    """The message that /message/explain is about, with its channel; passed to the functions that find recipients."""

    channel: ChannelId
    part: bytes
    is_cmd: bool
    message: Message | None
    facts: MessageFacts
    thread: Thread | None = None
    """Only for a reply."""
    now_ms: int = 0

    @property
    def home(self) -> ChannelId:
        """The channel that has the members. All rows of users in this module are from there."""
        return self.channel if self.thread is None else self.thread.parent


def explain_recipient(
    state: State, context: MessageContext, uid: str, row: UserRow | None, *, was_pushed: bool = False
) -> Verdict:
    """Decide for /message/explain whether a user was a recipient and why, from stored state and any node's pushes."""
    verdict = _explain_by_state(state, context, uid, row)
    is_hidden = context.thread and (_is_root_hidden(state, context, uid) or is_hidden_by_import(state, context, row))
    if verdict.recipient and not was_pushed and is_hidden:
        # Only the present rules are known.
        return verdict._replace(recipient=None, why="root_hidden")
    if was_pushed and verdict.recipient is None:
        # The row no longer has the old membership, but the push proves it.
        return Verdict(True, "pushed", verdict.interval, verdict.earlier)
    return verdict


def _explain_by_state(state: State, context: MessageContext, uid: str, row: UserRow | None) -> Verdict:
    if uid == state.settings.system_uid:
        return Verdict(False, "system_account")
    channel, message = context.home, context.message
    if message is not None and message.recipients is not None:
        named = uid in message.recipients
        return Verdict(named, "named" if named else "not_named")
    if uid in implicit_members(channel):
        return Verdict(True, "implicit")
    intervals = [] if row is None or channel.type in (PERSON, AGENT) else row.intervals
    if message is None:
        return _explain_unstored(context, row, intervals)
    if context.thread is not None and row is not None and channel.type != PERSON:
        return _explain_reply(row, message.message_id)
    seq = message.message_seq
    ended = None
    for interval in intervals:
        first, last = _seq_bounds(context, interval)
        if seq <= first:
            return Verdict(None, "joined_later", interval, ended)
        if interval.is_open or seq <= last:
            return Verdict(True, "member", interval)
        ended = interval
    if (last_seq := _last_membership_seq(context, row)) >= 0:
        # Former members who join again have no last seq any more, so these were in no membership after it.
        return Verdict(False, "removed_before", ended) if seq > last_seq else Verdict(None, "removed_after", ended)
    if ended is not None:
        return Verdict(None, "removed_before", ended)
    # Only the two uids in its id are members of a chat of two.
    return Verdict(False if channel.type in (PERSON, AGENT) else None, "no_member")


def _explain_reply(row: UserRow, message_id: int) -> Verdict:
    """Decide by the ids at which memberships of the chat began and ended, which rise across all of its threads."""
    indexes = {(each.from_seq, each.until_seq): each for each in row.intervals if not each.is_open}
    ended = None
    for period in row.periods:
        seqs = period.from_seq, period.until_seq
        interval = indexes.get(seqs) or Interval(0, period.from_seq, 0, _UNKNOWN_INDEX, period.until_seq)
        if message_id <= period.from_id:
            return Verdict(False if ended else None, "joined_later", interval, ended)
        if message_id <= period.until_id:
            return Verdict(True, "member", interval)
        ended = interval
    if not row.is_member:
        return Verdict(False, "removed_before", ended) if ended else Verdict(None, "no_member")
    if message_id <= row.joined_id:
        return Verdict(False if ended else None, "joined_later", row.intervals[-1], ended)
    return Verdict(True, "member", row.intervals[-1])


def _is_root_hidden(state: State, context: MessageContext, uid: str) -> bool:
    """Whether the chat's rules, or the forgetting of a former holder of the uid, keep a thread's pushes from a user."""
    if context.thread is None:
        return False
    head = state.peek_head(channel_part(context.home))
    may_be_hidden = context.home.type == PERSON or (head is not None and head.limits_history)
    return may_be_hidden and visibility_of(state, context.channel, uid).first_seq == HIDDEN_SEQ


def _last_membership_seq(context: MessageContext, row: UserRow | None) -> int:
    """The seq of the last message before a former member was removed; -1 if unknown.

    It is stored for longer than the membership.
    """
    return -1 if row is None or row.is_member or context.is_cmd else row.until_seq


def _describe_removal(state: State, context: MessageContext, row: UserRow | None) -> Membership | None:
    """Describe when a former member was removed, as a Membership without a start; None if that is unknown."""
    last_seq = _last_membership_seq(context, row)
    if row is None or last_seq < 0:
        return None
    # The row was last updated at the removal, unless a later message shows that the user changed it since.
    until_ms = time_bounds(state, channel_part(context.home), last_seq, row.created_ms, row.updated_ms)
    if until_ms[1] == row.updated_ms:
        until_ms = (row.updated_ms, row.updated_ms)
    return Membership(
        from_log_index=0, from_seq=0, from_ms=(0, 0), until_log_index=0, until_seq=last_seq, until_ms=until_ms
    )


def _explain_unstored(context: MessageContext, row: UserRow | None, intervals: list[Interval]) -> Verdict:
    """Decide by times whether a user was a recipient of a message that was not stored and so has no seq.

    Times do not always tell.

    A user's row was created when they first joined or earlier, and updated when they last joined.
    """
    sent_ms = context.facts.sent_ms
    if row is None or not intervals:
        # Rows of former members may have been deleted.
        return Verdict(None, "not_kept")
    if row.created_ms > sent_ms:
        return Verdict(None, "joined_later", intervals[0])
    if intervals[-1].is_open and row.updated_ms < sent_ms:
        return Verdict(True, "member", intervals[-1])
    return Verdict(None, "not_kept")


def _seq_bounds(context: MessageContext, interval: Interval) -> tuple[int, int]:
    if context.is_cmd:
        return interval.from_cmd, interval.until_cmd
    return interval.from_seq, interval.until_seq


def deciding_membership(
    state: State, context: MessageContext, row: UserRow | None, verdict: Verdict
) -> Membership | None:
    """Describe the period of membership that made a user a recipient or not, for /message/explain; None if none."""
    if verdict.interval is not None:
        return describe_membership(state, context, row, verdict.interval)
    return _describe_removal(state, context, row) if verdict.why in ("removed_before", "removed_after") else None


def describe_membership(state: State, context: MessageContext, row: UserRow | None, interval: Interval) -> Membership:
    """Convert a stored membership interval for /message/explain, with time bounds for its start and end."""
    first, last = _seq_bounds(context, interval)
    created_ms, updated_ms = (0, 0) if row is None else (row.created_ms, row.updated_ms)
    result = Membership(
        from_log_index=interval.from_index,
        from_seq=first,
        # The row was created when the user first joined or earlier, and updated whenever they joined.
        from_ms=time_bounds(state, channel_part(context.home), first, created_ms, updated_ms, is_cmd=context.is_cmd),
    )
    if not interval.is_open:
        result.until_log_index, result.until_seq = max(interval.until_index, 0), last
        result.until_ms = time_bounds(
            state, channel_part(context.home), last, result.from_ms[0], updated_ms, is_cmd=context.is_cmd
        )
    return result


def time_bounds(
    state: State, part: bytes, seq: int, low_ms: int, high_ms: int, *, is_cmd: bool = False
) -> tuple[int, int]:
    """Estimate when a member joined or left between message `seq` and the next: earliest and latest unix ms."""
    if low_ms == high_ms:
        return low_ms, high_ms
    previous = stored_message(state, part, is_cmd, seq) if seq else None
    following = stored_message(state, part, is_cmd, seq + 1)
    if previous is not None:
        low_ms = max(low_ms, previous.timestamp * 1000)
    if following is not None:
        high_ms = min(high_ms, following.timestamp * 1000 + 999)
    return low_ms, max(low_ms, high_ms)


def is_hidden_by_rules(state: State, context: MessageContext, uid: str, row: UserRow | None) -> bool:
    """Whether the chat's rule on history keeps a stored message from a user."""
    if context.thread is not None:
        return _is_root_hidden(state, context, uid)
    head, message = state.peek_head(context.part), context.message
    if head is None or not head.limits_history or message is None or uid in implicit_members(context.channel):
        return False
    # Command messages still reach their named recipients, and former members.
    if context.is_cmd and (message.recipients is not None or row is None or not row.is_member):
        return False
    return not visibility_of(state, context.channel, uid, is_cmd=context.is_cmd, row=row, head=head).includes(message)


def is_hidden_by_import(state: State, context: MessageContext, row: UserRow | None) -> bool:
    """Whether the server from which a message was imported had hidden it, or a reply's root, from a user."""
    message = context.message
    if context.thread is not None:
        return (
            row is not None and 0 < root_seq_of(state, context.thread, state.peek_head(context.part)) <= row.hidden_seq
        )
    return row is not None and message is not None and not context.is_cmd and message.message_seq <= row.hidden_seq


def find_sync_path(
    state: State, context: MessageContext, uid: str, row: UserRow | None, verdict: Verdict
) -> Sync | None:
    """How a device that missed the message gets it later; None if the user was no recipient, or may not read it."""
    if (
        verdict.recipient is False
        or is_hidden_by_import(state, context, row)
        or is_hidden_by_rules(state, context, uid, row)
    ):
        return None
    sync = _sync_path(state, context, uid, row)
    return sync if verdict.recipient or sync.way == "conversation" else None


def _sync_path(state: State, context: MessageContext, uid: str, row: UserRow | None) -> Sync:
    message = context.message
    if message is None:
        return Sync(way="none")
    seq = message.message_seq
    if context.thread is not None:
        thread = access_of(state, context.channel, uid, now_ms=context.now_ms)
        is_sent = any(message.message_id in ids for ids in thread.home.reply_ids)
        is_fetched = is_sent and logged_reply(state, thread.home.part, message.message_id) is not None
        read = thread.read_seq if thread.is_following else 0
        return Sync(way="replies" if is_fetched else "thread", from_seq=read + 1, done=read >= seq)
    if context.is_cmd:
        if message.recipients is not None:
            # The row is deleted when the user acknowledges the message.
            waiting = state.get(named_prefix(context.part, uid) + seq_part(seq)) is not None
            return Sync(way="command", from_seq=seq, done=not waiting)
        read = 0 if row is None else row.cmd_read
        return Sync(way="command", from_seq=read + 1, done=read >= seq)
    # Deleted messages do not count as unread.
    read = 0 if row is None else max(row.read_seq, row.deleted_seq)
    # The list of user calls also has chats that /conversation/sync omits, such as the system account's.
    views = (view_of(state, context.channel, uid, dialect) for dialect in (V2, CALLS))
    is_listed_now = any(view.is_listable and view.deleted_seq < seq <= view.last_seq for view in views)
    return Sync(
        way="conversation" if is_listed_now else "history", from_seq=read + 1, done=is_listed_now and read >= seq
    )
