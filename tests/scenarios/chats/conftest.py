"""A server for the table of chats, and a new user who has all of these chats."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.scenarios.chats.table import Chat, chats_of
from tests.support.server import ServerProcess
from tests.support.wire import Client, Kind
from wukong.client import AdminClient, sign_token, text_payload
from wukong.constants import TEMP

SECRET = "0f3a9c27d41e8b65a2c7f0193be4d856"
_user_numbers = itertools.count(1)


@contextmanager
def serving(directory: Path, own: dict[str, Any], **settings: Any) -> Iterator[ServerProcess]:
    """Run a server. own: settings of the section `wukong`."""
    own = {"slotCount": 2, "searchOn": False, "tokenSecret": SECRET, "userCalls": ["read", "write"], **own}
    server = ServerProcess(directory, {"tokenAuthOn": True, "wukong": own, **settings})
    server.start()
    try:
        yield server
    finally:
        server.kill()
    assert server.complaints() == []


class User:
    """A user, and the other side of their chats. The text of each message is a word and the name of its row."""

    def __init__(self, server: ServerProcess, admin: AdminClient, agent: Client) -> None:
        self.server, self.admin, self._agent = server, admin, agent
        self.uid = f"user{next(_user_numbers)}-"
        self.chats = chats_of(self.uid)

    async def in_each_chat(self, action: Callable[[str, Chat], Awaitable[Any]]) -> dict[str, Any]:
        """Run an action for all rows concurrently, and return the results by row."""
        results = await asyncio.gather(*(action(row, chat) for row, chat in self.chats.items()))
        return dict(zip(self.chats, results, strict=True))

    async def create_chat(self, row: str, chat: Chat) -> None:
        if chat.type == TEMP:
            await self.admin.set_temp_subscribers(chat.id, chat.subscribers)
        elif chat.subscribers:
            await self.admin.create_channel(chat.id, chat.type, subscribers=chat.subscribers)

    async def write_to_all(self, word: str) -> None:
        """Send the user a message in each chat."""

        async def write(row: str, chat: Chat) -> None:
            payload = text_payload(f"{word} {row}")
            # The API cannot send an agent's reply.
            if "@" in chat.sent_to:
                await self._agent.send(chat.sent_to, payload, kind=chat.type)
            else:
                await self.admin.send_message(chat.sent_to, chat.type, payload, from_uid=chat.sender)

        await self.in_each_chat(write)

    async def mark_all_read(self) -> None:
        for chat in self.chats.values():
            if not chat.is_of_agent:
                await self.admin.clear_unread(self.uid, chat.request_id, chat.type)

    async def read_histories(self) -> dict[str, list[str]]:
        """Return the words of the stored messages by row."""

        async def read(row: str, chat: Chat) -> list[str]:
            page = await self.admin.sync_messages(chat.sender, chat.sent_to, chat.type)
            return [message.text.removesuffix(f" {row}") for message in page.messages]

        return await self.in_each_chat(read)


async def log_in(server: ServerProcess, uid: str) -> Client:
    """Connect a client that passes all ids on as they are, like the SDKs of WuKongIM."""
    client = Client(uid, Kind.TCP, token=sign_token(SECRET, uid))
    await client.open("127.0.0.1", server.tcp_port)
    return client


@pytest.fixture
async def user(site: ServerProcess) -> AsyncIterator[User]:
    agent = await log_in(site, "ann")
    async with AdminClient(site.http_url, api_version=2, timeout_s=60) as admin:
        user = User(site, admin, agent)
        await user.in_each_chat(user.create_chat)
        yield user
    await agent.close()
