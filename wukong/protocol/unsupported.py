"""Refuses the fields, routes and channels of WuKongIM v3's threads and agent groups, which Wukong does not have.

Ignoring them would send a thread's reply to the whole chat, or create a group without its members.
"""

import re
from typing import Any, Final

from wukong.errors import RequestRefused

_AGENT_GROUP: Final = 12
_THREAD: Final = 13
UNSUPPORTED_TYPES: Final = frozenset({_AGENT_GROUP, _THREAD})
_THREAD_ID: Final = re.compile(r"t1/(?:1|2|12)/[1-9][0-9]*/[\w-]+", re.ASCII)

_TEXT: Final = "Wukong does not support threads and agent groups"
_NO_THREADS: Final = "send replies to the chat itself"
_NO_AGENT_GROUPS: Final = "use a group (type 2) with `subscribers`, and add agents as members or bots"
UNSUPPORTED_FIELDS: Final = {
    "thread_root_message_id": _NO_THREADS,
    **dict.fromkeys(("member_specs", "agent_group_policy", "agent_routing", "wake_uids", "wake_all"), _NO_AGENT_GROUPS),
}
_ROUTES: Final = {
    "/channel/thread/summaries": _NO_THREADS,
    "/channel/members": _NO_AGENT_GROUPS,
    "/channel/member_attributes": _NO_AGENT_GROUPS,
}
_REMOVALS: Final = (
    "/channel/delete",
    "/channel/subscriber_remove",
    "/channel/subscriber_remove_all",
    "/conversations/delete",
    "/message/erase",
)


def refuse_field(name: str, value: Any) -> None:
    """Raise RequestRefused for one of UNSUPPORTED_FIELDS, unless it is empty, as a typed backend sends it unused."""
    if any(value.values()) if isinstance(value, dict) else value:
        raise RequestRefused(_TEXT, hint=f"Remove `{name}`. Instead, {UNSUPPORTED_FIELDS[name]}.")


def refuse_route(path: str) -> None:
    """Raise RequestRefused if a path that has no route belongs to threads or agent groups."""
    if path in _ROUTES:
        raise RequestRefused(_TEXT, hint=f"{path} is not available. Instead, {_ROUTES[path]}.")


def checks_channels(path: str) -> bool:
    """Whether a backend's route refuses these channels. Removals work, because an import may have stored some."""
    return path.startswith(("/channel", "/message", "/conversation")) and path not in _REMOVALS


def is_unsupported(channel_id: str, channel_type: int, *, follows_v3: bool) -> bool:
    """Whether a channel is a thread or an agent group.

    With `wukong.apiVersion: 2`, apps may use both types for their own channels, so only a thread's id reveals one."""
    if follows_v3:
        return channel_type in UNSUPPORTED_TYPES
    return channel_type == _THREAD and _THREAD_ID.fullmatch(channel_id) is not None


def refuse_channel(channel_id: str, channel_type: int, *, follows_v3: bool) -> None:
    """Raise RequestRefused for a thread or an agent group."""
    if is_unsupported(channel_id, channel_type, follows_v3=follows_v3):
        kind, advice = ("a thread", _NO_THREADS) if channel_type == _THREAD else ("an agent group", _NO_AGENT_GROUPS)
        raise RequestRefused(_TEXT, hint=f"`channel_type` {channel_type} is {kind} of WuKongIM v3. Instead, {advice}.")
