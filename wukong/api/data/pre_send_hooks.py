"""Pre-send hooks for messages that are sent or edited through the HTTP API, and for users' reactions."""

from contextlib import suppress

import msgspec

from wukong.channel.commands import SendMessage
from wukong.channel.permissions import is_system
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.channel.state import State
from wukong.constants import NO_PERSIST, SYNC_ONCE, DeviceFlag
from wukong.errors import RequestRefused, Unavailable
from wukong.limits import MAX_EMOJI_BYTES
from wukong.pre_send_hooks.messages import HookFailed, HookRequest
from wukong.pre_send_hooks.pipeline import STORE, Decision, PreSendHooks


class _Text(msgspec.Struct, frozen=True, kw_only=True):
    """The payload of a text message in WuKongIM's SDKs."""

    type: object = 1
    content: str


async def run_pre_send_hooks(
    hooks: PreSendHooks, command: SendMessage, channel_id: str, *, from_backend: bool
) -> Decision:
    """Ask the pre-send hooks whether to store, change or refuse a message from the API, a plugin or the console.

    channel_id: as it is in the request. Raises Unavailable if a hook that must answer does not.
    """
    request = HookRequest(
        from_uid=command.from_uid,
        device_id="",
        device_flag=DeviceFlag.SYSTEM,
        channel_id=channel_id,
        channel_type=command.channel.type,
        client_msg_no=command.client_msg_no,
        no_persist=int(bool(command.flags & NO_PERSIST)),
        sync_once=int(bool(command.flags & SYNC_ONCE)),
        payload=command.payload,
        from_backend=from_backend or msgspec.UNSET,
        channel=command.channel,
        is_cmd=command.is_cmd,
    )
    return await _run(hooks, request)


async def run_hooks_for_edit(
    hooks: PreSendHooks, state: State, channel: ChannelId, message: Message, payload: bytes, *, from_backend: bool
) -> bytes:
    """Let the hooks check the new payload of a message as if its author sent it now. Returns the payload to store.

    Raises RequestRefused if a hook refuses it, and Unavailable if a hook that must answer does not.
    """
    request = HookRequest(
        from_uid=message.from_uid,
        device_id="",
        device_flag=DeviceFlag.SYSTEM,
        channel_id=shown_id(channel, message.from_uid),
        channel_type=channel.type,
        client_msg_no=message.client_msg_no,
        no_persist=0,
        sync_once=0,
        payload=payload,
        from_backend=from_backend or msgspec.UNSET,
        edited=True,
        edited_seq=message.message_seq,
        channel=channel,
        is_user_change=not is_system(state, message.from_uid),
    )
    decision = await _run(hooks, request)
    if decision.reason:
        text = f"a pre-send hook rejected the new payload (reason {decision.reason})"
        raise RequestRefused(text, status=403, error_code="message_refused", reason=decision.reason)
    return payload if decision.payload is None else decision.payload


async def run_hooks_for_reaction(hooks: PreSendHooks, state: State, channel: ChannelId, uid: str, text: str) -> str:
    """Let the hooks check a user's reaction as if it were a text message. Returns the reaction to store.

    Raises RequestRefused if a hook refuses it, and Unavailable if a hook that must answer does not.
    """
    request = HookRequest(
        from_uid=uid,
        device_id="",
        device_flag=DeviceFlag.SYSTEM,
        channel_id=shown_id(channel, uid),
        channel_type=channel.type,
        client_msg_no="",
        no_persist=0,
        sync_once=0,
        payload=msgspec.json.encode(_Text(content=text)),
        reaction=True,
        channel=channel,
        is_user_change=not is_system(state, uid),
    )
    decision = await _run(hooks, request)
    if decision.reason:
        why = f"rejected the reaction (reason {decision.reason})"
    elif decision.payload is None:
        return text
    else:
        with suppress(ValueError, RecursionError):
            changed = msgspec.json.decode(decision.payload, type=_Text).content
            if 0 < len(changed.encode()) <= MAX_EMOJI_BYTES:
                return changed
        why = f"returned an invalid reaction; it must be a string of 1 to {MAX_EMOJI_BYTES} bytes"
    raise RequestRefused(f"a pre-send hook {why}", status=403, error_code="message_refused", reason=decision.reason)


async def _run(hooks: PreSendHooks, request: HookRequest) -> Decision:
    request = request.in_parent(request.channel)
    if not hooks.applies_to(request):
        return STORE
    try:
        return await hooks.run(request)
    except HookFailed as failure:
        raise Unavailable(str(failure)) from None
