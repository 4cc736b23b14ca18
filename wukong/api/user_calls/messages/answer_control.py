"""The call `stop_answer`, with which a user ends a bot's answer to their message."""

from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok
from wukong.api.user_calls.answers import shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.messages.message_writes import MessageFields, target_of
from wukong.channel.shapes import MessageShape
from wukong.limits import MAX_STRING_BYTES


class StopAnswerFields(MessageFields, kw_only=True):
    bot_uid: str

    def __post_init__(self) -> None:
        refuse_if(
            not 0 < len(self.bot_uid.encode()) <= MAX_STRING_BYTES,
            f"bot_uid must be 1 to {MAX_STRING_BYTES} bytes long",
        )


async def stop_answer(call: Call, fields: StopAnswerFields) -> Ok:
    await call.chats.messages.stop_answer(*target_of(call, fields), fields.bot_uid)
    return OK


async def check_question(call: Call, fields: StopAnswerFields) -> MessageShape:
    """The message whose answer a call would stop. Raises RequestRefused if the user may not stop it."""
    target = await call.chats.messages.find_question(*target_of(call, fields), fields.bot_uid)
    return shape_for_user(call.slots, call.channel_of(fields), target.message, call.uid)
