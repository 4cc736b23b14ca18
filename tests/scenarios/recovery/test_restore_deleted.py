"""`restore --deleted-since` on three nodes, after random changes and repeated wrong policies, against an oracle."""

import asyncio
import time
from base64 import b64decode, b64encode
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from tests.scenarios.backups import wukong
from tests.support.cluster import running_cluster
from tests.support.http import Api, open_api, payload_of
from tests.support.seeds import seeds
from tests.support.wire import GROUP

pytestmark = pytest.mark.timeout(300)
GROUPS, UIDS, EMPTY = ["red", "green", "blue", "grey"], ["ann", "bob", "cat", "dan", "eve"], b'{"type":0}'


@dataclass
class Expected:
    """A message as it would be without retention."""

    uid: str
    number: str
    payload: bytes
    streamed: str = ""


class Site:
    """Makes random changes, and applies all but retention to an oracle too."""

    def __init__(self, api: Api, rng: Random, backups: Path, urls: str) -> None:
        self.api, self.rng, self.backups, self.urls = api, rng, backups, urls
        self.oracle: dict[str, list[Expected]] = {group: [] for group in GROUPS}
        self.since_ms = time.time_ns() // 1_000_000

    async def change(self) -> None:
        group, uid, text = self.rng.choice(GROUPS), self.rng.choice(UIDS), self.rng.randbytes(6).hex()
        (kind,) = self.rng.choices(("send", "edit", "recall", "moderate", "erase"), (30, 15, 2, 1, 1))
        where = {"channel_id": group, "channel_type": GROUP}
        if kind == "erase":
            return await self.erase(uid, group)
        stored = [each for each in await self.api.history("reader", group) if payload_of(each) != EMPTY]
        if kind == "send" or not stored:
            fields = {"from_uid": uid, "client_msg_no": text, "is_stream": int(self.rng.random() < 0.3)}
            await self.api.post("/message/send", where | fields | {"payload": b64encode(text.encode()).decode()})
            return self.oracle[group].append(Expected(uid, text, text.encode()))
        message = self.rng.choice(stored)
        expected = self.oracle[group][message["message_seq"] - 1]
        named = where | {"login_uid": expected.uid, "message_id": str(message["message_id"])}
        if kind == "edit" and not message["setting"]:
            expected.payload = text.encode()
            edit = {"expected_version": message.get("version", "0"), "expected_content_epoch": "0", "request_id": text}
            await self.api.post("/message/update", named | edit | {"payload": b64encode(text.encode()).decode()})
        elif kind == "edit":
            expected.streamed += text
            event = {"client_msg_no": expected.number, "event_id": text, "event_type": "stream.delta"}
            await self.api.post("/message/event", where | event | {"payload": {"kind": "text", "delta": text}})
        elif kind == "recall":
            expected.payload = EMPTY
            await self.api.post("/message/revoke", named)
        else:
            expected.payload = EMPTY
            await self.api.post("/message/erase", where | {"message_seq": message["message_seq"]})
        return None

    async def erase(self, uid: str, group: str = "") -> None:
        await self.run_to_end("/erase", {"uid": uid} | ({"channel_id": group, "channel_type": GROUP} if group else {}))
        for expected in (each for name in ([group] if group else GROUPS) for each in self.oracle[name]):
            if expected.uid == uid:
                expected.payload = EMPTY

    async def run_to_end(self, path: str, body: dict[str, object]) -> None:
        while cursor := (await self.api.post(path, body))["cursor"]:
            body["cursor"] = cursor

    async def lose_messages(self) -> None:
        await self.api.post("/retention/default/set", {"channel_type": GROUP, "count": self.rng.randint(1, 4)})
        for _ in range(2):
            for _ in range(40):
                await self.change()
            await self.run_to_end("/retention/run", {})
            await wukong("backup", self.backups, "--api", self.urls, *self.rng.choice(([], ["--incremental"])))
        await self.api.post("/retention/default/clear", {"channel_type": GROUP})

    async def restore(self, *options: str) -> int:
        arguments = "restore", self.backups, "--deleted-since", self.since_ms, "--api", self.urls
        return int((await wukong(*arguments, *options))["restored"])

    async def check(self) -> None:
        for group, messages in self.oracle.items():
            stored = await self.api.history("reader", group)
            found = [(payload_of(each), b64decode(each.get("stream_data", "")).decode()) for each in stored]
            assert found == [(each.payload, "" if each.payload == EMPTY else each.streamed) for each in messages]


@pytest.mark.cluster
@pytest.mark.parametrize("seed", seeds([1]))
async def test_no_message_is_lost_and_no_removed_text_returns(tmp_path: Path, seed: int) -> None:
    with running_cluster(tmp_path / "cluster", proxied=False) as cluster:
        first, *_, last = cluster
        urls = ",".join(node.http_url for node in cluster)
        async with open_api(last.http_url) as api:
            for group in GROUPS:
                await api.create(group, [*UIDS, "reader"])
            await wukong("backup", tmp_path / "backups", "--api", urls)
            site = Site(api, Random(seed), tmp_path / "backups", urls)
            await site.lose_messages()
            await site.erase("ann")
            assert await site.restore("--dry-run") == await site.restore() > 0
            await site.check()

            await site.lose_messages()
            await asyncio.gather(site.restore(), site.erase("bob"))
            await site.check()

            await site.lose_messages()
            sizes = [len(await api.history("reader", group)) for group in GROUPS]
            restoring = asyncio.create_task(site.restore())
            while not restoring.done() and sizes == [len(await api.history("reader", group)) for group in GROUPS]:
                pass
            first.kill()
            await restoring
            assert await site.restore() == 0
            await site.check()
