"""The messages that a former member may fetch: those that were sent to them and are under a day old."""

from bisect import bisect_left

import msgspec

from wukong.api.data.slots import Slots
from wukong.api.user_calls.answers import shape_for_user
from wukong.channel.members.periods import is_recent
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.views.access import Access
from wukong.channel.messages.views.visibility import Visibility
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.shapes import MessageShape


def skip_old_messages(access: Access, after_seq: int) -> int:
    """The seq after which the messages are recent enough for a former member, and at least after_seq."""

    def may_fetch(seq: int) -> bool:
        # Only old, imported messages have gaps between them.
        message = stored_message(access.state, access.part, False, seq)
        return message is not None and is_recent(message.timestamp, access.time_ms)

    after_seq = max(after_seq, access.begin_seq)
    seqs = range(after_seq + 1, access.last_seq + 1)
    # A client is usually less than a day behind.
    return after_seq if not seqs or may_fetch(seqs[0]) else after_seq + bisect_left(seqs, True, key=may_fetch)


def shape_for_former_member(
    slots: Slots, channel: ChannelId, message: Message, uid: str, visibility: Visibility
) -> MessageShape:
    """Convert a message without its pin, and without text that was edited or streamed in after the user left."""
    message = visibility.without_later_text(slots.local_state(channel.id), channel_part(channel), message)
    shape = shape_for_user(slots, channel, message, uid)
    return shape if shape.revoke == 1 else msgspec.structs.replace(shape, message_extra=msgspec.UNSET)
