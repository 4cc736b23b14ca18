"""`wukong backup` and `wukong restore` as processes, from and to one node and three nodes."""

import asyncio
import json
import random
import signal
import sys
from hashlib import blake2b
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.scenarios.backups import GROUPS, LIMIT_S, UIDS, Load, check_use, fill, started, until, wukong
from tests.scenarios.conftest import open_clients
from tests.support.cluster import DEFAULT_SLOTS, SLOT_COUNT, ClusterProcesses, running_cluster
from tests.support.http import Api, open_api, payload_of
from tests.support.server import ServerProcess
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import slot_of
from wukong.channel.schema.rows import SlotRow
from wukong.limits import KIB, MIB
from wukong.node.node import APPLIED_KEY
from wukong.store.generations import Generations
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore

FILTERS = (APPLIED_KEY, b"S", b"N", b"Cn", b"Z", row_keys.LAST_BACKUP, row_keys.LINEAGE)
"""Rows that record current and former nodes, the log position, restores and backups."""

pytestmark = pytest.mark.timeout(180)


def digests(data_dir: Path) -> list[str]:
    """Return a digest of each slot's rows, except those in FILTERS. The directory must not be in use."""
    store = RocksStore(str(data_dir / "store"), block_cache_bytes=MIB)
    try:
        generations = Generations(store)
        found = []
        for slot in range(json.loads((data_dir / "node.json").read_text())["slot_count"]):
            prefix = generations.prefix(slot)
            digest = blake2b()
            for key, value in store.scan(prefix, prefix_end(prefix)):
                if slot == 0 and key == prefix + row_keys.SLOT:
                    # The entry that records a backup comes after its snapshot, and advances this slot's time.
                    row = msgspec.msgpack.decode(value, type=SlotRow)
                    digest.update(msgspec.msgpack.encode(msgspec.structs.replace(row, time_ms=0)))
                elif not key[len(prefix) :].startswith(FILTERS):
                    digest.update(b"%d %d %b %b" % (len(key), len(value), key[len(prefix) :], value))
            found.append(digest.hexdigest())
        return found
    finally:
        store.close()


async def read_state(api: Api) -> dict[str, Any]:
    """Return the state that a back end can read through the API."""
    return {
        "members": {group: sorted(await api.members(group)) for group in GROUPS},
        "messages": {group: await api.history("sender", group) for group in GROUPS},
        "conversations": {uid: await api.conversations(uid) for uid in UIDS},
        "allowed": {uid: await allowed(api, uid) for uid in UIDS[:4]},
    }


async def allowed(api: Api, uid: str) -> list[str]:
    """A person's allow list."""
    rows = await api.get("/channel/whitelist", channel_id=uid, channel_type=1)
    return sorted(each["uid"] for each in rows)


@pytest.mark.cluster
@pytest.mark.parametrize("slots", [1, SLOT_COUNT])
async def test_a_backup_under_load_contains_all_writes_acknowledged_before_it(tmp_path: Path, slots: int) -> None:
    rng = random.Random(random.random())
    backups = tmp_path / "backups"
    with running_cluster(tmp_path / "old", settings={"wukong": {"slotCount": slots}}, proxied=False) as old:
        async with open_api(*(node.http_url for node in old), fence_slots=slots) as api:
            await fill(api, rng, 30)
            load = Load(api, rng)
            async with load.running():
                for options in ([], ["--incremental"]):
                    await until(len(load.acknowledged) + 50, load.acknowledged)
                    before, added = list(load.acknowledged), list(load.added)
                    made = await wukong("backup", backups, "--api", rng.choice(list(old)).http_url, *options)
                    await until(len(load.acknowledged) + 20, load.acknowledged)
            histories = {group: await api.history("sender", group) for group in GROUPS}
    assert made["slots_in_full"] == 0
    assert (await wukong("backup", "verify", backups))["faults"] == []
    alone = ServerProcess(tmp_path / "alone")
    await wukong("restore", backups, "--data-dir", alone.data_dir)
    with started(alone):
        async with open_api(alone.http_url) as api:
            found = {group: await api.history("sender", group) for group in GROUPS}
            for group, messages in found.items():
                assert messages == histories[group][: len(messages)], "a prefix of the original history"
            here = {(group, payload_of(each)) for group, messages in found.items() for each in messages}
            assert set(before) <= here
            assert sum(map(len, found.values())) < sum(map(len, histories.values())), "it was taken under load"
            members = {group: set(await api.members(group)) for group in GROUPS}
            assert [each for each in added if each[1] not in members[each[0]]] == []
            await check_use(api, alone, GROUPS[0])


@pytest.mark.cluster
async def test_three_nodes_are_restored_to_one_and_to_three_others(tmp_path: Path) -> None:
    rng = random.Random(random.random())
    backups = tmp_path / "backups"
    with running_cluster(tmp_path / "old", proxied=False) as old:
        async with open_api(*(node.http_url for node in old), fence_slots=SLOT_COUNT) as api:
            await fill(api, rng, 100)
            async with open_clients(*old) as clients:
                # Sessions that exist during the backup are not restored.
                await clients.connect_all(UIDS[:6])
                await wukong("backup", backups, "--api", old[2].http_url)
            await fill(api, rng, 50)
            # After a restart the log continues at the same position.
            assert await asyncio.to_thread(old[3].stop) == 0
            await asyncio.to_thread(old[3].start)
            increment = await wukong("backup", backups, "--api", old[3].http_url, "--incremental")
            assert increment["slots_in_full"] == 0
            whole = await read_state(api)
        assert await asyncio.to_thread(old.stop) == [0, 0, 0]
        assert old.complaints() == []
    listed = await wukong("backup", "list", backups)
    assert [each["base"] for each in listed] == ["", listed[0]["id"]]
    assert len((await wukong("backup", "verify", backups))["backups"]) == 2
    alone, cluster = (
        ServerProcess(tmp_path / "alone", {"cluster": {"nodeId": 7}}),
        ClusterProcesses(tmp_path / "new", settings=DEFAULT_SLOTS, proxied=False),
    )
    await wukong("restore", backups, "--data-dir", alone.data_dir, "--node-id", 7)
    assert digests(alone.data_dir) == digests(old[1].data_dir)
    with started(alone):
        async with open_api(alone.http_url) as api:
            assert await read_state(api) == whole
            assert await api.online(UIDS) == []
            await check_use(api, alone, GROUPS[0])
            status = await api.get("/cluster/status")
            assert [(each["id"], each["state"]) for each in status["nodes"]] == [(7, "voter")]
            assert status["job"] == ""
    for node in cluster:
        # As on three machines.
        options = ["--node-id", node.node_id, "--nodes", "1,2,3", "--cluster-id", "5eed"]
        await wukong("restore", backups, "--data-dir", node.data_dir, *options)
    assert digests(cluster[2].data_dir) == digests(old[1].data_dir)
    try:
        await asyncio.to_thread(cluster.start)
        async with open_api(*(node.http_url for node in cluster), fence_slots=SLOT_COUNT) as api:
            assert await read_state(api) == whole
            assert await api.online(UIDS) == []
            assert (await api.get("/cluster/status"))["cluster"] == "5eed"
            await check_use(api, cluster[1], GROUPS[0])
        assert await asyncio.to_thread(cluster.stop) == [0, 0, 0]
        assert cluster.complaints() == []
    finally:
        cluster.close()


SLOW_BYTES_PER_S = 64 * KIB
SLOWLY = {"wukong": {"slotCount": SLOT_COUNT, "snapshotBytesPerSecond": SLOW_BYTES_PER_S}}


async def fill_last_slot(api: Api) -> None:
    """Store so much in the last slot that a slow backup cannot end before the test interrupts it."""
    names = (f"large-{number}" for number in range(100))
    group = next(name for name in names if slot_of(name, SLOT_COUNT) == SLOT_COUNT - 1)
    await api.create(group, ["sender"])
    for _ in range(4 * LIMIT_S):
        await api.send("sender", group, random.randbytes(SLOW_BYTES_PER_S // 4))


def has_three_slots(backups: Path) -> bool:
    return bool(list(backups.glob("*.unfinished/slot-003.rows")))


async def interrupt_backup(backups: Path, server: ServerProcess, *, how: int) -> int:
    """Start a backup and signal the process once it has three slots. Return its exit status."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "wukong", "backup", str(backups), "--api", server.http_url),
        stderr=asyncio.subprocess.DEVNULL,
    )
    async with asyncio.timeout(LIMIT_S):
        while not has_three_slots(backups):
            assert process.returncode is None
            await asyncio.sleep(0.01)
    process.send_signal(how)
    return await process.wait()


@pytest.mark.slow
async def test_an_interrupted_or_killed_backup_leaves_nothing_that_looks_like_a_complete_one(tmp_path: Path) -> None:
    server, backups = ServerProcess(tmp_path / "old", SLOWLY), tmp_path / "backups"
    with started(server):
        async with open_api(server.http_url) as api:
            await fill(api, random.Random(2), 50)
            await fill_last_slot(api)
        assert await interrupt_backup(backups, server, how=signal.SIGINT) == 130
        assert await wukong("backup", "list", backups) == []
        # The next backup can start at once.
        assert await interrupt_backup(backups, server, how=signal.SIGKILL) == -signal.SIGKILL
        listed = await wukong("backup", "list", backups)
        assert ["not finished" in each["fault"] for each in listed] == [True]
        await wukong("restore", backups, "--data-dir", tmp_path / "none", status=1)
        assert not (tmp_path / "none").exists()
        # The server still holds the killed backup, and abandons it automatically.
        assert "another backup" in (await wukong("backup", backups, "--api", server.http_url, status=1))["error"]
