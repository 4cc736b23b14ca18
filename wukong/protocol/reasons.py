"""Reason codes of CONNACK, SENDACK, DISCONNECT and SUBACK."""

from enum import IntEnum

from wukong.constants import AGENT, PERSON


class ReasonCode(IntEnum):
    """Result code of a packet; success is 1. Packets contain plain ints, because plugins may answer any number."""

    UNKNOWN = 0
    SUCCESS = 1
    AUTH_FAIL = 2
    SUBSCRIBER_NOT_EXIST = 3
    IN_BLACKLIST = 4
    CHANNEL_NOT_EXIST = 5
    USER_NOT_ON_NODE = 6
    SENDER_OFFLINE = 7
    MSG_KEY_ERROR = 8
    PAYLOAD_DECODE_ERROR = 9
    FORWARD_SEND_PACKET_ERROR = 10
    NOT_ALLOW_SEND = 11
    CONNECT_KICK = 12
    NOT_IN_WHITELIST = 13
    QUERY_TOKEN_ERROR = 14
    SYSTEM_ERROR = 15
    CHANNEL_ID_ERROR = 16
    NODE_MATCH_ERROR = 17
    NODE_NOT_MATCH = 18
    BAN = 19
    NOT_SUPPORT_HEADER = 20
    CLIENT_KEY_IS_EMPTY = 21
    RATE_LIMIT = 22
    NOT_SUPPORT_CHANNEL_TYPE = 23
    DISBAND = 24
    SEND_BAN = 25
    CHANNEL_DELETING = 26
    PROTOCOL_UPGRADE_REQUIRED = 27
    IDEMPOTENCY_CONFLICT = 28
    MESSAGE_SEQ_EXHAUSTED = 29
    SLOW_MODE = 90
    """Not in WuKongIM, whose codes may grow from 30 on. Those from 100 on belong to back ends."""
    TOO_MANY_MENTIONS = 91


def reason_text(code: int) -> str:
    """Name of a reason code in WuKongIM's SDKs, such as `ReasonAuthFail` for 2; `Reason77` for an unknown code."""
    try:
        name = ReasonCode(code).name
    except ValueError:
        return f"Reason{code}"
    return "Reason" + "".join(word.capitalize() for word in name.split("_"))


def v3_reason_text(code: int) -> str:
    """Name of a reason code as WuKongIM v3 spells it in JSON-RPC errors; `UNKNOWN[77]` for an unknown code."""
    return reason_text(code).replace("ChannelId", "ChannelID") if code in ReasonCode else f"UNKNOWN[{code}]"


_REFUSALS: dict[int, str] = {
    ReasonCode.SUBSCRIBER_NOT_EXIST: "the sender is not a member of the channel",
    ReasonCode.IN_BLACKLIST: "the sender is on the channel's denylist",
    ReasonCode.CHANNEL_NOT_EXIST: "the group, or the root of the thread, does not exist",
    ReasonCode.PAYLOAD_DECODE_ERROR: "the payload is too large or cannot be read",
    ReasonCode.NOT_ALLOW_SEND: "only moderators may post in the channel, or a pre-send hook has refused the message",
    ReasonCode.NOT_IN_WHITELIST: "the channel has an allowlist, and the sender is not on it",
    ReasonCode.BAN: "the channel is banned",
    ReasonCode.NOT_SUPPORT_CHANNEL_TYPE: (
        "clients may not send to this channel type (wukong.clientChannelTypes), or the server does not have it yet"
    ),
    ReasonCode.DISBAND: "the channel was disbanded",
    ReasonCode.SEND_BAN: "the channel or the sender is muted (send_ban is set)",
    ReasonCode.IDEMPOTENCY_CONFLICT: "another sender's stream already uses this client_msg_no; choose a unique value",
    ReasonCode.SLOW_MODE: "the channel is in slow mode: wait before you send again",
    ReasonCode.TOO_MANY_MENTIONS: "the message mentions too many users for a channel with such a long id",
}
_REFUSALS_OF_PERSONS: dict[int, str] = {
    ReasonCode.SUBSCRIBER_NOT_EXIST: "the sender is not one of the two users of this chat",
    ReasonCode.IN_BLACKLIST: "the receiver has the sender on their denylist",
    ReasonCode.NOT_ALLOW_SEND: "a pre-send hook has refused the message",
    ReasonCode.NOT_IN_WHITELIST: "the receiver does not have the sender on their allowlist",
    ReasonCode.SEND_BAN: "the sender is muted (their send_ban is set), or the chat has a send ban",
}


def refusal_text(code: int, channel_type: int = 0) -> str:
    """Explain why a channel's rules refused a message, for errors of the Python clients; empty for other codes.

    channel_type: 0 if unknown. In person channels some codes have another meaning."""
    if channel_type == AGENT and code == ReasonCode.CHANNEL_ID_ERROR:
        return "an agent must reply to the channel id USER@AGENT, not to its own uid"
    general = _REFUSALS.get(code, "")
    return _REFUSALS_OF_PERSONS.get(code, general) if channel_type == PERSON else general
