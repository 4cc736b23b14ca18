"""A clone and its original in one file store."""

import asyncio
import errno
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from tests.api.files.site import DAY_S, Site, back_up, begin_epoch, id_of, restored_site, running_site
from tests.files.stores import put
from tests.support.odd_bucket import running_odd_bucket
from tests.support.waiting import until
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.files import holder
from wukong.api.files.holder import DeletionsPaused, Holder
from wukong.api.files.ownership import Identity, Ownership
from wukong.errors import Unavailable
from wukong.files.store import StoreError
from wukong.util.tasks import cancel_and_wait


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    monkeypatch.setattr(holder, "CHECK_INTERVAL_S", 0.005)


@pytest.fixture
def no_waiting(monkeypatch):
    """Makes `require_alone` fail where it would wait."""
    monkeypatch.setattr(holder, "WAIT_LIMIT_S", 0)
    monkeypatch.setattr(holder, "CHECK_INTERVAL_S", 60)


async def start_process(site: Site, node_id: int = 0) -> Holder:
    """Start another process with the site's data, by default with its node id too."""
    ownership = Ownership(site.files.slots, site.store)
    ownership.identity = Identity(node_id or site.stack.node.node_id, "c1")
    await ownership.check()
    await (started := Holder(site.files.slots, ownership)).check()
    return started


async def start_clone(site: Site, original: Holder, node_id: int = 0) -> Holder:
    await original.check()
    clone = await start_process(site, node_id)
    await original.check()
    await clone.check()
    return clone


@asynccontextmanager
async def running(process: Holder) -> AsyncIterator[None]:
    task = asyncio.create_task(process.run())
    try:
        yield
    finally:
        await cancel_and_wait([task])


class Peers(NodeRpc):
    """Connects the nodes in `cluster`. A node that is in it as None is linked, but does not respond."""

    def __init__(self, node_id: int, cluster: dict[int, NodeRpc | None]) -> None:
        super().__init__(node_id)
        self._cluster, cluster[node_id] = cluster, self

    known_nodes = property(lambda self: [1, 2])

    def is_linked(self, node: int) -> bool:
        return node in self._cluster

    async def _call_remote(self, node, name, args):
        if (other := self._cluster.get(node)) is None:
            raise Unavailable("no response")
        return await other.call(node, name, args)


@pytest.mark.slow
async def test_no_path_deletes_during_a_conflict_and_the_deletions_follow_after_it(site: Site, caplog) -> None:
    (recalled, message_id), (deleted, _) = await site.send_file(), await site.send_file()
    unsent, extra = await site.upload(), await put(site.store, b"uploaded to the twin")
    clone = await start_clone(site, site.files.holder)
    assert "stop the clone" in clone.conflict
    assert [each.levelname for each in caplog.records if each.message == clone.conflict] == ["ERROR"] * 2

    await site.recall(message_id)
    await site.sweep_after(9 * DAY_S)
    for path, body in (("/file/delete", {"file": deleted}), ("/file/check", {"delete_extra": True})):
        refusal = await site.api.call("POST", path, body)
        assert (refusal.status, clone.conflict in refusal.body["msg"]) == (503, True)
    assert site.stored() == {*map(id_of, (recalled, deleted, unsent)), extra}
    status = await site.api.get("/file/status")
    assert (status["problem"], status["probe"]["failed_step"]) == ("unreachable", "clone")
    assert status["detail"] == status["conflict"] == site.sweeper.obstacle == clone.conflict
    uploaded, _ = await site.send_file()

    async with running(site.files.holder):
        await until(lambda: not site.files.holder.conflict)
    await site.sweep_after(1)
    assert site.stored() == {id_of(uploaded), extra}
    assert (await site.api.post("/file/check", {}))["extra"] == [extra]
    assert (await site.api.get("/file/status"))["problem"] == ""


@pytest.mark.usefixtures("no_waiting")
async def test_neither_twin_deletes_immediately_after_the_start_of_the_clone(site: Site) -> None:
    await site.files.holder.require_alone()
    clone = await start_process(site)
    with pytest.raises(DeletionsPaused, match="still checking"):
        await clone.require_alone()
    for twin in (site.files.holder, clone):
        with pytest.raises(DeletionsPaused, match="running twice"):
            await twin.require_alone()


@pytest.mark.usefixtures("no_waiting")
async def test_a_clean_restart_a_new_node_and_a_restore_delete_without_waiting(site: Site) -> None:
    await site.files.holder.require_alone()
    await site.files.holder.release()
    await (await start_process(site)).require_alone()
    await (await start_process(site, node_id=9)).require_alone()
    async with restored_site(site, back_up(site)) as restored:
        await begin_epoch(restored)
        await restored.files.holder.require_alone()


@pytest.mark.usefixtures("no_waiting")
async def test_a_clone_that_restarts_cleanly_still_waits(site: Site) -> None:
    await site.files.holder.check()
    await (await start_process(site)).release()
    with pytest.raises(DeletionsPaused):
        await (await start_process(site)).require_alone()


async def test_a_crash_with_a_write_that_arrives_late_only_delays_deletions(site: Site, caplog) -> None:
    node_id = site.stack.node.node_id
    await site.files.holder.check()
    crashed_mark = await site.store.read_holder(node_id)
    successor = await start_process(site)
    for late in (crashed_mark, crashed_mark, b"damaged"):
        await site.store.write_holder(node_id, late)
        await successor.check()
    await successor.require_alone()
    assert "running twice" not in caplog.text


async def test_the_time_in_which_the_store_is_down_does_not_rule_out_a_twin(site: Site, monkeypatch) -> None:
    async def fail(*_):
        raise StoreError("down")

    await site.files.holder.check()
    successor = await start_process(site)
    monkeypatch.setattr(holder, "WAIT_LIMIT_S", 0)
    for _ in range(2 * holder.QUIET_CHECKS_COUNT):
        with monkeypatch.context() as outage:
            outage.setattr(site.store, "read_holder", fail)
            await successor.check()
            await asyncio.sleep(2 * holder.CHECK_INTERVAL_S)
        with pytest.raises(DeletionsPaused, match="still checking"):
            await successor.require_alone()


@pytest.mark.usefixtures("no_waiting")
async def test_a_node_without_a_twin_deletes_nothing_while_another_node_has_one(site: Site) -> None:
    first, second, cluster = await start_process(site, 1), await start_process(site, 2), {}
    first.connect(Peers(1, cluster))
    second.connect(Peers(2, cluster))
    await first.require_alone()
    await start_process(site, 2)
    await second.check()
    for _ in ("node 2 responds", "node 2 is busy"):
        with pytest.raises(DeletionsPaused, match="node 2 is running twice"):
            await first.require_alone()
        cluster[2] = None
    del cluster[2]
    await first.require_alone()

    (await start_process(site, 2)).connect(Peers(2, cluster))
    with pytest.raises(DeletionsPaused, match="still checking"):
        await first.require_alone()


async def test_a_full_disk_does_not_stop_the_deletions_that_make_room(site: Site, monkeypatch) -> None:
    def refuse(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    await site.files.holder.check()
    monkeypatch.setattr(site.store, "_create", refuse)
    await (await start_process(site)).require_alone()


async def test_a_node_that_cannot_keep_its_mark_says_so_and_deletes_nothing(tmp_path) -> None:
    async with running_odd_bucket() as bucket, running_site(tmp_path, s3=bucket.config()) as site:
        await site.upload()
        bucket.denied = "PUT probes/holder"
        await site.files.holder.check()
        await site.sweep_after(9 * DAY_S)
        status = await site.api.get("/file/status")
        assert (len(await site.store.list_files("", 9)), status["conflict"]) == (1, "")
        assert "cannot check whether a clone" in status["detail"] == site.sweeper.obstacle
        bucket.denied = ""
        assert (await site.api.get("/file/status"))["problem"] == ""


@pytest.mark.slow
async def test_a_mark_is_written_once_and_rarely_in_an_old_conflict(tmp_path, monkeypatch) -> None:
    async with running_odd_bucket() as bucket, running_site(tmp_path, s3=bucket.config()) as site:
        original, name = site.files.holder, f"probes/holder-{site.stack.node.node_id}"
        await original.check()
        bucket.requests.clear()
        for _ in range(10):
            await original.check()
        assert bucket.requests == [f"GET {name}"] * 10

        monkeypatch.setattr(holder, "_REPLY_DELAY_RATIO", 1e12)
        clone = await start_clone(site, original)
        bucket.requests.clear()
        for _ in range(4 * holder.QUIET_CHECKS_COUNT):
            await asyncio.gather(original.check(), clone.check(), asyncio.sleep(holder.CHECK_INTERVAL_S))
        assert bucket.requests.count(f"PUT {name}") <= 1
        assert original.conflict == clone.conflict != ""
