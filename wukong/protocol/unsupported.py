"""Refuses the fields, routes and channels of WuKongIM v3's agent groups, which Wukong does not have.

Ignoring them would create a group without its members.
"""

from typing import Any, Final

from wukong.errors import RequestRefused

_TEXT: Final = "Wukong does not support agent groups"
_ADVICE: Final = "Instead, use a group (type 2) with `subscribers`, and add agents as members or bots."
UNSUPPORTED_FIELDS: Final = ("member_specs", "agent_group_policy", "agent_routing", "wake_uids", "wake_all")
_ROUTES: Final = ("/channel/members", "/channel/member_attributes")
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
        raise RequestRefused(_TEXT, hint=f"Remove `{name}`. {_ADVICE}")


def refuse_route(path: str) -> None:
    """Raise RequestRefused if a path that has no route belongs to agent groups."""
    if path in _ROUTES:
        raise RequestRefused(_TEXT, hint=f"{path} is not available. {_ADVICE}")


def checks_channels(path: str) -> bool:
    """Whether a backend's route refuses these channels. Removals work, because an import may have stored some."""
    return path.startswith(("/channel", "/message", "/conversation")) and path not in _REMOVALS


def agent_group_refusal() -> RequestRefused:
    """Build the refusal of type 12 with `wukong.apiVersion: 3`. With version 2, it is an ordinary group."""
    return RequestRefused(_TEXT, hint=f"`channel_type` 12 is an agent group of WuKongIM v3. {_ADVICE}")
