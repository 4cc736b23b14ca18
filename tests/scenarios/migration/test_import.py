"""`wukong import` as a process, ended by signals at any moment, into one node and into three.

WUKONG_IMPORT_LARGE=1: 1,000 channels, 10,000 members, 100,000 messages instead of a small set.
"""

import asyncio
import contextlib
import json
import os
import random
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.compat.old_server import AGENT, LARGE, SMALL, Key, OldData, OldServer, make
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess
from wukong.cli.common.raw_connection import RawConnection
from wukong.constants import PERSON

IS_LARGE = bool(os.environ.get("WUKONG_IMPORT_LARGE"))
SIZE = LARGE if IS_LARGE else SMALL
LIMIT_S = 900 if IS_LARGE else 100

pytestmark = pytest.mark.timeout(LIMIT_S + 60)


class Import:
    """Runs of the command that share one state directory."""

    def __init__(self, directory: Path, old: OldServer, server: ServerProcess, *options: str) -> None:
        (directory / "users.txt").write_text("\n".join(old.data.talks))
        self._arguments = [
            *("import", "--from", old.url, "--to", server.http_url, "--users", str(directory / "users.txt")),
            *("--resume", str(directory / "state"), "--json", *options),
        ]

    async def start(self) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "wukong",
            *self._arguments,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )

    async def finish(self) -> Any:
        process = await self.start()
        out, err = await asyncio.wait_for(process.communicate(), LIMIT_S)
        assert process.returncode == 0, (process.returncode, out[-2_000:], err[-2_000:])
        return json.loads(out)


async def interrupted(importing: Import, old: OldServer, calls: int, number: signal.Signals) -> None:
    """Start the import, and signal it after the given number of requests to the old server."""
    until = sum(old.calls.values()) + calls
    process = await importing.start()
    while process.returncode is None and sum(old.calls.values()) < until:
        await asyncio.sleep(0.002)
    with contextlib.suppress(ProcessLookupError):
        process.send_signal(number)
    _, err = await asyncio.wait_for(process.communicate(), 30)
    if number is signal.SIGINT and process.returncode != 0:
        advice = b"wukong: the import is incomplete; run the same command again to resume"
        assert (process.returncode, err.splitlines()) == (130, [advice])


async def compare_logs(data: OldData, api: Api) -> int:
    """Compare the messages field by field as a back end reads them. Return their number."""
    count = 0
    for (kind, channel_id), log in data.log.items():
        if kind == AGENT:
            continue
        login, shown = channel_id.split("@") if kind == 1 else ("x", channel_id)
        found: list[Any] = []
        while len(found) < len(log):
            body = {"login_uid": login, "channel_id": shown, "channel_type": kind, "limit": 1_000, "pull_mode": 1}
            page = await api.post("/channel/messagesync", {**body, "start_message_seq": len(found) + 1})
            assert page["messages"], f"{kind} {channel_id} ends with {len(found)} of {len(log)}"
            found += page["messages"]
        for here, there in zip(found, log, strict=True):
            original = msgspec.to_builtins(there)
            if there.message_seq == 1:
                # No page of the old server contains this flag.
                original["header"]["red_dot"] = 0
            assert here == original
            count += 1
    return count


async def compare_unread(data: OldData, old: OldServer, api: Api) -> None:
    fields = ("channel_id", "channel_type", "unread", "last_msg_seq", "last_client_msg_no", "timestamp")
    async with open_api(old.url) as there:
        for uid, talks in data.talks.items():
            for talk in talks.values():
                # This server does not count the hidden messages of a deleted conversation as unread.
                talk.read = max(talk.read, talk.deleted)
            body = {"uid": uid, "msg_count": 1}
            rows = [
                sorted([each[field] for field in fields] for each in await side.post("/conversation/sync", body))
                for side in (there, api)
            ]
            # This server hides a conversation while its channel denies the user.
            shown = [row for row in rows[0] if row[1] == PERSON or uid not in data.denied.get((row[1], row[0]), ())]
            assert shown == rows[1], uid


def a_live_group(data: OldData) -> Key:
    """A group with members and a history, in which any user may send."""
    return next(
        key
        for key, members in data.members.items()
        if key[0] == 2
        and len(members) > 2
        and data.log.get(key)
        and key not in data.banned
        and not (data.denied.get(key) or data.allowed.get(key))
    )


@pytest.fixture
def cluster(starts_cluster: None, tmp_path: Path) -> Iterator[ClusterProcesses]:
    with running_cluster(tmp_path / "cluster", proxied=False) as running:
        yield running


async def test_a_killed_import_resumes_and_both_servers_end_with_equal_data(
    tmp_path: Path, cluster: ClusterProcesses
) -> None:
    data, some = make(SIZE, random.randrange(1 << 30)), random.Random(random.random())
    kind, channel_id = key = a_live_group(data)
    member, sender = data.members[key][:2]
    fails = 0 if IS_LARGE else 67
    async with OldServer(data, fail_every=fails, slow_every=211) as old:
        pushed: list[object] = []
        client = await RawConnection.open(
            "127.0.0.1", cluster[1].tcp_port, member, on_recv=lambda *recv: pushed.append(recv)
        )
        importing = Import(tmp_path, old, cluster[2], "--yes")  # because a client has logged in
        started = time.monotonic()
        for number in (signal.SIGKILL, signal.SIGINT, signal.SIGKILL):
            await interrupted(importing, old, some.randrange(20, 5 * SIZE.channels), number)
        report = await importing.finish()
        print(f"imported in {time.monotonic() - started:.1f} s")
        old.fail_every = 0
        assert report["equal"]
        assert sum(each["new"]["members"] for each in report["channels"]) == sum(map(len, data.members.values()))
        async with open_api(cluster[3].http_url) as api:
            assert await compare_logs(data, api) > 0.9 * SIZE.messages
            await compare_unread(data, old, api)
            assert not pushed, "an import pushes no messages"
            # The imported data is usable on the new server.
            answer = await api.send(sender, channel_id, b"here", kind=kind)
            newest = max(each.message_id for each in data.log[key])
            assert answer["message_id"] > newest
            async with asyncio.timeout(60):
                while not pushed:
                    await asyncio.sleep(0.01)
            body = {"login_uid": "x", "channel_id": channel_id, "channel_type": kind, "limit": 1}
            page = await api.post("/channel/messagesync", body)
            assert page["messages"][0]["message_seq"] == len(data.log[key]) + 1
        client.close()
