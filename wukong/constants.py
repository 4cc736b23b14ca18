"""Constants shared by the client protocol, the HTTP API and the log.

Existing clients send them and existing logs contain them, so none may change. This module imports nothing of Wukong.
"""

from enum import IntEnum
from typing import Final

# The low four bits of a frame's first byte, and the `flags` of a message.
NO_PERSIST: Final = 0x01
RED_DOT: Final = 0x02
SYNC_ONCE: Final = 0x04
DUP: Final = 0x08
LOCKED: Final = 0x20
"""Only in the log, and only set by back ends: the sender cannot edit or recall the message with their calls."""
FROM_BOT: Final = 0x40
"""Only in stored messages, and only set by apply: a bot's program, plugin or back end has written the message."""

# The setting byte of SEND, RECV and SUB.
SETTING_RECEIPT: Final = 0x80
SETTING_SIGNAL: Final = 0x20
SETTING_NO_ENCRYPT: Final = 0x10
SETTING_TOPIC: Final = 0x08
SETTING_OLD_STREAM: Final = 0x04
SETTING_STREAM: Final = 0x02


WUKONG_USER_AGENT: Final = "wukong"
"""User-Agent of Wukong's own commands and clients. It distinguishes them from load balancers, which request a node's
health too."""

API_VERSION_HEADER: Final = "X-Wukong-Api-Version"
"""With the value 2, a request gets the rules of WuKongIM v2.2.5, whatever `wukong.apiVersion` is."""
MEMBERSHIP_HEADER: Final = "X-Wukong-Check-Membership"
"""With the value 1, a request reads no channel for a user who has never been a member, which WuKongIM v2.2.5 allows."""


class ChannelType(IntEnum):
    """Channel types, for users of the SDK.

    The server compares the plain numbers below instead, which is several times faster."""

    PERSON = 1
    GROUP = 2
    CUSTOMER_SERVICE = 3
    COMMUNITY = 4
    COMMUNITY_TOPIC = 5
    INFO = 6
    DATA = 7
    TEMP = 8
    LIVE = 9
    VISITORS = 10
    AGENT = 11
    AGENT_GROUP = 12
    THREAD = 13


PERSON: Final = int(ChannelType.PERSON)
GROUP: Final = int(ChannelType.GROUP)
CUSTOMER_SERVICE: Final = int(ChannelType.CUSTOMER_SERVICE)
COMMUNITY: Final = int(ChannelType.COMMUNITY)
COMMUNITY_TOPIC: Final = int(ChannelType.COMMUNITY_TOPIC)
INFO: Final = int(ChannelType.INFO)
DATA: Final = int(ChannelType.DATA)
TEMP: Final = int(ChannelType.TEMP)
LIVE: Final = int(ChannelType.LIVE)
VISITORS: Final = int(ChannelType.VISITORS)
AGENT: Final = int(ChannelType.AGENT)
AGENT_GROUP: Final = int(ChannelType.AGENT_GROUP)
THREAD: Final = int(ChannelType.THREAD)
TYPES_WITH_THREADS: Final = (PERSON, GROUP, AGENT_GROUP)

OPEN_CHANNEL_TYPES: Final = (CUSTOMER_SERVICE, INFO, AGENT)
"""As in WuKongIM, a user can send to these without being added, and no denylist or block stops them."""
TYPES_WITHOUT_CONVERSATIONS: Final = (TEMP, LIVE)
"""Channels of these types are in no list of chats, neither on the server nor in the SDKs."""


class DeviceFlag(IntEnum):
    """Kind of device that a client runs on.

    Packets carry plain numbers, because some SDKs count from 1 and any byte is accepted."""

    APP = 0
    WEB = 1
    PC = 2
    SYSTEM = 99


MAX_DEVICE_FLAG: Final = 255


class DeviceLevel(IntEnum):
    """Level of a device: whether its login ends other sessions, and whether its user still gets push notifications.

    It is set together with the device's token. A master login ends the user's other sessions with the same device flag.
    Users with a master or shared session get no push notifications."""

    SLAVE = 0
    MASTER = 1
    SHARED = 2


LEVEL_SLAVE: Final = int(DeviceLevel.SLAVE)
LEVEL_MASTER: Final = int(DeviceLevel.MASTER)
LEVEL_SHARED: Final = int(DeviceLevel.SHARED)

MESSAGE_ID_BASE_MS: Final = 1288834974657
"""Message ids count milliseconds from this time, 2010-11-04T01:42:54.657Z."""

# Reserved ids. If a configuration key can change one, this is its default.
SYSTEM_UID: Final = "____system"
SYSTEM_DEVICE_ID: Final = "____device"
MANAGER_UID: Final = "____manager"
CMD_SUFFIX: Final = "____cmd"
VISITORS_SUFFIX: Final = "___vstr"
ONLINE_CMD_CHANNEL_ID: Final = "systemcmdonline"

EMPTY_PAYLOAD: Final = b'{"type":0}'
"""Payload of erased messages. Valid JSON as in every payload; SDKs show type 0 as unknown content."""

USER_CALL_GRANTS: Final = ("read", "write", "pin", "members", "presence", "search")
"""The grants of a forwarded call that names none (docs/calls.md). It never grows, so that no back end gains a grant."""
ALL_GRANTS: Final = (*USER_CALL_GRANTS, "block", "report", "moderate", "upload")
"""The grants that together allow every call."""
WRITE_GRANTS: Final = ("react", "edit", "recall")
"""The finer grants for which `write` stands."""
GRANT_NAMES: Final = (*ALL_GRANTS, *WRITE_GRANTS)

FILE_PAYLOAD_TYPES = (2, 3, 4, 5, 8)
"""Picture, GIF, voice, video and file. In other types, `name` may be anything, also a value that users never see."""
