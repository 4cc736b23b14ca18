"""Conversions between a chat's id in the client's messages and positions, and its ids in requests and responses."""

from collections.abc import Mapping

from wukong.client.requests import Json
from wukong.constants import AGENT, PERSON, SYSTEM_UID


def history_id(channel_id: str, channel_type: int) -> str:
    """Return a channel's id for a request: unchanged, except that "" (the system account's chat) becomes its uid."""
    return SYSTEM_UID if channel_type == PERSON and channel_id == "" else channel_id


def channel_id_of(listed_id: str, channel_type: int) -> str:
    """Return a channel's id as messages have it: the reverse of `history_id`."""
    return "" if (listed_id, channel_type) == (SYSTEM_UID, PERSON) else listed_id


def with_history_ids(body: Mapping[str, object]) -> Json:
    """Copy the body of a user call, and apply `history_id` to the chats that it names."""
    fields: Json = dict(body)
    if "channel_id" in fields:
        fields["channel_id"] = history_id(fields["channel_id"], fields.get("channel_type", 0))
    if isinstance(chats := fields.get("chats"), list | tuple):
        fields["chats"] = [with_history_ids(each) if isinstance(each, Mapping) else each for each in chats]
    return fields


def position_id(sent_id: str, channel_type: int, uid: str) -> str | None:
    """Return the id under which a user receives the chat that a SEND has named, such as `bob` for `alice@bob`.

    Returns None for an agent's chat with another user, in which the sender has no position.
    """
    first, at, second = sent_id.partition("@")
    if at and channel_type == AGENT:
        return second if first == uid else None
    if at and channel_type == PERSON:
        sent_id = second if first == uid else first
    return channel_id_of(sent_id, channel_type)


def is_stray_chat(listed_id: str, channel_type: int) -> bool:
    """Whether a chat is the one in which WuKongIM stores SENDs to "", apart from the system account's chat."""
    return not listed_id and channel_type == PERSON
