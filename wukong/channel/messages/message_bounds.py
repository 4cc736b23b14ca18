"""The bounds of storing, changing and deleting one message, which the rules of several commands share."""

from typing import Final

from wukong.channel.messages import mentions, reactions, streams
from wukong.channel.messages.files.binding import binding_bound
from wukong.channel.messages.messages import stored_message
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.constants import THREAD
from wukong.limits import MAX_STRING_BYTES

# Rows for each message in a list: the message, its indexes, and its change with the feed and the webhook.
_MESSAGE_ROWS: Final = 10
# More for one that is deleted: its tombstone, and the end of its pin.
_DELETION_ROWS: Final = 4
# More for a reply: the indexes and the head of its chat.
_REPLY_ROWS: Final = 6


def mention_index(state: State, channel: ChannelId, payload: bytes) -> Bound:
    """Indexing the mentions of a payload."""
    return Bound(*mentions.index_size(state, channel_part(channel), payload))


def payload_index(state: State, channel: ChannelId, payload: bytes) -> Bound:
    """Indexing the mentions of a payload, and binding its files."""
    return mention_index(state, channel, payload) + binding_bound(channel, payload)


def new_followers(state: State, channel: ChannelId, payload: bytes) -> Bound:
    """A mark and a row for each new follower: the sender, the root's author, and those who are mentioned."""
    if channel.type != THREAD:
        return NOTHING
    count = 2 + mention_index(state, channel, payload).rows
    return (bounds.rows(count, bounds.size_of(channel.id)) + bounds.content(MAX_STRING_BYTES + len(payload))) * 2


def _message_rows(channel: ChannelId) -> int:
    return _MESSAGE_ROWS + (_REPLY_ROWS if channel.type == THREAD else 0)


def message_insertion(channel: ChannelId, message: Message) -> Bound:
    """Importing a message."""
    return bounds.rows(_message_rows(channel), bounds.size_of(channel.id, message.from_uid, message.client_msg_no))


def message_restoration(state: State, channel: ChannelId, message: Message) -> Bound:
    """Restoring a message from a backup."""
    index = payload_index(state, channel, message.payload)
    return message_insertion(channel, message) + index + _reactions(state, channel, message.message_seq) * 3


def message_change(state: State, channel: ChannelId, seq: int, *, is_cmd: bool = False) -> Bound:
    """Erasing or replacing the message with this seq, if there is one."""
    message = stored_message(state, channel_part(channel), is_cmd, seq)
    return NOTHING if message is None else message_removal(state, channel, message)


def message_removal(state: State, channel: ChannelId, message: Message) -> Bound:
    """Deleting, erasing or replacing a stored message, with all rows that belong to it."""
    part, number = channel_part(channel), message.client_msg_no
    keys = mentions.indexed_keys(state, part, message)
    search = Bound(mentions.indexing_cost(state, message.payload) // 4)
    bound = bounds.rows(_message_rows(channel) + _DELETION_ROWS, bounds.size_of(channel.id, message.from_uid, number))
    bound += search + binding_bound(channel, message.payload)
    if keys:
        bound += Bound(len(keys), sum(map(len, keys)))
    if message.recipients:
        bound += bounds.users(channel, message.recipients, rows_each=3)
    if message.is_pinned:
        bound += bounds.stored_row(state, row_keys.CHANGES + part + row_keys.PINS)
    return bound + _reactions(state, channel, message.message_seq) * 2 + stream_removal(state, channel, number)


def stream_removal(state: State, channel: ChannelId, client_msg_no: str) -> Bound:
    """Deleting the lanes of a stream."""
    return bounds.total(bounds.rows(*lane) for lane in streams.lane_rows(state, channel_part(channel), client_msg_no))


def _reactions(state: State, channel: ChannelId, seq: int) -> Bound:
    """One row for each reaction to a message."""
    reacted = reactions.reactions_to(state, channel_part(channel), seq)
    return bounds.users(channel, [reaction.uid for reaction in reacted], rows_each=1)
