"""The switches that a user can turn on for a chat, such as `muted`. preferences.py has their rule."""

from collections.abc import Callable, Mapping
from typing import Annotated, Any, Final, cast

import msgspec

from wukong.channel.commands import CHECK_NONE, SetChat
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import UserRow

CHAT_SWITCHES: Final[Mapping[str, str]] = {
    "muted": "The user has muted the chat, so msg.offline lists them in `muted_uids`",
    "pinned": "The user has pinned the chat to the top of their list",
    "archived": "The user has archived the chat. It stays archived when a new message arrives",
}
"""Name -> description. Requests and responses follow this list. apply accepts any name, so a further switch needs no
new format."""


def build_set_chat(channel: ChannelId, uid: str, switches: Mapping[str, bool], check: int = CHECK_NONE) -> SetChat:
    """Make the command that sets these switches. Only with others than `muted` and `pinned` does it need format 10."""
    others = dict(switches)
    muted, pinned = others.pop("muted", None), others.pop("pinned", None)
    return SetChat(channel, uid, muted, pinned, check, sorted(others.items()))


def with_switches[S: msgspec.Struct](kind: Any, default: Any, description: str = "{}") -> Callable[[type[S]], type[S]]:
    """A decorator that gives a request or a response a field of this type for each switch.

    description: of each field, with {} for that of its switch."""

    def extend(struct: type[S]) -> type[S]:
        fields = [(name, Annotated[kind, description.format(text)], default) for name, text in CHAT_SWITCHES.items()]
        options: dict[str, Any] = {"module": struct.__module__, "namespace": {"__doc__": struct.__doc__}}
        return cast(type[S], msgspec.defstruct(struct.__name__, fields, bases=(struct,), kw_only=True, **options))

    return extend


def requested_switches(request: msgspec.Struct) -> dict[str, Any]:
    """The values that a request with the fields of `with_switches` has, without those that are None."""
    return {name: value for name in CHAT_SWITCHES if (value := getattr(request, name)) is not None}


def add_switches[S: msgspec.Struct](response: S, row: UserRow | None, value: Any) -> S:
    """Set a response's fields of `with_switches` to this value, for each switch that the user has turned on."""
    if row is None or row.preferences is None:
        return response
    return msgspec.structs.replace(response, **{name: value for name in row.switches_on if name in CHAT_SWITCHES})
