"""Pre-send hooks for bots: their answers are checked like messages from the HTTP API."""

from wukong.bots.reply_writer import ReplyWriter
from wukong.bots.response_parser import BadResponse
from wukong.channel.schema.ids import shown_id
from wukong.constants import DeviceFlag
from wukong.pre_send_hooks.messages import HookFailed, HookRequest
from wukong.pre_send_hooks.pipeline import PreSendHooks


def is_answer_checked(hooks: PreSendHooks, reply: ReplyWriter) -> bool:
    """Whether a pre-send hook checks a bot's answer. If so, the answer cannot be streamed."""
    return hooks.applies_to(_make_request(reply, b""))


async def check_answer(hooks: PreSendHooks, reply: ReplyWriter, payload: bytes) -> tuple[bytes, int]:
    """Run the pre-send hooks on a bot's answer. Returns the payload to store, and the reason of a refusal or 0.

    Raises BadResponse if a hook fails that must approve each message.
    """
    try:
        decision = await hooks.run(_make_request(reply, payload))
    except HookFailed as failure:
        raise BadResponse(str(failure)) from None
    return decision.payload or payload, decision.reason


def _make_request(reply: ReplyWriter, payload: bytes) -> HookRequest:
    uid, channel = reply.uid, reply.question.channel
    return HookRequest(
        from_uid=uid,
        device_id="",
        device_flag=DeviceFlag.SYSTEM,
        channel_id=shown_id(channel, uid),
        channel_type=channel.type,
        client_msg_no=reply.client_msg_no,
        no_persist=0,
        sync_once=0,
        payload=payload,
        channel=channel,
    ).in_parent(channel)
