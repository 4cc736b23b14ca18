"""The calls `read`, `unread` and `set_chat`, which change the user's own state in a chat."""

from wukong.api.chats.actor import refuse_if_restored
from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok
from wukong.api.messages.changed_message import read_decimal
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import ChatFields, Number, Switch
from wukong.api.user_calls.messages.read_counts import SMALL_CHAT_COUNT
from wukong.channel.commands import MARK_UNREAD
from wukong.channel.users.chat_switches import CHAT_SWITCHES, requested_switches, with_switches


class MarkFields(ChatFields, kw_only=True):
    seq: Number | None = None
    epoch: str | None = None


@with_switches(Switch, None)
class SetChatFields(ChatFields, kw_only=True):
    deleted: Switch = None

    def __post_init__(self) -> None:
        refuse_if(bool(self.thread_root_message_id), "a thread is not in the chat list; to silence it, use `unfollow`")
        refuse_if(
            not requested_switches(self) and not self.deleted,
            f"specify at least one of {', '.join(CHAT_SWITCHES)} or deleted",
        )


async def read(call: Call, fields: MarkFields) -> Ok:
    refuse_if_restored(call.slots, None if fields.epoch is None else read_decimal(fields.epoch, "epoch"))
    channel = call.channel_of(fields)
    if fields.thread_root_message_id:
        await call.chats.conversations.mark_thread(channel, call.actor, seq=fields.seq)
        return OK
    head = call.slots.local_head(channel)
    is_small = head is None or head.members <= SMALL_CHAT_COUNT
    await call.chats.conversations.mark_read(channel, call.actor, seq=fields.seq, notify=is_small)
    return OK


async def unread(call: Call, fields: MarkFields) -> Ok:
    refuse_if_restored(call.slots, None if fields.epoch is None else read_decimal(fields.epoch, "epoch"))
    channel, conversations = call.channel_of(fields), call.chats.conversations
    if fields.thread_root_message_id:
        refuse_if(fields.seq is None, "in a thread, specify `seq`: the replies after it become unread")
        await conversations.mark_thread(channel, call.actor, seq=fields.seq, lowers=True)
    else:
        await conversations.mark(channel, call.actor, MARK_UNREAD)
    return OK


async def set_chat(call: Call, fields: SetChatFields) -> Ok:
    channel, conversations = call.channel_of(fields), call.chats.conversations
    if switches := {name: bool(value) for name, value in requested_switches(fields).items()}:
        await conversations.set_switches(channel, call.actor, switches)
    if fields.deleted:
        await conversations.delete(channel, call.actor)
    return OK
