"""Reads users, channels and messages from a WuKongIM v2.2.5 server over its HTTP API.

The API returns null for empty lists, and numbers or booleans for flags. The first message of each page has an empty
header. The administrative routes may be missing: their methods then return None.
"""

import time
from collections.abc import AsyncIterator, Iterable
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote

import msgspec

from wukong.channel.schema import ids
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.presence import hash_token
from wukong.cli.imports.servers import RetryingClient
from wukong.cli.imports.stream_lanes import Lanes, add_visibilities
from wukong.client.errors import AnswerTooLarge, ApiRefused
from wukong.client.requests import channel_body
from wukong.constants import AGENT, CMD_SUFFIX, MANAGER_UID, PERSON, SETTING_STREAM, SYSTEM_UID
from wukong.errors import WukongError
from wukong.limits import MIB

PAGE_MESSAGES: Final = 250
# Size of the first page of a log, and the bytes per page where messages are large.
FIRST_PAGE_MESSAGES: Final = 50
PAGE_BYTES: Final = 8 * MIB
PAGE_ROWS: Final = 500
# Newest messages requested with each conversation. If a user deleted messages only before these, that is not detected.
RECENTS: Final = 10
# Default of the old server's conversation.userMaxCount: the conversations in one response.
MAX_CONVERSATIONS: Final = 1_000
# The old server stores once a minute who has command messages to fetch, and only 100 recipients each time. A busy
# server can therefore take hours to store a recipient of a log.
BACKLOG_S: Final = 24 * 3_600
SETTLING_MESSAGES: Final = 500


class OldServerError(WukongError):
    """A channel or user of the old server cannot be copied; the import records the reason and continues."""


class Header(msgspec.Struct, frozen=True):
    red_dot: int = 0
    sync_once: int = 0


class MessageRow(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A message as returned by the old server."""

    message_id: int = 0
    message_seq: int = 0
    from_uid: str = ""
    """Empty for the built-in system account."""
    client_msg_no: str = ""
    timestamp: int = 0
    payload: bytes | None = None
    header: Header | None = None
    setting: int = 0
    expire: int = 0
    topic: str = ""
    event_meta: Lanes | None = None
    fault: str = ""
    """Why the message cannot be read; empty if it can."""

    @property
    def is_open_stream(self) -> bool:
        """Whether it is a streamed message that may still get content."""
        return bool(self.setting & SETTING_STREAM) and not (self.event_meta and self.event_meta.has_ended)


class _Page(msgspec.Struct, frozen=True):
    """The old server's response with a page of messages, which are parsed one by one."""

    messages: list[msgspec.Raw] | None


class _CommandPage(msgspec.Struct, frozen=True):
    """The same for command messages."""

    data: list[msgspec.Raw] | None


class ConversationRow(msgspec.Struct, frozen=True, kw_only=True):
    channel_id: str = ""
    channel_type: int = 0
    unread: int = 0
    readed_to_msg_seq: int = 0
    recents: list[MessageRow] | None = None


class _Listed(msgspec.Struct, frozen=True, kw_only=True):
    """A row of the administrative listings of channels, users, devices, logs and read positions."""

    channel_id: str = ""
    channel_type: int = 0
    ban: int | bool | None = 0
    disband: int | bool | None = 0
    uid: str = ""
    token: str = ""
    device_flag: int = 0
    device_level: int = 0
    readed_to_msg_seq: int = 0
    last_message_seq: int = 0
    created_at: Any = 0  # any: a number in listings with pages
    updated_at: Any = 0  # any: a number for devices


_row_key: Final = attrgetter("channel_id", "channel_type", "uid", "device_flag", "created_at")


class _Listing(msgspec.Struct, frozen=True):
    data: list[_Listed] | None
    is_partial: bool = False


class _Node(msgspec.Struct, frozen=True):
    id: int
    online: int = 0
    slot_leader_count: int = 0


class _Nodes(msgspec.Struct, frozen=True):
    data: list[_Node]


class Conversation(NamedTuple):
    """A user's conversation on the old server: its channel, read position and unread count."""

    channel: ChannelId
    read_seq: int
    deleted_seq: int
    unread: int | None
    """Unread messages in the user's list; None if the conversation is hidden or empty."""
    last_seq: int = 0
    """The channel has messages at least up to this seq."""


class Device(NamedTuple):
    """A device's login token, as the hash that the new server stores."""

    uid: str
    flag: int
    level: int
    token_hash: bytes
    """Empty if the device is logged out."""


class CommandCursor(NamedTuple):
    """A user's read position in the command messages of a channel."""

    channel: ChannelId
    """With the command suffix."""
    read_seq: int


class UnsupportedSource(ValueError):
    """The old server has a version from which the import cannot read, so another attempt would fail too."""


class OldServer:
    """Reads users, channels and messages from the WuKongIM server that is imported."""

    def __init__(self, server: RetryingClient) -> None:
        self._server = server
        # None until an administrative route was requested.
        self.has_cluster_routes: bool | None = None
        self.lists_positions = True
        self._nodes: list[_Node] | None = None

    async def health(self) -> None:
        """Check that the old server runs. Raises UnsupportedSource for WuKongIM v3."""
        try:
            await self._server.health()
        except ApiRefused as refusal:
            # v3 has replaced /health by /healthz and /readyz.
            if refusal.http_status == 404 and (await self._server.exchange("GET", "/healthz")).status == 200:
                raise UnsupportedSource(
                    f"{self._server.base_url} is a WuKongIM v3 server, whose API does not return all data. Export its "
                    "data, and pass --export and --floors (docs/migration.md)"
                ) from None
            raise

    async def system_uids(self) -> list[str]:
        return await self._server.get(list[str] | None, "/user/systemuids") or []  # type: ignore[arg-type]

    # -- messages --

    async def message_pages(self, channel: ChannelId, seq: int) -> AsyncIterator[list[MessageRow]]:
        """Yield a channel's messages after `seq` in order, in pages that fit a response.

        For a channel id with the command suffix, yield its command messages.
        """
        fetch_page = self._commands_after if channel.id.endswith(CMD_SUFFIX) else self._messages_after
        page_size = FIRST_PAGE_MESSAGES
        while True:
            try:
                rows = await fetch_page(channel, seq, page_size)
            except AnswerTooLarge:
                if page_size == 1:
                    raise
                page_size = max(1, page_size // 4)
                continue
            if not rows:
                return
            yield rows
            seq = rows[-1].message_seq
            page_bytes = sum(len(row.payload or b"") for row in rows)
            page_size = min(PAGE_MESSAGES, 4 * page_size, max(1, PAGE_BYTES * len(rows) // (page_bytes + 1)))

    async def message(self, channel: ChannelId, seq: int) -> MessageRow | None:
        return next((row for row in await self._messages_after(channel, seq - 1, 1) if row.message_seq == seq), None)

    async def has_messages(self, channel: ChannelId) -> bool:
        return bool(await self._messages_after(channel, 0, 1))

    async def _messages_after(self, channel: ChannelId, seq: int, count: int) -> list[MessageRow]:
        login_uid, channel_id = _reader_of(channel)
        # Request one message that is known already, because the first one of a page has no header.
        span = {"start_message_seq": max(seq, 1), "end_message_seq": 0}
        body = channel_body(channel_id, channel.type, login_uid=login_uid, limit=count + 1, pull_mode=1, **span)
        page = await self._server.post(_Page, "/channel/messagesync", body)
        return [await self._add_visibilities(channel, row) for row in _messages_after_seq(seq, page.messages)[:count]]

    async def _add_visibilities(self, channel: ChannelId, row: MessageRow) -> MessageRow:
        if row.event_meta is None:
            return row
        uid, channel_id = _reader_of(channel)
        message = channel_body(channel_id, channel.type, from_uid=uid, client_msg_no=row.client_msg_no)
        return msgspec.structs.replace(row, event_meta=await add_visibilities(self._server, message, row.event_meta))

    async def last_settled_command(self, log: ChannelId) -> int:
        """Return the message_seq of the last command message that is old enough for its recipients to be stored.

        Recipients without a read position on the old server get this one.
        """
        rows = await self._command_log(log, limit=SETTLING_MESSAGES)
        seq, since_s = max((row.message_seq for row in rows), default=0), time.time() - BACKLOG_S
        while unsettled := [row.message_seq for row in rows if row.message_seq <= seq and row.timestamp > since_s]:
            seq = min(unsettled) - 1
            if len(unsettled) >= SETTLING_MESSAGES:
                rows = await self._command_log(log, limit=SETTLING_MESSAGES, offset_message_seq=seq + 1)
        return seq

    async def has_recent_command(self, log: ChannelId) -> bool:
        """Whether a log has a command message whose recipients the old server may still have to store."""
        return any(row.timestamp > time.time() - BACKLOG_S for row in await self._command_log(log, limit=1))

    async def _command_log(self, log: ChannelId, **query: int) -> list[MessageRow]:
        page = await self._request_optional(
            _CommandPage, "/cluster/messages", **channel_body(log.id, log.type, **query)
        )
        return _messages_after_seq(0, None if page is None else page.data)

    async def _commands_after(self, channel: ChannelId, seq: int, count: int) -> list[MessageRow]:
        messages = await self._command_log(channel, pre=1, limit=count, **({"offset_message_seq": seq} if seq else {}))
        return [
            msgspec.structs.replace(
                row, header=Header(sync_once=1), from_uid="" if row.from_uid == SYSTEM_UID else row.from_uid
            )
            for row in messages
        ]

    # -- conversations --

    async def conversations(self, uid: str) -> list[Conversation]:
        """Return a user's newest conversations up to conversation.userMaxCount, including hidden ones."""
        listed = await self._listed_channels(uid)
        visible = await self._visible_conversations(uid)
        hidden = await self.conversations_in(uid, listed.difference(visible))
        # A hidden conversation with messages is deleted. No later pass can undo that, so read both lists again: the old
        # server also omits a chat while it has no leader, and the chat's first message may just have arrived.
        if any(each.unread is not None for each in hidden):
            visible |= await self._visible_conversations(uid)
            listed &= await self._listed_channels(uid)
        return [
            *visible.values(),
            *(_as_hidden(each) for each in hidden if each.channel in listed and each.channel not in visible),
        ]

    async def _listed_channels(self, uid: str) -> set[ChannelId]:
        rows = await self._server.post(list[_Listed] | None, "/conversation/channels", {"uid": uid})  # type: ignore[arg-type]
        return {ChannelId(row.channel_type, row.channel_id) for row in rows or ()}

    async def _visible_conversations(self, uid: str, count: int = RECENTS) -> dict[ChannelId, Conversation]:
        """Return the conversations in a user's list. count: the recent messages to request with each."""
        body = {"uid": uid, "version": 0, "msg_count": count}
        try:
            rows = await self._server.post(list[ConversationRow] | None, "/conversation/sync", body)  # type: ignore[arg-type]
        except AnswerTooLarge:
            if count == 1:
                raise
            return await self._visible_conversations(uid, count // 3)
        conversations = {}
        for row in rows or ():
            channel = stored_channel(row, uid)
            recents = row.recents or []
            deleted_seq = _deleted_seq(recents, count)
            # The old server counts deleted messages as unread.
            unread = min([row.unread, *(row.message_seq - deleted_seq for row in recents[:1])])
            conversations[channel] = Conversation(channel, row.readed_to_msg_seq, deleted_seq, unread, _proven_seq(row))
        return {channel: each for channel, each in conversations.items() if not is_stray_channel(channel)}

    async def conversations_in(self, uid: str, channels: Iterable[ChannelId]) -> list[Conversation]:
        """Return a user's conversations in these channels, whether listed or not. They don't show a deletion."""
        rest, conversations = sorted(each for each in channels if not is_stray_channel(each)), []
        for at in range(0, len(rest), PAGE_ROWS):
            conversations += await self._by_channels(uid, rest[at : at + PAGE_ROWS])
        return conversations

    async def _by_channels(self, uid: str, channels: list[ChannelId]) -> list[Conversation]:
        channel_rows = [channel_body(_displayed_id(channel, uid), channel.type) for channel in channels]
        body = {"uid": uid, "channels": channel_rows, "msg_count": 1}
        try:
            response = await self._server.post(list[ConversationRow] | None, "/conversation/syncByChannels", body)  # type: ignore[arg-type]
        except AnswerTooLarge:
            if len(channels) == 1:
                raise
            middle = len(channels) // 2
            return [*await self._by_channels(uid, channels[:middle]), *await self._by_channels(uid, channels[middle:])]
        rows = response or []
        if len(rows) != len(channels):
            raise OldServerError(
                f"the old server returned {len(rows)} conversations, but {len(channels)} were requested"
            )
        conversations = []
        for channel, row in zip(channels, rows, strict=True):
            # The conversation with the system account is always hidden, deleted or not.
            unread = row.unread if row.recents and _displayed_id(channel, uid) != SYSTEM_UID else None
            conversations.append(Conversation(channel, row.readed_to_msg_seq, 0, unread, _proven_seq(row)))
        return conversations

    # -- administrative routes --

    async def channel_uids(self, channel: ChannelId, list_name: str) -> list[str] | None:
        """Return a channel's `subscribers`, `denylist` or `allowlist`; None if the old server does not list them."""
        if "/" in channel.id:
            # The old server cannot route such an id, even if it is escaped.
            return None
        path = f"/cluster/channels/{quote(channel.id, safe='')}/{channel.type}/{list_name}"
        # A node forwards the path without escaping it again. The next node refuses it, or reads another channel.
        may_be_garbled = any(each in channel.id for each in "%?#") and len(await self._all_nodes()) > 1
        try:
            uids = await self._request_optional(list[str] | None, path)  # type: ignore[arg-type]
        except ApiRefused as refusal:
            if may_be_garbled and refusal.http_status in (400, 404):
                return None
            raise
        if may_be_garbled and not uids and unquote(channel.id) != channel.id:
            return None
        return (uids or []) if self.has_cluster_routes else None

    async def all_users(self) -> list[str]:
        return [row.uid for row in await self._list("/cluster/users") if row.uid]

    async def all_channels(self) -> dict[ChannelId, dict[str, bool]]:
        """Return the channels that the old server lists, with their `ban` and `disband` flags.

        Type 1 with a plain uid is a user's own record. The listing omits channels that were created by adding a member.
        """
        return _flags_by_channel(await self._list("/cluster/channels"))

    async def channel_flags(self, channel: ChannelId) -> dict[str, bool]:
        """Return the `ban` and `disband` flags of a channel, even if `all_channels` omits it; empty if it has none."""
        listing = await self._request_optional(_Listing, "/cluster/channels", **channel_body(channel.id, channel.type))
        return _flags_by_channel((listing.data if listing else None) or []).get(channel, {})

    async def all_logs(self) -> dict[ChannelId, int]:
        """Return the channels and command logs with their last seq, including those in no user's conversation list.

        The seq is 0 for an id that was only read, but also for a log whose leader is offline.
        """
        logs: dict[ChannelId, int] = {}
        # Each node lists the logs of the slots that it leads.
        for node in await self._all_nodes():
            if node.slot_leader_count and not node.online:
                raise WukongError(
                    f"node {node.id} of the old server is offline, and no other node lists its chats yet; start it"
                )
            rows = await self._list(f"/cluster/nodes/{node.id}/channels") if node.online else []
            logs |= {ChannelId(row.channel_type, row.channel_id): row.last_message_seq for row in rows}
        # A message that was sent without `channel_type` is in a log of type 0, which the new server refuses.
        return {log: seq for log, seq in logs.items() if log.type}

    async def _all_nodes(self) -> list[_Node]:
        if self._nodes is None:
            try:
                listing = await self._request_optional(_Nodes, "/cluster/simpleNodes")
            except ApiRefused as refusal:
                if refusal.http_status != 404:
                    raise
                listing = None
            self._nodes = listing.data if listing else []
        return self._nodes

    async def all_devices(self) -> list[Device] | None:
        """Return all device tokens as hashes, or None if the server does not list them."""
        newest: dict[tuple[str, int], _Listed] = {}
        try:
            # Simultaneous requests give a device two rows, and the old server changes the one that it has cached. It
            # shows both rows only in the listing of the node that answers, and otherwise only the older row.
            nodes = [{"node_id": node.id} for node in await self._all_nodes() if node.online]
            for query in nodes or [{}]:
                for row in await self._list("/cluster/devices", **query):
                    key = row.uid, row.device_flag
                    newest[key] = max(row, newest.get(key, row), key=attrgetter("updated_at"))
        except ApiRefused as refusal:
            if refusal.http_status != 404:
                raise
            return None
        rows = newest.values()
        if not self.has_cluster_routes or any(row.token and not row.token.strip("*") for row in rows):
            return None  # masked tokens: this server is a Wukong, which never returns them
        return [Device(row.uid, row.device_flag, row.device_level, hash_token(row.token)) for row in rows if row.uid]

    async def read_positions(self, uid: str) -> dict[ChannelId, int] | None:
        """Return all stored read positions of a user in channels and command logs; None if they are not listed."""
        # The old server would strip the uid, and answer for another user.
        if not self.lists_positions or uid != uid.strip():
            return None
        try:
            listing = await self._request_optional(_Listing, "/cluster/conversations", uid=uid)
        except ApiRefused as refusal:
            if refusal.http_status != 404:
                raise
            listing = None
        if listing is None:
            self.lists_positions = False
            return None
        return {ChannelId(row.channel_type, row.channel_id): row.readed_to_msg_seq for row in listing.data or ()}

    async def _list(self, path: str, **query: int) -> list[_Listed]:
        rows_by_key: dict[object, _Listed] = {}
        offset, limit = 0, PAGE_ROWS
        while True:
            position = {"offset_created_at": offset} if offset else {}
            page = await self._request_optional(_Listing, path, limit=limit, **position, **query)
            if page is not None and page.is_partial:
                raise WukongError(
                    "the import cannot continue, because the old server has too many users or channels and returned "
                    f"only a partial list for {path}"
                )
            rows = [] if page is None else page.data or []
            previous_count = len(rows_by_key)
            rows_by_key |= {_row_key(row): row for row in rows}
            has_new_rows = len(rows_by_key) > previous_count
            # A short page need not be the last one, because the old server removes doubled rows from a full page.
            if len(rows) < limit and not has_new_rows:
                return list(rows_by_key.values())
            created_at = _start_of_next_page(rows)
            offset = created_at + 1 if created_at else offset
            # Without that time, or if a whole page has the same, only a longer page reaches the next rows.
            if not created_at or not has_new_rows:
                limit *= 2

    async def _request_optional[T](self, into: type[T], path: str, **query: Any) -> T | None:
        """GET one of the old server's administrative /cluster routes. Returns None if the server has none of them."""
        if self.has_cluster_routes is False:
            return None
        try:
            response = await self._server.get(into, path, **query)
        except ApiRefused as refusal:
            if refusal.http_status != 404 or self.has_cluster_routes:
                raise
            self.has_cluster_routes = False
            return None
        self.has_cluster_routes = True
        return response


def _start_of_next_page(rows: list[_Listed]) -> int:
    """Return the creation time of the row with which the next page of a listing begins; 0 if rows have no such time.

    Simultaneous requests index a channel under two times, and a page that begins between these silently lacks rows.
    The pages therefore overlap, and the next one begins at the longest pause in the third quarter of this page.
    """
    times = [int(row.created_at or 0) for row in rows]
    neighbors = pairwise(times[len(times) // 2 : len(times) * 3 // 4])
    return max(neighbors, key=lambda pair: pair[0] - pair[1], default=times[-1:])[-1]


def _flags_by_channel(rows: list[_Listed]) -> dict[ChannelId, dict[str, bool]]:
    return {
        ChannelId(row.channel_type, row.channel_id): {"ban": bool(row.ban), "disband": bool(row.disband)}
        for row in rows
        if row.channel_id and row.channel_type
    }


def _messages_after_seq(seq: int, raws: list[msgspec.Raw] | None) -> list[MessageRow]:
    """Parse messages and return those after `seq`, in order."""
    rows = {row.message_seq: row for raw in raws or () if (row := _read_row(raw)).message_seq > seq}
    return [rows[at] for at in sorted(rows)]


def _read_row(raw: msgspec.Raw) -> MessageRow:
    """Parse a message. An unreadable one keeps only its message_seq, if that is readable."""
    try:
        return msgspec.json.decode(raw, type=MessageRow, strict=False)
    except msgspec.MsgspecError as error:
        return MessageRow(message_seq=msgspec.json.decode(raw)["message_seq"], fault=f"it is unreadable: {error}")


def is_stray_channel(channel: ChannelId) -> bool:
    """Whether a person channel's id is not a pair of uids: a user's own record, or a mistake of WuKongIM."""
    return channel.type == PERSON and not all(channel.id.partition("@"))


def stored_channel(row: ConversationRow, uid: str) -> ChannelId:
    """Return the stored channel id of a user's conversation; lists name a person channel by the other user's uid."""
    if row.channel_type == AGENT and "@" in row.channel_id:
        return ChannelId(AGENT, row.channel_id)
    return ids.stored_channel(row.channel_id, row.channel_type, uid)


def _reader_of(channel: ChannelId) -> tuple[str, str]:
    """Return a uid that may read a channel, and that user's name for it. Only person channels need a certain user."""
    return ids.split_pair(channel.id) if channel.type == PERSON else (MANAGER_UID, channel.id)


def _displayed_id(channel: ChannelId, uid: str) -> str:
    return ids.peer_of(channel.id, uid) if channel.type == PERSON else channel.id


def _as_hidden(conversation: Conversation) -> Conversation:
    """Return a conversation that its user's list hides. If it could be shown, the user has deleted all its messages."""
    deleted_seq = 0 if conversation.unread is None else conversation.last_seq
    return conversation._replace(deleted_seq=deleted_seq, unread=None)


def _proven_seq(row: ConversationRow) -> int:
    """Return the highest seq that a conversation shows to exist. The old server takes read positions from the log."""
    # In an empty channel, the read position can be a negative number without its sign.
    read_seq = row.readed_to_msg_seq if row.readed_to_msg_seq < 1 << 31 else 0
    return max([read_seq, *(message.message_seq for message in row.recents or ())])


def _deleted_seq(recents: list[MessageRow], count: int) -> int:
    """Infer from a conversation's recent messages up to which message_seq the user has deleted it; 0 if undetected.

    If the server returned fewer recent messages than requested, and not down to the first one, the rest was deleted.
    """
    if not recents or len(recents) >= count:
        return 0
    return max(0, min(row.message_seq for row in recents) - 1)
