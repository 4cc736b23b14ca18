"""Resolves the channel ids of requests to stored channels, and computes WuKongIM's numeric ids."""

from typing import NamedTuple

from wukong.api.data.slots import Slots, check_id
from wukong.api.http.request import CHANNEL_ID_MISSING, CHANNEL_TYPE_ZERO, refuse_if
from wukong.channel.queries import channels_with_id
from wukong.channel.schema.ids import ChannelId, home_of, named_channel, sorted_channel, split_pair
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Settings
from wukong.channel.state import State
from wukong.constants import AGENT, GROUP, PERSON, THREAD
from wukong.limits import MAX_CHANNEL_TYPE

_LACKS_UID = "channel_id must contain both uids for a one-to-one chat, such as alice@bob"


class ChannelLog(NamedTuple):
    """One of a channel's two logs: its ordinary messages or its command messages."""

    channel: ChannelId
    is_cmd: bool


def channel_for_user(channel_id: str, channel_type: int, uid: str) -> ChannelId:
    """Resolve a channel id as a user names it (in a chat of two: the other uid) to the stored channel.

    Raises RequestRefused for an id that is too long.
    """
    channel = named_channel(channel_id, channel_type, uid)
    check_id(channel.id)
    return channel


def channel_from_stored_id(channel_id: str, channel_type: int) -> ChannelId:
    """Build the ChannelId of a request's stored id: a group's id, or both uids of a chat of two in any order."""
    return sorted_channel(check_id(channel_id), channel_type)


def log_from_stored_id(channel_id: str, channel_type: int, settings: Settings) -> ChannelLog:
    """Resolve a request's stored channel id to the channel's messages or, with the command suffix, its commands."""
    plain, is_cmd = strip_command_suffix(channel_id, channel_type, settings.cmd_suffix)
    return ChannelLog(channel_from_stored_id(plain, channel_type), is_cmd)


def log_for_user(channel_id: str, channel_type: int, uid: str, settings: Settings) -> ChannelLog:
    """Resolve a channel id as a user names it to the channel's messages or, with the command suffix, its commands."""
    plain, is_cmd = strip_command_suffix(channel_id, channel_type, settings.cmd_suffix)
    return ChannelLog(channel_for_user(plain, channel_type, uid), is_cmd)


def with_both_uids(channel_id: str, channel_type: int, uid: str) -> str:
    """Convert a user's id of a thread in a one-to-one chat to the stored one. All other ids stay as they are."""
    return named_channel(channel_id, channel_type, uid).id if uid and channel_type == THREAD else channel_id


def parse_channel(channel_id: str, channel_type: int) -> ChannelId:
    """Validate a stored channel id and type from an import, a restore or an operator, and return the ChannelId.

    Refuses a missing id and an invalid type.
    """
    refuse_if(not channel_id.strip(), CHANNEL_ID_MISSING)
    return channel_from_stored_id(channel_id, check_channel_type(channel_type))


def parse_operator_channel(channel_id: str, channel_type: int) -> ChannelId:
    """Validate a stored channel id and type that an operator typed; refuses a chat of two with only one uid.

    `alice@` is valid, because versions before 0.14 stored her replies to the system account there.
    """
    channel = parse_channel(channel_id, channel_type)
    chat = home_of(channel)
    refuse_if(chat.type == PERSON and ("@" not in chat.id or chat.id == "@"), _LACKS_UID)
    return channel


async def resolve_operator_channel(
    slots: Slots, channel_id: str, channel_type: int, *, is_type_named: bool = False
) -> ChannelId:
    """Parse a channel as `parse_operator_channel` does, and check it with `refuse_mistaken_channel`."""
    channel = parse_operator_channel(channel_id, channel_type)
    refuse_mistaken_channel(await slots.read(channel.id), channel, is_type_named=is_type_named)
    return channel


def refuse_mistaken_channel(state: State, channel: ChannelId, *, is_type_named: bool = False) -> None:
    """Refuse a channel that does not exist if the caller has evidently forgotten its type or its second uid.

    Only the type of a group can be unintended, because it is the default of commands, SDKs and the console.
    is_type_named: the request has `channel_type`, so it may mean a future group with the id of another chat.
    """
    if channel.type == GROUP and (not is_type_named or "@" in channel.id):
        check_real_type(state, channel)
    elif channel.type == PERSON and not all(split_pair(channel.id)):
        refuse_if(not is_in_use(state, channel), _LACKS_UID)
    elif channel.type == AGENT and "@" not in channel.id:
        refuse_if(not is_in_use(state, channel), "channel_id must be USER@AGENT for a chat with an agent")


def check_real_type(state: State, channel: ChannelId) -> str:
    """Refuse a setting for a channel that does not exist if another type has its id; the caller forgot the type.

    Returns a hint if no channel has the id, because a back end may create the channel afterwards, and else "".
    """
    if is_in_use(state, channel):
        return ""
    # Only an import can create a group with such an id.
    refuse_if(
        channel.type == GROUP and "@" in channel.id,
        "no group has this channel_id; specify channel_type 1 for a one-to-one chat, or 11 for a chat with an agent",
    )
    # Type 1 with this id would be a user's own record.
    others = [each for each in channels_with_id(state, channel.id) if each.type != PERSON and is_in_use(state, each)]
    types = " or ".join(str(each.type) for each in others)
    missing = f"no channel of type {channel.type} has this channel_id"
    refuse_if(
        bool(others),
        f"{missing}, but a channel of type {types} does; specify that channel_type, or create the channel first",
    )
    return f"So far, {missing}. The setting applies once you create the channel."


def is_in_use(state: State, channel: ChannelId) -> bool:
    """Whether a channel was created or has messages. A mute or slow mode alone also gives it a row."""
    head = state.peek_head(channel_part(channel))
    return head is not None and bool(head.known or head.last_seq or head.cmd_seq)


def check_channel_type(channel_type: int) -> int:
    refuse_if(channel_type == 0, CHANNEL_TYPE_ZERO)
    refuse_if(not 0 < channel_type <= MAX_CHANNEL_TYPE, "channel_type must be 1 to 255")
    return channel_type


def strip_command_suffix(channel_id: str, channel_type: int, suffix: str) -> tuple[str, bool]:
    """Return a channel id without the suffix that selects command messages, and whether it had the suffix.

    Uids may end with the suffix, so ids of persons and agents stay.
    """
    if channel_type in (PERSON, AGENT) or not channel_id.endswith(suffix):
        return channel_id, False
    return channel_id.removesuffix(suffix), True


def fnv1a_64(data: bytes) -> int:
    """FNV-1a hash, from which WuKongIM derives numeric ids of lists and names."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value
