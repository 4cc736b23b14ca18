"""The manual's steps that compare a live site with a new import into a scratch server."""

import asyncio
import os
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.compat.old_server import PERSON, OldData, OldServer, Talk, joined
from tests.support.http import Api
from tests.support.pages import DOCS, blocks_of
from tests.support.ports import free_ports
from tests.support.server import ServerProcess
from wukong.channel.users.presence import hash_token

pytestmark = pytest.mark.slow

TOKEN = "a-manager-token-of-the-live-site"
LUNCH = {"channel_id": "lunch", "channel_type": 2}


def old_data() -> OldData:
    data, chat = OldData(), (PERSON, joined("alice", "bob"))
    for at, key in enumerate([(2, "lunch"), (2, "午餐"), chat]):
        data.append(key, "alice", b"hi", number="n", second=1_760_000_000, message_id=(1 << 50) + at)
    data.members = {(2, "lunch"): ["alice", "bob"], (2, "午餐"): ["alice"], chat: [], (PERSON, "troll"): []}
    data.talks = {"alice": {(2, "lunch"): Talk(0)}, "bob": {}, "troll": {}}
    data.banned, data.denied = {chat, (PERSON, "troll")}, {(2, "lunch"): ["troll"]}
    data.devices = {("alice", 0): ("current", 0), ("bob", 0): ("revoked", 0)}
    data.doubled_devices = {("alice", 0): "replaced"}
    return data


def steps(old_url: str, live_url: str) -> str:
    """Return the section's commands as one script, which prints only the findings."""
    section = (DOCS / "migration.md").read_text().split("\n## Check an earlier import\n")[1].split("\n## ")[0]
    *first, last = (block.text for block in blocks_of(section))
    script = "".join(["trap 'kill $(jobs -p)' ERR\n{\n", *first, "} >&2\ncat findings.txt\n", last])
    values = {"http://old:5001": old_url, "http://127.0.0.1:5001": live_url, "live-manager-token": TOKEN}
    values |= {f"127.0.0.1:{5451 + at}": f"127.0.0.1:{port}" for at, port in enumerate(free_ports(4))}
    for example, value in values.items():
        assert example in script
        script = script.replace(example, value)
    return script


async def test_the_steps_repair_the_losses_and_bring_back_no_token_or_member(tmp_path: Path) -> None:
    live = ServerProcess(tmp_path / "live", {"managerToken": TOKEN, "tokenAuthOn": True})
    await asyncio.to_thread(live.start)
    (tmp_path / "uids.txt").write_text("alice\nbob\ntroll\n")
    # The scratch server could not start with the live site's data directory.
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "WK_ROOTDIR": str(live.directory)}
    try:
        async with OldServer(old_data()) as old, aiohttp.ClientSession(headers={"token": TOKEN}) as session:
            api = Api(live.http_url, session)
            await api.post("/channel", {**LUNCH, "subscribers": ["alice"]})
            await api.post("/channel/info", {"channel_id": "bob@alice", "channel_type": PERSON})
            token = {"uid": "alice", "device_flag": 0, "device_level": 0, "token_hash": hash_token("replaced").hex()}
            await api.post("/import/tokens", {"tokens": [token]})
            shell = await asyncio.create_subprocess_exec(
                *("bash", "-euo", "pipefail", "-c", steps(old.url, live.http_url)),
                cwd=tmp_path,
                env=os.environ | environment,
                stdout=asyncio.subprocess.PIPE,
            )
            findings, _ = await shell.communicate()
            assert shell.returncode == 0
            assert findings.decode().splitlines() == [
                'ban {"channel_id": "bob@alice", "channel_type": 1}',
                'ban {"channel_id": "troll", "channel_type": 1}',
                'denylist {"channel_id": "lunch", "channel_type": 2, "uids": ["troll"]}',
                'missing {"channel_id": "午餐", "channel_type": 2}',
                'token {"uid": "bob", "device_flag": 0}',
            ]
            rows = (await api.get("/cluster/channels"))["data"]
            chats = {row["channel_id"]: (row["ban"], row["subscriber_count"], row["last_msg_seq"]) for row in rows}
            assert chats == {"lunch": (0, 1, 0), "午餐": (0, 1, 1), "bob@alice": (1, 0, 0)}
            assert "troll" in [row["uid"] for row in await api.get("/user/restricted")]
            assert (await api.get("/cluster/devices"))["data"] == []
    finally:
        assert await asyncio.to_thread(live.stop) == 0
    assert await asyncio.to_thread(lambda: list(tmp_path.glob("scratch*"))) == []
