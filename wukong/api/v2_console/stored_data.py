"""Stored channels, messages, users, devices and conversations in the format of WuKongIM's console.

Every node stores all data, so `node_id` is only validated. Channel ids are the stored ones. Values that this server
does not record, such as when a user was created, are 0 or empty. Tokens are masked; the server stores only their
hashes.
"""

import base64
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

import msgspec
from aiohttp import web

from wukong.api.data.channel_names import channel_from_stored_id, fnv1a_64
from wukong.api.data.full_scan import ChannelEntry, ConversationEntry, DeviceEntry, FullScan, MessageQuery, UserEntry
from wukong.api.data.members import Members
from wukong.api.data.node_rpc import NodeQuery, NodeRpc
from wukong.api.data.slots import Slots
from wukong.api.http import responses
from wukong.api.http.body import Int, Uint8
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.request import query_int, refuse_if
from wukong.api.http.route import EXAMPLE_GROUP, get, post
from wukong.api.http.times import format_age, format_time
from wukong.api.messages.change_marks import change_marks
from wukong.api.messages.streams import Events, EventsShape, EventSyncBody
from wukong.api.v2_console.nodes import ClusterRoutes, ConsoleSlot, path_int
from wukong.channel.channel_ranges import ChannelRange
from wukong.channel.commands import LIST_ALLOW, LIST_DENY
from wukong.channel.messages.views.dialects import V2
from wukong.channel.permissions import checks_senders_as_v3
from wukong.channel.queries import Device
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Head
from wukong.constants import COMMUNITY, CUSTOMER_SERVICE, DATA, GROUP, INFO, PERSON, SETTING_STREAM
from wukong.errors import RequestRefused
from wukong.util.clock import SystemClock

MASK = "******"

_MEMBERS_PAGE = 1_000
_MAX_CHANNELS = 10_000
_MAX_TYPE = 255
# Of one user: one for each device flag.
_MAX_DEVICES = 1_000

_TYPE_FORMATS = {PERSON: "个人", GROUP: "群组", CUSTOMER_SERVICE: "客服", COMMUNITY: "社区", INFO: "资讯", DATA: "数据"}
_FLAG_FORMATS = {0: "APP", 1: "WEB", 2: "PC"}
_UNKNOWN = "未知"
_LEVEL_FORMATS = {0: "从设备", 1: "主设备", 2: "共用设备"}

_EXAMPLE_STREAM = {**EXAMPLE_GROUP, "client_msg_no": "hello-1"}
_CHANNEL = "/cluster/channels/{channel_id}/{channel_type}"


class PageQuery(NodeQuery):
    limit: Annotated[Int, "Rows per page: 20 by default"] = 0
    offset_created_at: Annotated[Int, "`created_at` of the last row of the previous page"] = 0
    pre: Annotated[Int, "1: return the previous page instead of the next"] = 0


class ChannelsQuery(PageQuery):
    channel_id: Annotated[str, "Only this channel"] = ""
    channel_type: Annotated[Uint8, "Only channels of this type"] = 0


class MessagesQuery(NodeQuery):
    limit: Annotated[Int, "Messages per page: 20 by default"] = 0
    channel_id: Annotated[str, "Only this channel; without it the newest 20,000 messages are searched"] = ""
    channel_type: Annotated[Uint8, "Type of the channel in channel_id"] = 0
    from_uid: Annotated[str, "Only messages from this sender"] = ""
    payload: Annotated[str, "Only messages whose payload contains these bytes, encoded in base64"] = ""
    client_msg_no: Annotated[str, "client_msg_no, set by the sender"] = ""
    message_id: Annotated[Int, "Only the message with this id"] = 0
    offset_message_id: Annotated[Int, "message_id of the last message of the previous page"] = 0
    offset_message_seq: Annotated[Int, "message_seq of the last message of the previous page"] = 0
    pre: Annotated[Int, "1: return the previous page instead of the next"] = 0


class UsersQuery(PageQuery):
    uid: Annotated[str, "Only this user"] = ""
    offset_uid: Annotated[str, "Last uid of the previous page (not in WuKongIM)"] = ""


class DevicesQuery(UsersQuery):
    device_flag: Annotated[Int, "Only this kind of device: 0 app, 1 web, 2 PC"] = -1


class ChatsQuery(NodeQuery):
    uid: Annotated[str, "Owner of the conversations; all users by default"] = ""
    limit: Annotated[Int, "Conversations per page"] = 0
    current_page: Annotated[Int, "Page number, starting at 1"] = 1


class StatusChannel(msgspec.Struct):
    channel_id: Annotated[str, STORED_ID] = ""
    channel_type: Annotated[Uint8, CHANNEL_TYPE] = 0


class StatusBody(msgspec.Struct):
    channels: Annotated[list[StatusChannel], "Channels to describe"] = []


class StoredDataRoutes:
    """Routes that list stored data."""

    def __init__(self, browse: FullScan, slots: Slots, nodes: NodeRpc, events: Events) -> None:
        self._full_scan = browse
        self._slots = slots
        self._members = Members(slots)
        self._nodes = nodes
        self._events = events

    # -- channels --

    @get("/cluster/channels", has_cors=False)
    async def channels(self, query: ChannelsQuery, request: web.Request) -> dict[str, Any]:
        """List channels.

        If there are more than a million, only recently active channels are listed, and `is_partial` is true.
        """
        self._nodes.resolve(query.node_id)
        entries, more = await list_channels(self._full_scan, query, request)
        mark = _partial_mark(self._full_scan, query.channel_id, query.channel_type)
        # For `wukong channel`, which says whether users can still send to a disbanded channel.
        rule = {"closes_all_types": True} if checks_senders_as_v3(self._slots.settings) else {}
        return {"total": 0, "more": int(more), "data": [_channel(entry) for entry in entries], **mark, **rule}

    @get(f"{_CHANNEL}/subscribers", has_cors=False)
    async def subscribers(self, request: web.Request) -> AsyncIterator[str]:
        """List a channel's members."""
        channel, cursor, more = _path_channel(request), "", True
        while more:
            page, cursor = await self._members.page(channel, cursor=cursor, limit=_MEMBERS_PAGE)
            more = bool(cursor)
            for uid in page:
                yield uid

    @get(f"{_CHANNEL}/denylist", has_cors=False)
    async def denylist(self, request: web.Request) -> Iterator[str]:
        """List the users on a channel's denylist."""
        return (entry.uid for entry in await self._members.list_entries(_path_channel(request), LIST_DENY))

    @get(f"{_CHANNEL}/allowlist", has_cors=False)
    async def allowlist(self, request: web.Request) -> Iterator[str]:
        """List the users on a channel's allowlist."""
        return (entry.uid for entry in await self._members.list_entries(_path_channel(request), LIST_ALLOW))

    @post(
        "/cluster/channel/status",
        example={"channels": [EXAMPLE_GROUP]},
        is_change=False,
        is_legacy=True,
        has_cors=False,
    )
    async def channel_status(self, body: StatusBody) -> list[dict[str, Any]]:
        """Get the newest message_seq of several channels."""
        refuse_if(len(body.channels) > _MAX_CHANNELS, f"a request must not contain more than {_MAX_CHANNELS} channels")
        heads = await self._full_scan.read_heads(
            [channel_from_stored_id(channel.channel_id, channel.channel_type) for channel in body.channels]
        )
        return [
            {
                "channel_id": channel.channel_id,
                "channel_type": channel.channel_type,
                "running": int(head is not None),
                "last_msg_seq": 0 if head is None else head.last_seq,
                "last_msg_time": 0 if head is None else head.last_ts * 1_000_000_000,
            }
            for channel, head in zip(body.channels, heads, strict=True)
        ]

    # -- messages --

    @post(
        "/cluster/message/eventsync",
        example=_EXAMPLE_STREAM,
        is_change=False,
        is_legacy=True,
        has_cors=False,
        trusts_caller=True,
    )
    async def events(self, body: EventSyncBody) -> EventsShape:
        """Get the events of a streamed message, like /message/eventsync."""
        return await self._events.sync(body, V2)

    @get("/cluster/messages", answers=(dict[str, Any],), has_cors=False)
    async def messages(self, query: MessagesQuery, request: web.Request) -> web.StreamResponse:
        """Search messages, newest first.

        If there are more than a million channels, a search without `channel_id` covers only recently active channels,
        and `is_partial` is true.
        """
        self._nodes.resolve(query.node_id)
        back = query.pre == 1
        seq = query.offset_message_seq if query.channel_id else 0
        message_id = 0 if seq else query.offset_message_id
        locations, total = await self._full_scan.find_messages(
            MessageQuery(
                channel=channel_from_stored_id(query.channel_id, query.channel_type) if query.channel_id else None,
                from_uid=query.from_uid,
                message_id=query.message_id,
                client_msg_no=query.client_msg_no,
                payload=_base64(query.payload),
                before_id=0 if back else message_id,
                after_id=message_id if back else 0,
                before_seq=0 if back else seq,
                after_seq=seq if back else 0,
                newest=not (back and (seq or message_id)),
            ),
            limit=query.limit,
        )
        located = ((self._slots.found_in(each.slot, each.channel), each) for each in locations)
        data = (
            _message(slots, each.channel, message)
            for slots, each in located
            if (message := slots.local_message(each.channel, each.message_seq)) is not None
        )
        fields = {"total": 0 if query.node_id else total, **_partial_mark(self._full_scan, query.channel_id)}
        return await responses.stream_list(request, data, "data", lambda: fields)

    # -- users --

    @get("/cluster/users", has_cors=False)
    async def users(self, query: UsersQuery) -> dict[str, Any]:
        """List users."""
        self._nodes.resolve(query.node_id)
        entries, more = await self._full_scan.find_users(uid=query.uid, limit=query.limit, after_uid=query.offset_uid)
        return {"total": len(entries), "more": int(more), "data": [_user(entry) for entry in entries]}

    @get("/cluster/devices", has_cors=False)
    async def devices(self, query: DevicesQuery) -> dict[str, Any]:
        """List devices.

        Without `uid`, a page can exceed `limit`, because it contains all devices of its last user.
        """
        self._nodes.resolve(query.node_id)
        entries, more = await self._full_scan.find_devices(
            uid=query.uid, device_flag=query.device_flag, limit=query.limit, after_uid=query.offset_uid
        )
        if more and not query.uid:
            # The next page starts with the next user.
            last = entries[-1].device
            own, _ = await self._full_scan.find_devices(uid=last.uid, device_flag=query.device_flag, limit=_MAX_DEVICES)
            entries += [each for each in own if _place(each.device) > _place(last)]
        return {"total": len(entries), "more": int(more), "data": [_device(entry) for entry in entries]}

    @get("/cluster/conversations", has_cors=False)
    async def conversations(self, query: ChatsQuery) -> dict[str, Any]:
        """List conversations."""
        self._nodes.resolve(query.node_id)
        entries, total = await self._full_scan.find_conversations(
            uid=query.uid, limit=query.limit, page=query.current_page
        )
        return {"total": total, "data": [_chat(entry) for entry in entries]}


class ChannelReplicationRoutes:
    """Routes that describe the replication of a channel, which is that of its slot."""

    def __init__(self, browse: FullScan, nodes: NodeRpc, console: ClusterRoutes) -> None:
        self._full_scan = browse
        self._nodes = nodes
        self._console = console

    @get("/cluster/nodes/{id}/channels", is_legacy=True, has_cors=False)
    async def node_channels(self, query: ChannelsQuery, request: web.Request) -> dict[str, Any]:
        """List a node's channels. Every node stores all channels, so the specified node only has to be online."""
        refuse_if(not await self._console.is_online(path_int(request, "id")), "node offline")
        entries, more = await list_channels(self._full_scan, query, request)
        slots = {slot.id: slot for slot in await self._console.list_slots()}
        data = [_replicated(entry, slots[entry.slot]) for entry in entries]
        mark = _partial_mark(self._full_scan, query.channel_id, query.channel_type)
        return {"total": 0, "more": int(more), "running": len(data), "data": data, **mark}

    @get(f"{_CHANNEL}/config", is_legacy=True, has_cors=False)
    async def config(self, query: NodeQuery, request: web.Request) -> dict[str, Any]:
        """Get a channel's replication settings."""
        self._nodes.resolve(query.node_id)
        entry, slot = await self._find_channel(request)
        config = {
            "id": _numeric_id(entry.channel),
            "channel_id": entry.channel.id,
            "channel_type": entry.channel.type,
            "replica_max_count": len(slot.replicas),
            "replicas": slot.replicas,
            # Misspelled as in WuKongIM.
            "learder_id": slot.leader_id,
            "term": slot.term,
            # Only this route returns times as text.
            "created_at": format_time(entry.head.created_ms),
            "updated_at": format_time(entry.head.updated_ms),
        }
        return {key: value for key, value in config.items() if value}

    @get(f"{_CHANNEL}/replicas", is_legacy=True, has_cors=False)
    async def replicas(self, request: web.Request) -> list[dict[str, Any]]:
        """List a channel's replicas."""
        entry, slot = await self._find_channel(request)
        return [
            {
                **_replica(entry, slot, replica.replica_id),
                "role": replica.role,
                "role_format": replica.role_format,
                "last_msg_time_format": _format_age_since(entry.head.last_ts),
            }
            for replica in await self._console.list_replicas(entry.slot)
        ]

    @get(f"{_CHANNEL}/localReplica", is_legacy=True, has_cors=False)
    async def local_replica(self, request: web.Request) -> dict[str, Any]:
        """Get this node's replica of a channel."""
        entry, slot = await self._find_channel(request)
        return _replica(entry, slot, self._nodes.node_id)

    async def _find_channel(self, request: web.Request) -> tuple[ChannelEntry, ConsoleSlot]:
        channel = _path_channel(request)
        entries, _ = await self._full_scan.find_channels(channel_id=channel.id, channel_type=channel.type)
        refuse_if(not entries, "not found")
        return entries[0], (await self._console.list_slots([entries[0].slot]))[0]


async def list_channels(
    browse: FullScan, query: ChannelsQuery, request: web.Request
) -> tuple[list[ChannelEntry], bool]:
    """The page of channels that a request's query selects."""
    return await browse.find_channels(
        channel_id=channel_from_stored_id(query.channel_id, query.channel_type).id,
        channel_type=query.channel_type,
        matches=_filter(request),
        limit=query.limit,
        offset=query.offset_created_at,
        backwards=query.pre == 1,
    )


def _partial_mark(full_scan: FullScan, channel_id: str, channel_type: int = 0) -> dict[str, bool]:
    """The field `is_partial` of a list. WuKongIM has no such field, so complete lists omit it."""
    return {"is_partial": True} if not channel_id and full_scan.is_partial(ChannelRange(channel_type)) else {}


# -- formats --


def _path_channel(request: web.Request) -> ChannelId:
    kind = path_int(request, "channel_type")
    refuse_if(kind > _MAX_TYPE, f"channel_type must be at most {_MAX_TYPE}")
    return channel_from_stored_id(request.match_info["channel_id"], kind)


_FLAGS = ("ban", "disband")
_COUNTS = {"subscriber": "members", "denylist": "denied", "allowlist": "allowed"}


@dataclass(frozen=True)
class _Filter:
    """Predicate for the console's list of channels, by ban, disband and the sizes of a channel's lists.

    Equal queries give equal filters, which is how the page cache recognizes the next page.
    """

    flags: tuple[tuple[str, bool], ...]
    """Name and required value."""
    minimums: tuple[tuple[str, int], ...]
    """Field and minimum."""
    maximums: tuple[tuple[str, int], ...]
    """Field and maximum."""

    def __call__(self, head: Head) -> bool:
        return (
            all(getattr(head, name) == required for name, required in self.flags)
            and all(getattr(head, field) >= count for field, count in self.minimums)
            and all(getattr(head, field) <= count for field, count in self.maximums)
        )


def _filter(request: web.Request) -> _Filter:
    """Build the channel filter from a query's ban, disband and {subscriber,denylist,allowlist}_count_{gte,lte}.

    Absent parameters and counts of 0 do not filter.
    """
    return _Filter(
        tuple((name, query_int(request, name) == 1) for name in _FLAGS if request.query.get(name)),
        tuple((field, query_int(request, f"{name}_count_gte")) for name, field in _COUNTS.items()),
        tuple((field, query_int(request, f"{name}_count_lte") or 1 << 63) for name, field in _COUNTS.items()),
    )


def _base64(text: str) -> bytes:
    try:
        # A `+` in a query is decoded as a space.
        return base64.b64decode(text.replace(" ", "+"), validate=True)
    except ValueError:
        raise RequestRefused("payload: illegal base64 data") from None


def _numeric_id(channel: ChannelId) -> int:
    return fnv1a_64(f"{channel.type}-{channel.id}".encode())


def _format_minute(seconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(seconds)) if seconds else ""


def _format_age_since(seconds: int) -> str:
    return format_age(SystemClock().now_ms() - seconds * 1000) if seconds else ""


def _times(created_ms: int, updated_ms: int) -> dict[str, Any]:
    """Build a console row's fields created_at and updated_at in ns, and as text in the server's time zone."""
    return {
        "created_at": created_ms * 1_000_000,
        "updated_at": updated_ms * 1_000_000,
        "created_at_format": _format_minute(created_ms // 1000),
        "updated_at_format": _format_minute(updated_ms // 1000),
    }


def _type_format(kind: int) -> str:
    return _TYPE_FORMATS.get(kind, f"{_UNKNOWN}({kind})")


def _channel(entry: ChannelEntry) -> dict[str, Any]:
    channel, head = entry.channel, entry.head
    return {
        "id": _numeric_id(channel),
        "slot": entry.slot,
        "channel_id": channel.id,
        "channel_type": channel.type,
        "ban": int(head.ban),
        "disband": int(head.disband),
        "subscriber_count": head.members,
        "allowlist_count": head.allowed,
        "denylist_count": head.denied,
        "last_msg_seq": head.last_seq,
        "last_msg_time": head.last_ts * 1_000_000_000,
        "last_msg_time_format": _format_minute(head.last_ts),
        "status_format": "已解散" if head.disband else "已封禁" if head.ban else "正常",
        **_times(head.created_ms, head.updated_ms),
        "created_at": entry.order,
    }


def _replicated(entry: ChannelEntry, slot: ConsoleSlot) -> dict[str, Any]:
    head = entry.head
    return {
        "channel_id": entry.channel.id,
        "channel_type": entry.channel.type,
        "channel_type_format": _type_format(entry.channel.type),
        "replica_count": len(slot.replicas),
        "replicas": slot.replicas,
        "leader_id": slot.leader_id,
        "term": slot.term,
        "slot_id": slot.id,
        "slot_leader_id": slot.leader_id,
        "last_message_seq": head.last_seq,
        "last_append_time": _format_age_since(head.last_ts),
        "active": 1,
        "active_format": "运行中",
        "status": 0,
        "status_format": "正常",
        "migrate_from": 0,
        "migrate_to": 0,
        **_times(head.created_ms, head.updated_ms),
        "created_at": entry.order,
    }


def _replica(entry: ChannelEntry, slot: ConsoleSlot, node: int) -> dict[str, Any]:
    return {
        "replica_id": node,
        "leader_id": slot.leader_id,
        "running": 1,
        "last_msg_seq": entry.head.last_seq,
        "last_msg_time": entry.head.last_ts * 1_000_000_000,
        "term": slot.term,
        "conf_version": 0,
    }


def _message(slots: Slots, channel: ChannelId, message: Message) -> dict[str, Any]:
    text = slots.local_stream_text(channel, message)
    return {
        "message_id": str(message.message_id),
        "message_seq": message.message_seq,
        "client_msg_no": message.client_msg_no,
        "timestamp": message.timestamp,
        "timestamp_format": _format_minute(message.timestamp),
        "channel_id": channel.id,
        "channel_type": channel.type,
        "topic": message.topic,
        "from_uid": message.from_uid,
        "payload": message.payload,
        "expire": message.expire,
        "term": 0,
        "is_stream": int(bool(message.setting & SETTING_STREAM)),
        **({"stream_data": text} if text else {}),
        **change_marks(message),
    }


_NOT_COUNTED = {"send_msg_count": 0, "recv_msg_count": 0, "send_msg_bytes": 0, "recv_msg_bytes": 0}
_NO_TIMES = _times(0, 0)


def _user(entry: UserEntry) -> dict[str, Any]:
    return {
        "id": fnv1a_64(entry.uid.encode()),
        "uid": entry.uid,
        "device_count": entry.devices,
        "online_device_count": entry.online_devices,
        "conn_count": entry.sessions,
        **_NOT_COUNTED,
        **_NO_TIMES,
        "slot": entry.slot,
    }


def _place(device: Device) -> tuple[int, str]:
    """The position of a device among those of its user."""
    return device.device_flag, device.device_id


def _device(entry: DeviceEntry) -> dict[str, Any]:
    device = entry.device
    name = f"{device.uid}-{device.device_flag}" + (f"-{device.device_id}" if device.device_id else "")
    return {
        "id": fnv1a_64(name.encode()),
        "uid": device.uid,
        "token": MASK,
        "device_flag": device.device_flag,
        "device_flag_format": _FLAG_FORMATS.get(device.device_flag, _UNKNOWN),
        "device_level": device.level,
        "device_level_format": _LEVEL_FORMATS.get(device.level, _UNKNOWN),
        "device_id": device.device_id,
        "conn_count": entry.sessions,
        **_NOT_COUNTED,
        **_NO_TIMES,
    }


def _chat(entry: ConversationEntry) -> dict[str, Any]:
    channel = entry.channel
    return {
        "id": fnv1a_64(f"{entry.uid}-{channel.type}-{channel.id}".encode()),
        "uid": entry.uid,
        "type": 0,
        "type_format": "聊天",
        "channel_id": channel.id,
        "channel_type": channel.type,
        "channel_type_format": _type_format(channel.type),
        "unread_count": entry.view.unread,
        "last_msg_seq": entry.view.last_seq,
        "readed_to_msg_seq": entry.view.read_seq,
        **({"mention_seq": entry.mention_seq} if entry.mention_seq else {}),
        **({"marked_unread": 1} if entry.row.marks is not None and entry.row.marks.is_unread else {}),
        **_times(entry.row.created_ms, entry.row.updated_ms),
        # For conversations, WuKongIM returns seconds.
        "created_at": entry.row.created_ms // 1000,
        "updated_at": entry.row.updated_ms // 1000,
    }
