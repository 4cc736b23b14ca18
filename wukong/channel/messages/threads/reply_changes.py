"""The feed of the changed replies in all threads of a chat. Format 16.

The chat's head counts the changes, so each of them changes its tags. A reply has one entry, under the number of its
last change, and a row in its thread leads to that entry. A deletion is counted too, but leaves no entry.
"""

from struct import Struct
from typing import Final, NamedTuple

from wukong.channel.messages.threads.feeds import LoggedReply
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import Thread, thread_of
from wukong.channel.schema.row_keys import channel_of_part, channel_part, is_thread_part, seq_part
from wukong.channel.state import State

_ENTRY: Final = Struct(">QQQQ")


class ChangedReply(NamedTuple):
    """The last change of a reply: its number in the chat, and the log's time."""

    number: int
    at_ms: int
    reply: LoggedReply


def thread_of_reply(state: State, part: bytes, message: Message) -> Thread | None:
    """The thread of a channel's stored message, or None if the message is no reply."""
    head = state.peek_head(part) if is_thread_part(part) else None
    is_reply = head is not None and head.root_seq and message.message_seq > head.foreign_seq
    return thread_of(channel_of_part(part)) if is_reply else None


def record_reply_change(state: State, part: bytes, message: Message, *, is_deleted: bool = False) -> None:
    """If a message is a reply, count its change, and move it to the end of the feed or remove it from there."""
    if (thread := thread_of_reply(state, part, message)) is None:
        return
    parent_part = channel_part(thread.parent)
    if (parent := state.head(parent_part)) is None:
        return
    parent.reply_changes += 1
    state.put_head(parent_part, parent)
    number_key = row_keys.CHANGES + part + row_keys.REPLY_CHANGE_NUMBER + seq_part(message.message_seq)
    if (old_number := state.get(number_key)) is not None:
        state.delete(_entry_key(parent_part, int.from_bytes(old_number)))
        state.delete(number_key)
    if not is_deleted:
        entry = _ENTRY.pack(state.now_ms, message.message_id, thread.root_id, message.message_seq)
        state.put(_entry_key(parent_part, parent.reply_changes), entry)
        state.put(number_key, seq_part(parent.reply_changes))


def changed_replies(state: State, parent_part: bytes, numbers: range, limit: int) -> list[ChangedReply]:
    """The first entries whose numbers are in a range. Read NUMBERS_PER_SCAN numbers at a time."""
    found = []
    for key, row in state.scan(
        _entry_key(parent_part, numbers.start), _entry_key(parent_part, numbers.stop), limit=limit
    ):
        at_ms, *reply = _ENTRY.unpack(row)
        found.append(ChangedReply(int.from_bytes(key[-8:]), at_ms, LoggedReply(*reply)))
    return found


def _entry_key(parent_part: bytes, number: int) -> bytes:
    return row_keys.CHANGES + parent_part + row_keys.REPLY_CHANGE_FEED + seq_part(number)
