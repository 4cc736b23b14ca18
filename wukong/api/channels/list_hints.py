"""Hints for accepted changes of channels, their members and their lists that probably don't do what the caller meant.

A hint never quotes the request, because it is sent in a header and logged.
"""

import re
from itertools import batched
from typing import Any, Final

from wukong.api.data.channel_names import is_in_use
from wukong.api.data.slots import Slots
from wukong.api.http.hints import PARSED_LIMIT_BYTES, describe_stray_blank, read_fields
from wukong.channel.permissions import WITHOUT_CHANNEL_FLAGS, checks_senders_as_v3
from wukong.channel.schema.ids import ChannelId
from wukong.constants import AGENT, GROUP, PERSON, TEMP, ChannelType
from wukong.protocol.packets import is_valid_uid
from wukong.util.work_queue import TimeSlice

_UIDS_PER_STEP: Final = 1_000
_LIST_NAME: Final = re.compile(r"(subscriber|member|user|uid)(_?u?id)?s?")


# -- the body --


async def describe_addition(body: Any, data: bytes) -> str:
    """Write the hint for a request that adds or replaces users; "" if it looks right. data: the body as it was sent."""
    fields = read_fields(data)
    name, uids = _get_list(body)
    # Only a list makes a body too long to be parsed again.
    if not uids and (len(data) > PARSED_LIMIT_BYTES or _has_misnamed_list(fields, name)):
        effect = " With `reset`, that removed all members." if getattr(body, "reset", 0) == 1 else ""
        return f"The list was treated as empty, because unknown fields are ignored.{effect} Put the uids in `{name}`."
    for flag in ("reset", "temp_subscriber"):
        if getattr(body, flag, 0) not in (0, 1):
            return f"`{flag}` was ignored, because only the value 1 enables it."
    if fields.get("temp_subscriber") and not hasattr(body, "temp_subscriber"):
        return "`temp_subscriber` was ignored. Add temporary members with /channel/subscriber_add."
    return _describe_ignored_type(body, fields) or await _describe_uids(body, is_removal=False)


async def describe_list_addition(body: Any, data: bytes) -> str:
    """Write the hint for a request that adds to a denylist or allowlist; "" if it looks right."""
    if read_fields(data).get("reset"):
        return "`reset` was ignored. To replace the list, use the endpoint that ends in `_set`."
    return await _describe_uids(body, is_removal=False)


async def describe_removal(body: Any, data: bytes) -> str:
    """Write the hint for a request that removes the listed users; "" if it looks right."""
    return _describe_ignored_type(body, read_fields(data)) or await _describe_uids(body, is_removal=True)


async def describe_clearing(body: Any, data: bytes) -> str:
    """Write the hint for a request that removes everyone; "" unless it lists users."""
    if not _lists_users(data):
        return ""
    return "Everyone was removed, not only the listed users. To remove some users, use the endpoint without `_all`."


async def describe_ignored_members(body: Any, data: bytes) -> str:
    """Write the hint for a request that only sets a channel's flags; "" unless it lists users."""
    if not _lists_users(data):
        return ""
    return "The listed users were ignored. Change members with /channel/subscriber_add or /channel/subscriber_remove."


def _get_list(body: Any) -> tuple[str, list[str]]:
    return ("uids", body.uids) if hasattr(body, "uids") else ("subscribers", body.subscribers)


def _lists_users(data: bytes) -> bool:
    fields = read_fields(data)
    return any(isinstance(fields.get(name), list) and fields[name] for name in ("subscribers", "uids"))


def _has_misnamed_list(fields: dict[str, Any], right_name: str) -> bool:
    """Whether another field seems to contain the uids. An omitted list alone is valid, as Go omits empty lists."""
    return fields.get(right_name) is None and any(
        isinstance(value, list) or (isinstance(value, str) and _LIST_NAME.fullmatch(name))
        for name, value in fields.items()
        if value
    )


def _describe_ignored_type(body: Any, fields: dict[str, Any]) -> str:
    if not hasattr(body, "channel_type"):
        if fields.get("channel_type") not in (None, 0, TEMP):
            return f"`channel_type` was ignored, because this endpoint only changes temporary channels (type {TEMP})."
    elif not fields.get("channel_type") and fields.get("channeltype") not in (None, 0, GROUP):
        return "`channelType` was ignored, so the request applied to a group. Name the field `channel_type`."
    return ""


async def _describe_uids(body: Any, *, is_removal: bool) -> str:
    name, uids = _get_list(body)
    time_slice = TimeSlice()
    for batch in batched(uids, _UIDS_PER_STEP):
        for uid in batch:
            if not uid.strip():
                return f"`{name}` contains null or a blank string, which was skipped. Check that every user has a uid."
            # Removing such a uid corrects the mistake.
            if not is_removal and not is_valid_uid(uid):
                return f"`{name}` contains a uid with @, # or &, which can't log in. Use ids, not email addresses."
            if hint := describe_stray_blank(name, uid):
                return hint
        await time_slice.yield_if_expired()
    return ""


# -- the channel --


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
