"""Random steps in chats of all types: a private file is served exactly if `history` returns its message."""

import json
import random
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import pytest

from tests.api.files.site import DATA, Site, running_site
from tests.api.user_calls.users import User
from tests.support.chat_life import UIDS, ChatLife
from tests.support.devices import Chat, Json
from wukong.constants import ALL_GRANTS

STRANGER = "eve"
# How a call comes: over the connection, or forwarded with these fields of /user/call and of its body.
WAYS: list[tuple[Json, Json] | None] = [None, ({}, {}), ({}, {"hide_deleted": 1}), ({"is_member": True}, {})]


class LifeWithFiles(ChatLife):
    def __init__(self, site: Site, rng: random.Random) -> None:
        super().__init__(site.api, rng)
        self._site = site
        self._urls: list[str] = []
        self._keyed: dict[tuple[str, Chat, int], dict[str, str]] = {}
        """By user, chat and way, the last URL with a key that each file has had."""
        self.outcomes: set[Any] = set()
        del self.steps[self.compare], self.steps[self.use_device], self.steps[self.stream]
        self.steps |= {self.send: 2, self.change_message: 6, self.send_file: 20, self.ban: 2, self.check: 40}

    async def send_file(self, uid: str, chat: Chat) -> None:
        if target := await self._call(uid, "upload", **chat._asdict(), size=len(DATA)):
            await self._site.request("PUT", target["uploadUrl"], data=DATA)
            # The second URL is a forward or a quote.
            content = {"url": target["url"], "quoted": self._rng.choice(self._urls or [""])}
            await self.send(uid, chat, payload=b64encode(json.dumps(content).encode()).decode())
            self._urls.append(target["url"])

    async def ban(self, uid: str, chat: Chat) -> None:
        await self.post("/user/ban", {"uid": uid})
        await self.check(uid, chat)
        await self.post("/user/unban", {"uid": uid})

    async def _make_call(self, uid: str, way: int, name: str, body: Json) -> Any:
        if WAYS[way] is None:
            status, answer = await User(self._site.api, uid).over_connection(name, **body)
            return answer if status == 200 else None
        options, fields = WAYS[way]
        request = {"uid": uid, "call": name, "body": body | fields, "grants": ALL_GRANTS, **options}
        response = await self._request("/user/call", request)
        return response.body if response.status == 200 else None

    async def check(self, uid: str, chat: Chat) -> None:
        uid, way = self._rng.choice([uid] * 5 + [STRANGER]), self._rng.randrange(len(WAYS))
        page = await self._make_call(uid, way, "history", {**chat._asdict(), "limit": 100})
        assert page is None or not page["more"]
        payloads = [b64decode(each.get("payload") or "") or b"{}" for each in page["messages"]] if page else []
        shown = {json.loads(each).get("url") for each in payloads}
        urls = self._urls[-100:]
        answer = await self._make_call(uid, way, "file_urls", {**chat._asdict(), "urls": urls})
        assert (answer is None) == (page is None)
        fresh = {url: keyed for url, keyed in zip(urls, answer["urls"] if answer else (), strict=False) if keyed}
        assert shown & set(urls) <= fresh.keys()
        # A subscriber's key does not record that the back end has vouched, so only a new one follows `history`.
        held = {} if WAYS[way] and WAYS[way][0] else self._keyed.setdefault((uid, chat, way), {})
        held |= fresh
        for url, keyed in held.items():
            result = await self._site.download(keyed)
            assert (result == DATA) == (url in shown), (uid, chat, way, result)
            self.outcomes.add(result)

    async def run(self, count: int) -> None:
        for step in self._rng.choices(list(self.steps), list(self.steps.values()), k=count):
            uid = self._rng.choice(UIDS)
            self._number += 1
            await step(uid, self._rng.choice(self._chats_of(uid)))


@pytest.mark.slow
async def test_a_file_is_served_exactly_if_history_returns_its_message(tmp_path: Path) -> None:
    async with running_site(tmp_path / "files", access="members") as site:
        life = LifeWithFiles(site, random.Random(random.getrandbits(32)))
        await life.start()
        await life.run(900)
        assert life.outcomes == {DATA, 403, 404}
