"""Nodes and fronts of the last release are upgraded and rolled back, while users send, members change and devices
call. Two of the three nodes have a worker."""

import asyncio
import contextlib
import json
import random
import time
from pathlib import Path
from typing import Any

import jwt
import pytest

from tests.cluster.nemesis import FAULTS, SETTINGS, Nemesis, line
from tests.scenarios.backups import wukong
from tests.support.cluster import ClusterProcesses, NodeProcess, merged
from tests.support.released import FORMATS, NEWEST, released_program
from tests.support.server import ROOT
from tests.support.waiting import until
from tests.support.wire import GROUP, SUCCESS, CallFailed, Client, Kind, unique
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.dispatch.gateway import SESSION_NUMBER_STEP
from wukong.util.tasks import cancel_and_wait

SECRET = "a secret that signs the tokens of this test"
STEP_TIMEOUT_S = 60
FIRST_WORKERS_GATEWAY = 2


def sign(uid: str) -> str:
    return jwt.encode({"sub": uid, "exp": time.time() + 3_600}, jwt.Key.load(SECRET, "HS256"))


class Device:
    """Keeps its list of chats with `sync`, and reacts to its own messages.

    steps: completed rounds of a message, a reaction and a sync. reacted_seqs: messages with an acknowledged reaction.
    """

    def __init__(self, uid: str, gateway: NodeProcess) -> None:
        self.uid, self.gateway = uid, gateway
        self.chat = {"channel_id": f"notes-of-{uid}", "channel_type": GROUP}
        self.chats: dict[str, dict[str, Any]] = {}
        self.steps = 0
        self.reacted_seqs: list[int] = []

    async def log_in(self) -> Client:
        return await Client(self.uid, Kind.JSON, token=sign(self.uid), device_id="d").open(
            "127.0.0.1", self.gateway.ws_port
        )

    async def sync(self, client: Client) -> None:
        answer = await client.call("sync", have="".join(each["tag"] for each in self.chats.values()))
        self.chats |= {each["channel_id"]: each for each in answer["chats"]}
        self.chats = {name: each for name, each in self.chats.items() if each["tag"] not in answer["gone"]}

    async def run(self) -> None:
        while True:
            # The connection ends with its front or its node.
            with contextlib.suppress(OSError):
                client = await self.log_in()
                try:
                    client.send_event("message_updates.enable", b'{"enabled":true,"chats":true}')
                    while True:
                        await self._step(client)
                        await asyncio.sleep(0.2)
                finally:
                    client.abort()
            await asyncio.sleep(0.1)

    async def _step(self, client: Client) -> None:
        sent = await client.send(self.chat["channel_id"], b"note", client_msg_no=unique("note"))
        if sent.reason_code != SUCCESS:
            return
        try:
            await client.call("react", **self.chat, message_id=str(sent.message_id), emoji="👍")
            self.reacted_seqs.append(sent.message_seq)
            await self.sync(client)
            self.steps += 1
        except CallFailed as failed:
            assert failed.status == 503

    async def check(self) -> None:
        """Compare this device with a new one, and look for its acknowledged reactions."""
        client = await self.log_in()
        await client.call("set_chat", **self.chat, muted=True)
        await self.sync(client)
        assert self.chats == {each["channel_id"]: each for each in (await client.call("sync"))["chats"]}
        assert self.chats[self.chat["channel_id"]]["muted"]
        stored: list[dict[str, Any]] = []
        while page := (await client.call("history", **self.chat, above=len(stored)))["messages"]:
            stored += page
        assert set(self.reacted_seqs) <= {each["message_seq"] for each in stored if each.get("reactions")}
        await client.close()


def read_formats(cluster: ClusterProcesses) -> set[int]:
    """Return the formats of the nodes' logs and data directories. An older program refuses a newer directory."""
    directories = {json.loads((node.data_dir / "node.json").read_text())["format"] for node in cluster}
    return directories | {node.ask("/cluster/status")["format"] for node in cluster}


@pytest.mark.cluster
@pytest.mark.timeout(600)
async def test_a_rolling_upgrade_and_a_rollback_lose_no_message_and_no_call(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = {"tokenSecret": SECRET, "slotCount": 3, "userCalls": ["read", "write"]}
    settings = merged(SETTINGS, {"tokenAuthOn": True, "wukong": own})
    workers = {number: {"wukong": {"workers": 1}} for number in (1, 2)}
    cluster = ClusterProcesses(tmp_path, 3, settings, own_settings=workers, secret=unique("a-secret"), fronts=2)
    cluster.gateways = cluster.all
    with_workers = [cluster[number] for number in workers]
    released = released_program(NEWEST)
    for process in cluster.all:
        process.program = released
    print("seed", seed := random.getrandbits(32))
    nemesis = Nemesis(cluster, random.Random(seed))
    nemesis.load.speed, nemesis.load.token_of = 0.2, sign
    early, late, _ = devices = [Device(f"caller-{each.node_id}", each) for each in (*cluster.fronts, cluster[1])]
    tasks: list[asyncio.Task[None]] = []

    async def wait_for_steps() -> None:
        """Wait until each device has made a whole step with the present versions."""
        async with asyncio.timeout(STEP_TIMEOUT_S):
            for device, wanted in [(device, device.steps + 2) for device in devices]:
                while device.steps < wanted:
                    for task in (await asyncio.wait(tasks, timeout=0.05))[0]:
                        task.result()

    async def install(program: Path) -> str:
        # In this order, each version's fronts meet the other version's nodes.
        for process in (early.gateway, *cluster, late.gateway):
            assert await asyncio.to_thread(process.stop) == 0, process.log_tail()
            process.program = program
            await asyncio.to_thread(process.start)
            await asyncio.to_thread(cluster.wait_healthy)
            await use_workers()
        assert await asyncio.to_thread(read_formats, cluster) == {FORMATS[NEWEST]}
        return "nodes and fronts"

    async def switch_format() -> str:
        await wukong("cluster", "upgrade", "--yes", "--api", cluster.http_url)
        await until(lambda: read_formats(cluster) == {NEWEST_FORMAT})
        await use_workers()
        return "all slots"

    async def use_workers() -> None:
        """Check that workers take the new clients, of which each cycle has some on every node."""
        for node in with_workers:
            await asyncio.to_thread(node.wait_workers)
            uid = unique("newcomer")
            client = await Device(uid, node).log_in()
            (connection,) = (await nemesis.load.api(node).get("/connz", uid=uid))["connections"]
            assert connection["id"] % SESSION_NUMBER_STEP == FIRST_WORKERS_GATEWAY
            assert (await client.send("a-friend", b"hello", kind=1)).reason_code == SUCCESS
            await client.close()
        await wait_for_steps()

    monkeypatch.setitem(FAULTS, "upgrade", lambda _: install(ROOT))
    monkeypatch.setitem(FAULTS, "rollback", lambda _: install(released))
    monkeypatch.setitem(FAULTS, "switch", lambda _: switch_format())
    try:
        await nemesis.start()
        async with nemesis.load.connected():
            for device in devices:
                await nemesis.load.api(cluster[1]).create(device.chat["channel_id"], [device.uid])
            tasks += [asyncio.create_task(device.run()) for device in devices]
            for name in ("upgrade", "rollback", "upgrade", "switch"):
                print(line(await nemesis.cycle(name)))
                assert nemesis.faults == [], "\n".join(nemesis.faults[:20])
            await cancel_and_wait(tasks)
            for device in devices:
                await device.check()
            assert [node.metrics()["wukong_workers_ended_total"] for node in with_workers] == [0, 0]
            assert await nemesis.finish() == []
        for node in cluster:
            node.program = released
            node.launch()
            assert node.wait() == 1
            assert f"has format {NEWEST_FORMAT}; this program knows format" in node.log_tail()
    finally:
        await cancel_and_wait(tasks)
        cluster.close()
    assert nemesis.totals["acknowledged"] > 100
