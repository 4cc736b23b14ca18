"""The table of permissions of docs/calls.md, cell by cell, forwarded and over the connection."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator, Iterator
from typing import Any, NamedTuple

import pytest

from tests.scenarios.conftest import Clients, open_clients
from tests.support.http import TIMEOUT_S, Api, open_api
from tests.support.server import ServerProcess
from tests.support.wire import CallFailed, Client, Kind, unique
from wukong.client import AdminClient, ApiRefused
from wukong.constants import ALL_GRANTS

READING = {"history", "messages", "changes", "pins", "read", "unread"}
LISTING = {"sync", "sync by name", "set_chat"}
SEARCHING = {"search here", "search everywhere"}
WRITING = {"edit", "react", "pin", "unpin"}
TAKING_BACK = {"recall", "take back"}
CHATTING = READING | LISTING | SEARCHING | WRITING | TAKING_BACK
EVERYTHING = CHATTING | {"members", "count", "presence"}


class Column(NamedTuple):
    """A kind of chat. channel_id: as the user `me` names it. allowed: what they may do as an ordinary member."""

    channel_type: int
    channel_id: str
    allowed: set[str]
    is_subscriber: bool = True
    lost_if_denied: set[str] = WRITING | LISTING | SEARCHING


COLUMNS = {
    "person": Column(1, "{other}", CHATTING | {"presence"}, False, WRITING | SEARCHING | {"presence"}),
    "group": Column(2, "{name}", EVERYTHING),
    "community": Column(4, "{name}", EVERYTHING),
    "service, staff": Column(3, "{name}|desk", EVERYTHING),
    "service, visitor": Column(3, "{me}|desk", CHATTING, False),
    "visitors, staff": Column(10, "{name}", EVERYTHING),
    "visitors, visitor": Column(10, "{me}", CHATTING, False),
    "live": Column(9, "{name}", CHATTING - LISTING | {"count"}),
    "temporary": Column(8, "{name}", CHATTING - LISTING | {"count"}),
    "agent": Column(11, "{other}", CHATTING, False, WRITING),
}


def standings_in(column: Column) -> list[str]:
    """The standings that a user can have in a chat. In a chat of two, "denied" means blocked."""
    standings = ["member", "stranger", "denied", "muted", "banned", "forgotten"]
    standings += ["former member"] * column.is_subscriber + ["agent"] * (column.channel_type == 11)
    return standings + ["muted here"] * (column.channel_type not in (1, 11))


def expected(column: Column, standing: str, *, is_forwarded: bool) -> set[str]:
    is_room = column.channel_type in (8, 9)
    allowed = column.allowed - ({"pin", "unpin"} if is_room and not is_forwarded else set())
    # The ids of these chats contain the caller's uid, so a newcomer has a chat of their own, which is empty.
    has_empty_chat = column.channel_type in (1, 11) if standing in ("stranger", "agent") else not column.is_subscriber
    return {
        "member": allowed,
        "denied": allowed - column.lost_if_denied,
        "muted": allowed - WRITING,
        "muted here": allowed - WRITING,
        "former member": set(),
        "banned": set(),
    }.get(standing, {"read", "unread"} if has_empty_chat else set())


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    settings = {"tokenAuthOn": True, "wukong": {"userCalls": list(ALL_GRANTS), "slotCount": 4}}
    process = ServerProcess(tmp_path_factory.mktemp("permissions"), settings)
    try:
        process.start()
        yield process
        assert process.complaints() == []
    finally:
        process.kill()


class Setting(NamedTuple):
    api: Api
    admin: AdminClient
    clients: Clients


@pytest.fixture
async def setting(node: ServerProcess) -> AsyncIterator[Setting]:
    async with open_api(node.http_url) as api, AdminClient(node.http_url) as admin, open_clients(node) as clients:
        yield Setting(api, admin, clients)


class Cell:
    """A chat in which `me` and `other` have each sent a message, and a caller with some standing in it."""

    def __init__(self, setting: Setting, column: Column) -> None:
        self._api, self._admin, self._clients = setting
        self._column = column
        self._client: Client | None = None
        self._me = unique("me")
        self._other, self._word = unique("other"), unique("word")
        channel_id = column.channel_id.format(me=self._me, other=self._other, name=unique("chat"))
        self._chat = {"channel_id": channel_id, "channel_type": column.channel_type}
        is_pair = column.channel_type in (1, 11)
        self._stored = self._chat | {"channel_id": f"{self._me}@{channel_id}" if is_pair else channel_id}

    async def prepare(self, standing: str, *, is_forwarded: bool) -> None:
        kind = self._column.channel_type
        if kind not in (1, 11):
            uids = [self._other, *[self._me] * self._column.is_subscriber]
            await self._api.post("/channel/subscriber_add", {**self._chat, "subscribers": uids})
        self._own = await self._send(self._me, self._chat["channel_id"])
        # Only the user can write in an agent's chat.
        sender = self._me if kind == 11 else self._other
        self._foreign = await self._send(sender, self._me if kind == 1 else self._chat["channel_id"])
        await self._admin.user_call(self._me, "react", {**self._chat, "message_id": self._own, "emoji": "+"})
        await self._admin.user_call(self._me, "pin", {**self._chat, "message_id": self._foreign})
        async with asyncio.timeout(TIMEOUT_S):
            while not (await self._admin.user_call(self._me, "search", {"text": self._word}))["messages"]:
                await asyncio.sleep(0.02)
        self._caller = {"stranger": unique("stranger"), "agent": self._other}.get(standing, self._me)
        if standing == "forgotten":
            await self._api.post("/user/forget", {"uid": self._me})
        if not is_forwarded:
            token = await self._admin.new_token(self._caller)
            self._client = await self._clients.connect(self._caller, Kind.JSON, token=token)
        blocker = {"channel_id": self._other, "channel_type": 1} if kind == 1 else self._stored
        requests = {
            "former member": ("/channel/subscriber_remove", {**self._chat, "subscribers": [self._me]}),
            "denied": ("/channel/blacklist_add", {**blocker, "uids": [self._me]}),
            "muted": ("/user/mute", {"uid": self._me}),
            "muted here": ("/user/mute", {"uid": self._me, **self._stored}),
            # Unlike /user/ban, this leaves the user's connections open.
            "banned": ("/channel/info", {"channel_id": self._me, "channel_type": 1, "ban": 1}),
        }
        if standing in requests:
            await self._api.post(*requests[standing])

    def _payload(self) -> bytes:
        return json.dumps({"type": 1, "content": self._word}).encode()

    async def _send(self, uid: str, channel_id: str) -> str:
        sent = await self._api.send(uid, channel_id, self._payload(), kind=self._column.channel_type)
        return str(sent["message_id"])

    async def _call(self, name: str, **body: Any) -> dict[str, Any]:
        """The answer of a call; empty if it is refused."""
        try:
            if self._client is not None:
                return await self._client.call(name, **body)
            return await self._admin.user_call(self._caller, name, body)
        except (ApiRefused, CallFailed) as refusal:
            assert refusal.status in (403, 404), (name, refusal)
            return {}

    async def try_everything(self) -> set[str]:
        """The names of the attempts that have succeeded, or have shown something of the chat."""
        chat, call = self._chat, self._call
        own, foreign = chat | {"message_id": self._own}, chat | {"message_id": self._foreign}
        edit = {"payload": base64.b64encode(self._payload()).decode(), "version": "0", "epoch": "0", "request_id": "1"}
        has_foreign = self._column.channel_type != 11
        changes, members = await call("changes", **chat), await call("members", **chat)
        results = {
            "history": (await call("history", **chat)).get("messages"),
            "history by the stored id": chat != self._stored and await call("history", **self._stored),
            "changes": changes and changes["first_seq"] <= changes["last_seq"],
            "pins": (await call("pins", **chat)).get("messages"),
            "messages": (await call("messages", **chat, seqs=list(range(100)))).get("messages"),
            "sync": (await call("sync")).get("chats"),
            "sync by name": (await call("sync", chats=[chat, self._stored])).get("chats"),
            "search here": (await call("search", text=self._word, **chat)).get("messages"),
            "search everywhere": (await call("search", text=self._word)).get("messages"),
            "members": members.get("uids"),
            "count": members.get("count"),
            "presence": (await call("presence", uids=[self._other], **chat)).get("users"),
            "read": await call("read", **chat),
            "unread": await call("unread", **chat),
            "set_chat": await call("set_chat", **chat, muted=True),
            "edit": await call("edit", **own, **edit),
            "edit another's": has_foreign and await call("edit", **foreign, **edit),
            "react": await call("react", **foreign, emoji="!"),
            "take back": await call("react", **own, emoji=""),
            "pin": await call("pin", **own),
            "unpin": await call("unpin", **foreign),
            "recall": await call("recall", **own),
            "recall another's": has_foreign and await call("recall", **foreign),
        }
        return {name for name, result in results.items() if result}


@pytest.mark.parametrize("way", ["forwarded", "connection"])
@pytest.mark.parametrize("name", COLUMNS)
async def test_each_user_can_do_exactly_what_the_table_says(setting: Setting, name: str, way: str) -> None:
    column, is_forwarded = COLUMNS[name], way == "forwarded"
    standings = standings_in(column)
    cells = {standing: Cell(setting, column) for standing in standings}
    await asyncio.gather(*(cell.prepare(standing, is_forwarded=is_forwarded) for standing, cell in cells.items()))
    found = dict(zip(cells, await asyncio.gather(*(cell.try_everything() for cell in cells.values())), strict=True))
    differences = {each: found[each] ^ expected(column, each, is_forwarded=is_forwarded) for each in standings}
    assert {standing: names for standing, names in differences.items() if names} == {}
