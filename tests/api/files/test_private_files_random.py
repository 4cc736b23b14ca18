"""Random steps in chats of all types: a private file is served exactly if `history` returns its message.

Logouts, erasures, restores and a new secret end the keys that were issued before, and no others.
"""

import json
import random
from base64 import b64decode, b64encode
from collections import Counter, defaultdict
from collections.abc import Awaitable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.api.files.site import DATA, Site, back_up, begin_epoch, restored_site, running_site
from tests.api.user_calls.users import User
from tests.support.chat_life import GROUPS, UIDS, ChatLife
from tests.support.devices import Chat, Json
from wukong.constants import ALL_GRANTS

STRANGER = "eve"
ENDED_CODES = ("file_key_expired", "file_key_invalid", "file_not_found")
# How a call comes: over the connection, or forwarded with these fields of /user/call.
WAYS: list[Json | None] = [None, {}, {"is_member": True}]


class LifeWithFiles(ChatLife):
    def __init__(self, site: Site, rng: random.Random, restored_sites: AsyncExitStack) -> None:
        super().__init__(site.api, rng)
        self._site, self._restored_sites = site, restored_sites
        self._backup: dict[bytes, bytes] = {}
        self._urls: list[str] = []
        self._keyed: dict[tuple[str, Chat, int], dict[str, str]] = {}
        """By user, chat and way, the last URL with a key that each file has had."""
        self._ended: defaultdict[tuple[str, Chat], list[tuple[str, str, str]]] = defaultdict(list)
        """By user and chat, the cause of each key's end, the file's URL, and the URL with that key."""
        self.outcomes: Counter[Any] = Counter()
        """The results of downloads. An ended key counts under its cause, if a new key opens its file."""
        del self.steps[self.compare], self.steps[self.use_device], self.steps[self.stream]
        self.steps |= {self.send: 2, self.change_message: 6, self.send_file: 20, self.ban: 2, self.check: 40}
        self.steps |= {self.log_in: 3, self.log_out: 1, self.erase_user: 1}

    async def send_file(self, uid: str, chat: Chat) -> None:
        if target := await self._call(uid, "upload", **chat._asdict(), size=len(DATA)):
            await self._site.request("PUT", target["uploadUrl"], data=DATA)
            # The second URL is a forward or a quote.
            content = {"url": target["url"], "quoted": self._rng.choice(self._urls or [""])}
            await self.send(uid, chat, payload=b64encode(json.dumps(content).encode()).decode())
            self._urls.append(target["url"])

    async def ban(self, uid: str, chat: Chat) -> None:
        await self._check_way(uid, GROUPS[0], 0)
        await self.post("/user/ban", {"uid": uid})
        await self._check_way(uid, GROUPS[0], 0)
        await self.check(uid, chat)
        await self.post("/user/unban", {"uid": uid})

    async def log_in(self, uid: str, chat: Chat) -> None:
        """Change devices. The browser's cache is of use only if the keys stay the same."""
        body = {**chat._asdict(), "urls": self._urls[-100:]}
        before = await self._make_call(uid, 0, "file_urls", body)
        await self.post("/user/device_quit", {"uid": uid, "device_flag": 1})
        await self.post("/user/token", {"uid": uid, "token": str(self._number), "device_flag": 1, "device_level": 1})
        await self._site.stack.connect(uid, self._number)
        assert await self._make_call(uid, 0, "file_urls", body) == before

    async def log_out(self, uid: str, _: Chat) -> None:
        await self._end_keys("logout", [uid], self.post("/user/device_quit", {"uid": uid, "device_flag": -1}))

    async def forget(self, uid: str, chat: Chat) -> None:
        await self._end_keys("forgetting", [uid], super().forget(uid, chat))

    async def erase_user(self, uid: str, _: Chat) -> None:
        async def erase_and_reuse() -> None:
            await self._post_until_done("/user/erase", {"uid": uid})
            await self.post("/channel/subscriber_add", {**GROUPS[0]._asdict(), "subscribers": [uid]})

        await self._end_keys("erasure", [uid], erase_and_reuse())

    async def replace_secret(self) -> None:
        await self._end_keys("secret", [*UIDS, STRANGER], self.post("/file/replace_secret", {}))

    def back_up(self) -> None:
        self._backup = back_up(self._site)

    async def restore(self) -> None:
        async def start_from_backup() -> None:
            self._site = await self._restored_sites.enter_async_context(restored_site(self._site, self._backup))
            self.api = self._site.api
            await begin_epoch(self._site)

        # The second cluster has the same source and id as the first, whose keys must end too.
        for _ in range(2):
            await self._end_keys("restore", [*UIDS, STRANGER], start_from_backup())

    async def _end_keys(self, cause: str, uids: list[str], event: Awaitable[object]) -> None:
        await self._check_way(uids[0], GROUPS[0], 0)
        await event
        for uid, chat, way in [each for each in self._keyed if each[0] in uids]:
            self._ended[uid, chat] += [(cause, *urls) for urls in self._keyed.pop((uid, chat, way)).items()]
        await self._check_way(uids[0], GROUPS[0], 0)

    async def _make_call(self, uid: str, way: int, name: str, body: Json) -> Any:
        if WAYS[way] is None:
            status, answer = await User(self._site.api, uid).over_connection(name, **body)
            return answer if status == 200 else None
        request = {"uid": uid, "call": name, "body": body, "grants": ALL_GRANTS, **WAYS[way]}
        response = await self._request("/user/call", request)
        return response.body if response.status == 200 else None

    async def check(self, uid: str, chat: Chat) -> None:
        await self._check_way(self._rng.choice([uid] * 5 + [STRANGER]), chat, self._rng.randrange(len(WAYS)))

    async def _check_way(self, uid: str, chat: Chat, way: int) -> None:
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
        held = {} if WAYS[way] else self._keyed.setdefault((uid, chat, way), {})
        held |= fresh
        for url, keyed in held.items():
            result = await self._site.download(self._site.own_url(keyed))
            assert (result == DATA) == (url in shown), (uid, chat, way, result)
            self.outcomes[result] += 1
        ended = self._ended[uid, chat]
        for cause, url, keyed in ended[-5:] + self._rng.sample(ended, min(len(ended), 5)):
            response = await self._site.request("GET", self._site.own_url(keyed))
            assert response.status != 200 and (await response.json())["code"] in ENDED_CODES, (uid, chat, cause)
            self.outcomes[cause] += url in shown

    async def run(self, count: int) -> None:
        for step in self._rng.choices(list(self.steps), list(self.steps.values()), k=count):
            uid = self._rng.choice(UIDS)
            self._number += 1
            await step(uid, self._rng.choice(self._chats_of(uid)))


@pytest.mark.slow
@pytest.mark.parametrize("starts_restored", [True, False])
async def test_a_file_is_served_exactly_if_history_returns_its_message(tmp_path: Path, starts_restored: bool) -> None:
    async with running_site(tmp_path / "files", access="members") as site, AsyncExitStack() as restored_sites:
        print("seed", seed := random.getrandbits(32))
        life = LifeWithFiles(site, random.Random(seed), restored_sites)
        await life.start()
        await life.post("/file/access", {"access": "members"})
        if starts_restored:
            # Only users who were never logged out have keys in the old layout.
            await life.send_file(UIDS[0], GROUPS[0])
            life.back_up()
            await life.restore()
        await life.run(450)
        await life.replace_secret()
        life.back_up()
        await life.run(50)
        await life.restore()
        await life.run(200)
        print(life.outcomes)
        assert {DATA, 403, 404} <= set(life.outcomes) and {"logout", "forgetting", "erasure"} & set(+life.outcomes)
