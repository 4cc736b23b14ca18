"""How the search index names channels and orders messages."""

from typing import Final

from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.state import timestamp_of_id
from wukong.limits import SECOND_MS
from wukong.search.messages import LAST

_SECOND_BITS: Final = 32


def index_key(channel: ChannelId) -> str:
    """Convert a channel to its name in the search index, `type:id`."""
    return f"{channel.type}:{channel.id}"


def channel_from_key(name: str) -> ChannelId:
    """Convert a channel's name in the search index, `type:id`, back to a ChannelId."""
    kind, _, channel_id = name.partition(":")
    return ChannelId(int(kind), channel_id)


def message_order(message: Message) -> int:
    """Key that sorts search results by time: the message's second, then millisecond and rest of its id."""
    within = timestamp_of_id(message.message_id) % SECOND_MS << 22 | message.message_id & (1 << 22) - 1
    return min(message.timestamp, LAST >> _SECOND_BITS) << _SECOND_BITS | within


def order_at_second(second: int) -> int:
    """Sort key of the first message in a second. Capped, because callers may pass milliseconds by mistake."""
    return min(max(0, second) << _SECOND_BITS, LAST)


def second_of_order(order: int) -> int:
    return order >> _SECOND_BITS
