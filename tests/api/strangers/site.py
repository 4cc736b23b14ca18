"""A node in memory with circles of users who don't know each other, and a store that counts its reads."""

import json
from base64 import b64encode
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp.test_utils import TestClient, TestServer
from yarl import URL

from tests.api.calls import Api
from tests.api.user_calls.users import User
from tests.dispatch.environment import SessionStack
from tests.support.clock import FakeClock
from tests.support.memory_store import MemoryStore
from tests.support.waiting import run_pending
from wukong.api.files.ownership import Identity
from wukong.api.files.port import build_files_app
from wukong.api.http.connections import HTTP_CONNECTIONS, HttpConnections
from wukong.api.http.route import routes_of
from wukong.channel.commands import SetInstallationId
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.config.keys import FilesConfig
from wukong.console.extras import ExtrasRoutes
from wukong.constants import ALL_GRANTS, LEVEL_MASTER
from wukong.files.directory import DirectoryStore
from wukong.search.messages import Candidates, Hit, SearchQuery

SLOT_COUNT = 2
"""So few that the strangers of the small site have data in each. Some reads are skipped in a slot that has none."""
FILE = b"menu"
TOKEN = "secret"
BOT = "helper"
"""All circles ask this bot."""
_EVENTS = ["msg.notify", "msg.offline", "msg.unread", "user.onlinestatus"]


def payload(text: str, **fields: Any) -> str:
    return b64encode(json.dumps({"type": 1, "content": text, **fields}).encode()).decode()


class CountingStore(MemoryStore):
    """Counts reads, also those of apply. `first_keys` and reads in threads use these methods too."""

    def __init__(self, values: Mapping[bytes, bytes] | None = None) -> None:
        super().__init__(values)
        self.reads: Counter[str] = Counter()

    def get(self, key: bytes) -> bytes | None:
        self.reads["keys"] += 1
        return super().get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        self.reads["keys"] += len(keys)
        return super().get_many(keys)

    def scan(self, start: bytes, end: bytes, **limits: Any) -> list[tuple[bytes, bytes]]:
        rows = super().scan(start, end, **limits)
        self.reads.update({"scans": 1, "scanned rows": len(rows)})
        return rows


class FakeIndex:
    """A search index that proposes the first message of each group, whatever the words."""

    def __init__(self) -> None:
        self.hits: list[Hit] = []

    async def search(self, query: SearchQuery) -> Candidates:
        return Candidates([hit for hit in self.hits if query.channels is None or hit.channel in query.channels])


class Site:
    """A node with the API, the console's endpoints for messages, the file port and client sessions."""

    def __init__(self, store: CountingStore, index: FakeIndex, directory: Path) -> None:
        self.store, self.index = store, index
        files = {"files_config": FilesConfig(url="http://chat", dir=directory), "file_store": DirectoryStore(directory)}
        self.stack = SessionStack(slot_count=SLOT_COUNT, store=store, clock=FakeClock(), indexer=index, **files)
        use_cases = self.stack.use_cases
        use_cases.files.ownership.identity = Identity(self.stack.node.node_id, "c1")
        self.api = Api(self.stack, more_routes=routes_of(ExtrasRoutes(use_cases)))
        files_app = build_files_app(use_cases.files)
        self.api.app[HTTP_CONNECTIONS] = files_app[HTTP_CONNECTIONS] = HttpConnections()
        self.file_port = TestClient(TestServer(files_app))

    async def call(self, uid: str, name: str, /, **body: Any) -> Any:
        return await User(self.api, uid, grants=ALL_GRANTS).call(name, **body)

    async def transfer(self, method: str, url: str, data: bytes | None = None) -> bytes:
        async with self.file_port.request(method, URL(url).path, data=data) as response:
            assert response.status == 200, await response.text()
            return await response.read()

    def drop_caches(self) -> None:
        for state in self.stack.node.states:
            state.view.kept.clear()
            state.reload()


@asynccontextmanager
async def running_site(store: CountingStore, index: FakeIndex, directory: Path) -> AsyncIterator[Site]:
    site = Site(store, index, directory)
    await site.stack.start(Settings(format=NEWEST_FORMAT, token_auth_on=True, webhook_on=True, webhook_events=_EVENTS))
    await site.stack.execute(0, SetInstallationId("installation"))
    # The timer's search for pending copies would be counted for a random request.
    site.stack.node._timer.cancel()
    async with site.api, site.file_port:
        await site.stack.use_cases.files.ownership.check()
        yield site
    await run_pending()
    site.stack.node.close()


class Circle:
    """A few users and their chats. Circle 0 has the ids of the endpoints' examples, and all others are strangers."""

    def __init__(self, number: int) -> None:
        self._number = number
        self.alice, self.bob, self.carol, self.troll = map(self._id, ("alice", "bob", "carol", "troll"))
        self.lunch, self.old_lunch = (
            {"channel_id": self._id(each), "channel_type": 2} for each in ("lunch", "old-lunch")
        )
        self.show = {"channel_id": self._id("show"), "channel_type": 9}
        self.message_ids: list[str] = []
        """The ids of the messages in the group lunch, from seq 1 on."""
        self.file_url = self.question_id = self.changes_cursor = self.updates_cursor = ""

    def _id(self, name: str) -> str:
        """Strangers' ids sort before, next to and after those of circle 0, with and without their length in the key."""
        if not self._number:
            return name
        before, after = (letters[self._number // 4] for letters in ("ABCDEFGHIJ", "zxvutsqpon"))
        return [before + name[1:], name + before, name[:-1] + after, after + name][self._number % 4]

    async def add_data(self, site: Site) -> None:
        """Give the users every kind of data."""
        await self._add_chats(site)
        await self._add_messages(site)
        session = await site.stack.log_in(self.alice, TOKEN)
        await site.stack.send(session, **self.show)
        site.stack.sessions.logout(session, "closed")
        alice, bob, troll, post = self.alice, self.bob, self.troll, site.api.post
        first = {**self.lunch, "message_id": self.message_ids[0]}
        self.changes_cursor = (await site.call(bob, "changes", **self.lunch, extras=True))["next_update_cursor"]
        self.updates_cursor = (await post("/channel/messageupdates", {**self.lunch, "login_uid": bob}))[
            "next_update_cursor"
        ]
        edit = {"payload": payload("hello all", url=self.file_url), "version": "0", "epoch": "0", "request_id": "1"}
        await site.call(alice, "edit", **first, **edit)
        await site.call(alice, "pin", **first)
        await site.call(alice, "recall", **self.lunch, message_id=self.message_ids[1])
        await site.call(alice, "mute", **self.lunch, uid=troll, seconds=60)
        await site.call(bob, "react", **first, emoji="👍")
        await site.call(bob, "report", **first, why="rude")
        await site.call(bob, "read", **self.lunch, seq=4)
        await site.call(bob, "block", uid=troll)
        await site.call(self.carol, "set_chat", **self.lunch, muted=True)
        await site.call(bob, "upload", **self.lunch, name="unsent.txt", size=1)
        reply = {"from_uid": self.carol, "payload": payload("yes"), "thread_root_message_id": self.message_ids[0]}
        await post("/message/send", self.lunch | reply)
        await post("/message/report", {**self.lunch, "message_seq": 3, "uid": self.carol})
        await post("/message/sync", {"uid": bob})
        await post("/user/ban", {"uid": troll})
        await post("/user/mute", {"uid": troll})
        await post("/erase", {**self.old_lunch, "uid": self.carol})

    async def _add_chats(self, site: Site) -> None:
        alice, bob, carol, post = self.alice, self.bob, self.carol, site.api.post
        await post("/bot", {"uid": BOT, "url": "http://127.0.0.1/answer"})
        for uid in (alice, bob):
            await post("/user/token", {"uid": uid, "token": TOKEN, "device_flag": 0, "device_level": LEVEL_MASTER})
            await post("/user/token", {"uid": uid, "token": TOKEN, "device_flag": 2, "device_id": "laptop"})
        await post("/channel", {**self.lunch, "subscribers": [alice, bob, carol, self.troll]})
        await post("/channel", {**self.old_lunch, "subscribers": [alice, bob, carol]})
        await post("/channel/subscriber_add", {**self.show, "subscribers": [alice, bob], "temp_subscriber": 1})
        await post("/channel/slow_mode", {**self.show, "seconds": 5})
        await post("/channel/moderator_add", {**self.lunch, "uids": [alice]})
        await post("/channel/rules", {**self.lunch, "reports": "moderators"})
        await post("/channel/data", {**self.lunch, "data": {"name": "Lunch"}})
        await post("/channel/blacklist_add", {**self.lunch, "uids": [self._id("spy")]})
        await post("/channel/whitelist_add", {**self.lunch, "uids": [alice, bob, carol]})
        await post("/retention/set", {**self.lunch, "days": 30})
        await post("/retention/set", {**self.old_lunch, "count": 1})

    async def _add_messages(self, site: Site) -> None:
        async def send(chat: dict[str, Any], content: str = payload("hello"), **fields: Any) -> str:
            sent = await site.api.post("/message/send", {**chat, "from_uid": self.alice, "payload": content, **fields})
            assert sent["data"].get("reason", 1) == 1, sent
            return sent["data"]["message_idstr"]

        target = await site.call(self.alice, "upload", **self.lunch, name="menu.txt", size=len(FILE))
        await site.transfer("PUT", target["uploadUrl"], FILE)
        self.file_url = target["url"]
        self.message_ids = [
            await send(self.lunch, payload("hello", url=self.file_url)),
            await send(self.lunch, payload("hello", reply={"message_seq": 1}, mention={"uids": [self.bob]})),
            await send(self.lunch, client_msg_no="hello-1", is_stream=1),
            await send(self.lunch, payload("hello", mention={"all": 1})),
            await send(self.lunch),
            await send(self.lunch),
            await send(self.lunch, from_uid=self.carol),
        ]
        site.index.hits.append(Hit(f"2:{self.lunch['channel_id']}", 1, 1))
        delta = {"event_id": "0", "event_type": "stream.delta", "payload": {"kind": "text", "delta": "hi"}}
        await site.api.post("/message/event", {**self.lunch, "client_msg_no": "hello-1", **delta})
        await send(self.old_lunch)
        await send(self.old_lunch)
        await site.api.post("/retention/run", self.old_lunch)
        await send(self.old_lunch, from_uid=self.carol)
        await send({"channel_id": self.bob, "channel_type": 1})
        self.question_id = await send({"channel_id": BOT, "channel_type": 1})
        await send(self.lunch, header={"sync_once": 1})
        command = {"header": {"sync_once": 1}, "from_uid": self.alice, "payload": payload("refresh")}
        await site.api.post("/message/send", {**command, "subscribers": [self.bob]})
        await site.api.post("/channel/subscriber_remove", {**self.old_lunch, "subscribers": [self.bob]})
