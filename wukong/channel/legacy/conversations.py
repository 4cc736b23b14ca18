"""Conversations in formats 1 and 2 (versions 0.1 and 0.2), where a removal or a denial deleted the read positions."""

from collections.abc import Callable

from wukong.channel.commands import CONVERSATION_OP_CLEAR, CONVERSATION_OP_DELETE, OP_ADD, OP_SET, UpdateConversation
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import NO_EMPTY_CONVERSATION_FORMAT
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head, UserRow, decode_user
from wukong.channel.state import State
from wukong.constants import CUSTOMER_SERVICE, LIVE


def update_conversation(state: State, command: UpdateConversation, part: bytes, last: int, row: UserRow | None) -> None:
    """Change an unread count, or delete the conversation. last: the channel's last seq."""
    uid = command.uid
    if command.op == CONVERSATION_OP_DELETE:
        if row is not None and row.has_conversation:
            row.deleted_seq = last
            row.updated_ms = state.now_ms
            state.put_user(part, uid, row, is_new=False)
        return
    if row is not None and row.has_conversation and row.until_seq >= 0:
        last = row.until_seq
    if last == 0:
        return
    if command.op == CONVERSATION_OP_CLEAR or command.unread == 0:
        target = last
    elif 0 < command.unread <= last:
        target = last - command.unread
    else:
        target = last - 1
    if (
        target == 0
        and (row is None or not row.has_conversation)
        and state.settings.format >= NO_EMPTY_CONVERSATION_FORMAT
    ):
        # The user has no conversation, and a request to mark everything as unread creates none.
        return
    is_new = row is None
    if row is None:
        row = UserRow(created_ms=state.now_ms)
    if not row.has_conversation and not row.is_member and uid not in implicit_members(command.channel):
        # A former member whose client still shows the channel sees no later messages.
        row.until_seq = last
    row.has_conversation = True
    row.read_seq = max(row.read_seq, target)
    row.updated_ms = state.now_ms
    state.put_user(part, uid, row, is_new=is_new)


def leave(row: UserRow, last_seq: int, *, ends_membership: bool, delete_conversation: bool) -> None:
    """End or delete the conversation in the row of a user who is removed from a channel."""
    if delete_conversation:
        row.clear_conversation()
    elif ends_membership and row.has_conversation:
        row.until_seq = last_seq


def change_denials(
    state: State,
    channel: ChannelId,
    head: Head,
    op: int,
    uids: list[str],
    lifted: list[str],
    put_or_delete_user: Callable[[State, ChannelId, bytes, str, UserRow], None],
) -> None:
    """After a denylist has changed, delete the conversations of its new users, and restore those of `lifted`."""
    if channel.type == LIVE:
        return
    part = channel_part(channel)
    for uid, row in _rows_of(state, part, uids) if op in (OP_ADD, OP_SET) else ():
        if row.has_conversation:
            row.clear_conversation()
            row.updated_ms = state.now_ms
            put_or_delete_user(state, channel, part, uid, row)
    restore_conversations(state, channel, head, lifted)


def restore_conversations(state: State, channel: ChannelId, head: Head, uids: list[str]) -> None:
    """Restore the conversations of users who are no longer denied. Newer formats do so too, for denials of that time.

    Members and the visitor of a customer service channel get theirs back, marked as read."""
    part = channel_part(channel)
    for uid, row in _rows_of(state, part, uids):
        if row.has_conversation:
            continue
        if row.is_member or (channel.type == CUSTOMER_SERVICE and head.last_seq and uid in implicit_members(channel)):
            row.has_conversation = True
            row.read_seq = head.last_seq
            row.updated_ms = state.now_ms
            state.put_user(part, uid, row, is_new=False)


def _rows_of(state: State, part: bytes, uids: list[str]) -> list[tuple[str, UserRow]]:
    """Read the member rows of several users in a channel, as (uid, row). Users without a row are skipped."""
    found = state.get_many([row_keys.MEMBER + part + uid.encode() for uid in uids])
    return [(uid, decode_user(row)) for uid, row in zip(uids, found, strict=True) if row is not None]
