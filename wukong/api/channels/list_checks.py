"""Refuses changes of channels, their members and their lists that can't do what the caller meant.

A doubtful request that a working back end may send gets a hint instead. A hint never quotes the request, because it is
sent in a header and logged. The checks of bodies are for `Operation.check_body`.
"""

import re
from itertools import batched
from typing import Any, Final

from wukong.api.data.channel_names import is_in_use
from wukong.api.data.slots import Slots, check_id, thread_refusal
from wukong.api.http.hints import PARSED_LIMIT_BYTES, describe_stray_blank, read_fields
from wukong.api.http.request import refuse_if
from wukong.channel.permissions import WITHOUT_CHANNEL_FLAGS, checks_senders_as_v3
from wukong.channel.schema.ids import ChannelId, thread_of
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import AGENT, GROUP, PERSON, TEMP, ChannelType
from wukong.errors import RequestRefused
from wukong.protocol.packets import is_valid_uid
from wukong.util.work_queue import TimeSlice

_UIDS_PER_STEP: Final = 1_000
_LIST_NAME: Final = re.compile(r"(subscriber|member|participant|user|uid)s?(_?u?ids?)?(_?list)?")
_FLAGS: Final = ("large", "ban", "disband", "send_ban", "allow_stranger")
_CHANGE_MEMBERS: Final = "change members with /channel/subscriber_add or /channel/subscriber_remove"


# -- the body --


async def check_creation(body: Any, data: bytes) -> str:
    """Check a request that creates a channel, with or without members."""
    return await _check_optional_list(body, data, replaces=body.reset == 1)


async def check_replacement(body: Any, data: bytes) -> str:
    """Check a request that replaces a denylist or allowlist."""
    return await _check_optional_list(body, data, replaces=True)


async def check_addition(body: Any, data: bytes) -> str:
    """Check a request that needs members. Its handler refuses a list without uids, with the text of WuKongIM."""
    fields = read_fields(data)
    _refuse_ignored_options(body, fields)
    _refuse_ignored_type(body, fields)
    return await _check_uids(body, is_removal=False)


async def check_denylist_addition(body: Any, data: bytes) -> str:
    """Check a request that adds to a denylist. An ignored option must not keep the users from being stopped."""
    hint = await _check_uids(body, is_removal=False)
    has_reset = read_fields(data).get("reset")
    return "`reset` was ignored. To replace the list, use /channel/blacklist_set." if has_reset else hint


async def check_allowlist_addition(body: Any, data: bytes) -> str:
    """Check a request that adds to an allowlist."""
    refuse_if(bool(read_fields(data).get("reset")), "this endpoint has no `reset`; use /channel/whitelist_set")
    return await _check_uids(body, is_removal=False)


async def check_removal(body: Any, data: bytes) -> str:
    """Check a request that removes the listed users."""
    _refuse_ignored_type(body, read_fields(data))
    return await _check_uids(body, is_removal=True)


async def check_clearing(body: Any, data: bytes) -> str:
    """Check a request that removes everyone."""
    _refuse_thread(body)
    refuse_if(
        _lists_users(read_fields(data)) or len(data) > PARSED_LIMIT_BYTES,
        "this endpoint removes everyone, so it takes no list; to remove some users, use the endpoint without `_all`",
    )
    return ""


async def check_disbanding(body: Any, data: bytes) -> str:
    """Check a request that disbands a channel."""
    refuse_if(
        _lists_users(read_fields(data)) or len(data) > PARSED_LIMIT_BYTES,
        f"this endpoint disbands the whole channel, so it takes no list; {_CHANGE_MEMBERS}",
    )
    return ""


async def check_flags(body: Any, data: bytes) -> str:
    """Check a request that only sets a channel's flags. Back ends may send it the same body as to /channel."""
    if not _lists_users(fields := read_fields(data)):
        return ""
    _refuse_thread(body)
    refuse_if(fields.keys().isdisjoint(_FLAGS), f"this endpoint only sets flags; {_CHANGE_MEMBERS}")
    return f"The listed users were ignored; {_CHANGE_MEMBERS}."


def _refuse_thread(body: Any) -> None:
    if thread_of(body.channel) is not None:
        raise thread_refusal()


async def _check_optional_list(body: Any, data: bytes, *, replaces: bool) -> str:
    """Check a request whose list may be omitted or null, which is how Go writes an empty one."""
    fields = read_fields(data)
    name, uids = _get_list(body)
    _refuse_ignored_options(body, fields)
    if uids:
        return await _check_uids(body, is_removal=False, needs_uid=replaces)
    # Only a list makes a body too long to be parsed again.
    is_misnamed = len(data) > PARSED_LIMIT_BYTES or _lists_users(fields)
    is_doubtful = fields.get(name) is None and any(
        isinstance(value, list) or (isinstance(value, str) and _LIST_NAME.fullmatch(field))
        for field, value in fields.items()
        if value
    )
    refuse_if(
        is_misnamed or (is_doubtful and replaces),
        f"the request has uids in an unknown field; put them in `{name}`, or omit that field for an empty list",
    )
    return f"No member was added, because unknown fields are ignored. Put uids in `{name}`." if is_doubtful else ""


def _get_list(body: Any) -> tuple[str, list[str]]:
    return ("uids", body.uids) if hasattr(body, "uids") else ("subscribers", body.subscribers)


def _lists_users(fields: dict[str, Any]) -> bool:
    return any(
        value and isinstance(value, list | dict) and _LIST_NAME.fullmatch(name) for name, value in fields.items()
    )


def _refuse_ignored_options(body: Any, fields: dict[str, Any]) -> None:
    for option in ("reset", "temp_subscriber"):
        refuse_if(getattr(body, option, 0) not in (0, 1), f"`{option}` must be 0 or 1")
    refuse_if(
        bool(fields.get("temp_subscriber")) and hasattr(body, "reset") and not hasattr(body, "temp_subscriber"),
        "this endpoint has no `temp_subscriber`; add temporary members with /channel/subscriber_add",
    )


def _refuse_ignored_type(body: Any, fields: dict[str, Any]) -> None:
    if not hasattr(body, "channel_type"):
        refuse_if(
            fields.get("channel_type") not in (None, 0, TEMP),
            f"this endpoint only changes temporary channels (type {TEMP}); for others, {_CHANGE_MEMBERS}",
        )
    elif not body.channel_type:
        refuse_if(fields.get("channeltype") not in (None, 0, GROUP), "write `channel_type` with an underscore")


async def _check_uids(body: Any, *, is_removal: bool, needs_uid: bool = False) -> str:
    """Refuse a list in which no user can log in, and else write a hint about its first unusable uid.

    needs_uid: also refuse a list that has only blank uids."""
    name, uids = _get_list(body)
    hint, has_usable, has_unusable, time_slice = "", False, False, TimeSlice()
    for batch in batched(uids, _UIDS_PER_STEP):
        for uid in batch:
            if not uid.strip():
                hint = hint or f"`{name}` contains null or a blank string, which was skipped."
            # Removing a uid that can't log in corrects the mistake.
            elif is_removal or is_valid_uid(uid):
                hint, has_usable = hint or describe_stray_blank(name, uid), True
            else:
                hint, has_unusable = hint or f"`{name}` contains a uid with @, # or &, which can't log in.", True
        await time_slice.yield_if_expired()
    refuse_if(
        not has_usable and (has_unusable or needs_uid),
        f"nobody in `{name}` can log in, because a uid must not be blank or contain @, # or &; use the ids of your "
        "database, not email addresses",
    )
    return hint


# -- the channel --


async def refuse_wrong_type(slots: Slots, channel: ChannelId) -> None:
    """Refuse a change that needs an existing channel, if it has no rows and its id belongs to another type."""
    state, part = slots.local_state(check_id(channel.id)), channel_part(channel)
    if state.peek_head(part) is not None:
        return
    # This node may not have applied the channel's creation yet.
    if (await slots.read(channel.id)).peek_head(part) is None and (hint := describe_wrong_channel(slots, channel)):
        raise RequestRefused(hint)


def describe_wrong_channel(slots: Slots, channel: ChannelId, *, outcome: str = "") -> str:
    """Write the hint for a channel that doesn't exist, if its id belongs to another type; otherwise "".

    outcome: the result of a request that needs an existing channel. With it, every missing channel gets a hint.
    """
    state = slots.local_state(channel.id)
    # A user's own lists need no channel.
    if (channel.type == PERSON and "@" not in channel.id) or is_in_use(state, channel):
        return ""
    others = [kind for kind in ChannelType if kind != PERSON and is_in_use(state, ChannelId(kind, channel.id))]
    missing = f"No channel of type {channel.type} had this `channel_id`"
    if others:
        return f"{missing}. If you meant the channel of type {others[0]}, specify that `channel_type`."
    if "@" in channel.id and channel.type not in (PERSON, AGENT):
        return f"{missing}. If you meant a one-to-one chat, specify `channel_type` {PERSON}."
    return f"{missing}, so {outcome}. Check the id and `channel_type`." if outcome else ""


def describe_ignored_flags(slots: Slots, channel: ChannelId, *, bans: bool = False, closes: bool) -> str:
    """Write the hint for flags that the channel's type ignores, or "". closes: `disband` or `send_ban` is set."""
    if channel.type not in WITHOUT_CHANNEL_FLAGS or not (bans or closes):
        return ""
    if checks_senders_as_v3(slots.settings):
        advice = f"Users can still send, because channels of type {channel.type} ignore `ban`. Use `send_ban` instead."
        return "" if closes else advice
    return (
        f"Users can still send, because `ban`, `disband` and `send_ban` don't stop messages in channels of type "
        f"{channel.type}. To stop a user, use /user/mute with this channel."
    )
