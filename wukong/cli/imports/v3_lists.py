"""Reads a user's list of conversations from WuKongIM v3 or from the new server, which has the same route."""

from typing import Final, NamedTuple

import msgspec

from wukong.channel.schema.ids import ChannelId
from wukong.cli.imports.old_server import ConversationRow, stored_channel
from wukong.cli.imports.servers import RetryingClient
from wukong.client.errors import AnswerTooLarge, ApiUnavailable

PAGE_CONVERSATIONS: Final = 200
_PATH: Final = "/conversation/list"


class ListedChat(NamedTuple):
    """A conversation in a user's list."""

    unread: int
    last_seq: int
    """0 if the user sees no message."""
    last_message_id: int


class UnresolvedChats(ApiUnavailable):
    """v3 has left conversations out of a list, because their nodes did not respond."""


class _LastMessage(msgspec.Struct, frozen=True):
    message_seq: int = 0
    message_id: int = 0


class _Row(ConversationRow, frozen=True, kw_only=True):
    last_message: _LastMessage | None = None


class _Page(msgspec.Struct, frozen=True):
    conversations: list[_Row] | None
    unresolved: list[ConversationRow] | None = None
    next_cursor: str = ""
    done: bool = False


async def fetch_list(server: RetryingClient, uid: str) -> dict[ChannelId, ListedChat]:
    """Return all conversations of a user by their stored channels. Raises UnresolvedChats if some are missing."""
    chats: dict[ChannelId, ListedChat] = {}
    cursor, limit = "", PAGE_CONVERSATIONS
    while True:
        try:
            page = await server.post(_Page, _PATH, {"uid": uid, "limit": limit, "cursor": cursor})
        except AnswerTooLarge:
            if limit == 1:
                raise
            limit = max(1, limit // 4)
            continue
        if page.unresolved:
            raise UnresolvedChats(
                server.base_url,
                _PATH,
                "the WuKongIM v3 server could not load some conversations, and lists them as `unresolved`; check that "
                "all its nodes are running",
            )
        for row in page.conversations or ():
            last = row.last_message or _LastMessage()
            chats[stored_channel(row, uid)] = ListedChat(row.unread, last.message_seq, last.message_id)
        # v3 returns a cursor with its last page too.
        if page.done or not page.next_cursor:
            return chats
        if page.next_cursor == cursor:
            raise server.invalid_response(
                _PATH, "the v3 server keeps returning the same cursor, instead of the next page of conversations"
            )
        cursor = page.next_cursor
