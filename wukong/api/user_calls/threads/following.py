"""The calls `follow` and `unfollow`."""

from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import ChatFields


class FollowFields(ChatFields, kw_only=True):
    def __post_init__(self) -> None:
        refuse_if(not self.thread_root_message_id, "thread_root_message_id is missing; specify the id of the root")


async def follow(call: Call, fields: FollowFields) -> Ok:
    await call.chats.conversations.mark_thread(call.channel_of(fields), call.actor, follows=True)
    return OK


async def unfollow(call: Call, fields: FollowFields) -> Ok:
    await call.chats.conversations.mark_thread(call.channel_of(fields), call.actor, follows=False)
    return OK
