"""The calls `mute` and `unmute`, with which a moderator silences a member of their chat for a time."""

from typing import Annotated

import msgspec

from wukong.api.chats.actor import refuse_for
from wukong.api.chats.reader import open_chat
from wukong.api.data.slots import check_format
from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import ChatFields
from wukong.channel.commands import MuteAsModerator
from wukong.channel.formats import CHAT_RULES_FORMAT
from wukong.channel.users.moderators import check_mute
from wukong.limits import MAX_MODERATOR_MUTE_S, MAX_STRING_BYTES


class UnmuteFields(ChatFields, kw_only=True):
    uid: str

    def __post_init__(self) -> None:
        refuse_if(not 0 < len(self.uid.encode()) <= MAX_STRING_BYTES, f"uid has 1 to {MAX_STRING_BYTES} bytes")


class MuteFields(UnmuteFields, kw_only=True):
    seconds: Annotated[int, msgspec.Meta(ge=1, le=MAX_MODERATOR_MUTE_S)]


async def set_mute(call: Call, fields: UnmuteFields) -> Ok:
    """Mute a member, or without `seconds` lift their mute."""
    command = await prepare_mute(call, fields)
    refuse_for((await call.slots.execute(command.channel.id, command)).reason)
    return OK


async def prepare_mute(call: Call, fields: UnmuteFields) -> MuteAsModerator:
    """The command for a call. Raises RequestRefused if this node's state refuses it, so that it needs no log entry."""
    access = (await open_chat(call.slots, call.channel_of(fields), call.actor)).access
    # Before the role is judged, because nobody has it in older formats.
    check_format(access.state, CHAT_RULES_FORMAT)
    seconds = fields.seconds if isinstance(fields, MuteFields) else 0
    refuse_for(check_mute(access, fields.uid, seconds))
    return MuteAsModerator(access.channel, fields.uid, call.uid, seconds)
