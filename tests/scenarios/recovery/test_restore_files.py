"""Restores of a real server whose messages have files."""

import asyncio
import json
import os
import shutil
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.scenarios.backups import wukong
from tests.support.files import download, file_settings, send_file, stored_files, upload
from tests.support.forkserver import run_wukong
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess, changed
from tests.support.waiting import until
from wukong.channel.messages.files.ids import named_files

pytestmark = pytest.mark.timeout(180)
LUNCH = {"channel_id": "lunch", "channel_type": 2}
MakeServer = Callable[..., ServerProcess]


def id_of(url: str) -> str:
    return named_files(url.encode())[0]


async def read(server: ServerProcess, url: str) -> bytes | int:
    """Download a file from a server whose port may be another than that in the address."""
    return await download(f"{server.settings['wukong']['files']['url']}/wukong-files/{id_of(url)}/name")


async def refusal(*arguments: object) -> str:
    code, _, errors = await asyncio.to_thread(run_wukong, *arguments)
    assert code == 1, errors
    return errors


async def eventually(check: Callable[[], Any]) -> None:
    async with asyncio.timeout(60):
        while not await check():
            await asyncio.sleep(0.05)


class Site:
    """A running server with the group lunch. Its deleted files leave the store after a second."""

    api: Api

    def __init__(self, own_server: MakeServer, folder: Path) -> None:
        self._own_server, self.backups = own_server, folder / "backups"
        self.server = self.new_server("production")
        self.store = self.server.directory / "files"

    def new_server(self, name: str, check_interval_s: float = 0.1, **keys: str) -> ServerProcess:
        server = self._own_server(name, wukong={"slotCount": 2, "files": file_settings(keepDeleted="1s", **keys)})
        server.before = changed("wukong.api.files.ownership.CHECK_INTERVAL_S", check_interval_s)
        return server

    async def start(self, server: ServerProcess, problem: str = "") -> None:
        await asyncio.to_thread(server.start)
        async with open_api(server.http_url) as api:

            async def is_judged() -> bool:
                return (await api.get("/file/status"))["problem"] == problem

            await eventually(is_judged)

    async def send(self, data: bytes, uid: str = "alice") -> str:
        return (await send_file(self.api, uid, "lunch", data))[0]

    async def back_up(self, *options: str) -> Any:
        return await wukong("backup", self.backups, "--api", self.server.http_url, *options)

    def targets(self, server: ServerProcess) -> tuple[object, ...]:
        return "--data-dir", server.data_dir, "--files-dir", server.directory / "files"

    async def restore_messages(self, path: Path, *options: object, status: int = 0) -> dict[str, int]:
        return (await wukong("restore", path, *options, "--api", self.server.http_url, status=status))["files"]

    async def until_only(self, *contents: bytes) -> None:
        """Wait until the cluster has deleted all other files, with their rows."""

        async def is_done() -> bool:
            return len((await self.api.get("/file/list"))["files"]) == len(contents)

        await eventually(is_done)
        assert stored_files(self.store) == set(contents)


@pytest.fixture
async def site(own_server: MakeServer, tmp_path: Path) -> AsyncIterator[Site]:
    site = Site(own_server, tmp_path)
    await site.start(site.server)
    async with open_api(site.server.http_url) as site.api:
        await site.api.create("lunch", ["alice", "bob"])
        yield site


async def moment() -> int:
    """A time after all requests so far, and before all later ones."""
    await asyncio.sleep(0.005)
    now_ms = time.time_ns() // 1_000_000
    await asyncio.sleep(0.005)
    return now_ms


async def test_a_restore_to_a_time_has_the_files_of_that_time(site: Site) -> None:
    large = os.urandom(3_000_000)
    first = await site.send(large)
    await site.back_up()
    erased, unsent = await site.send(b"erased later", "bob"), await upload(site.api, "alice", "lunch", b"unsent")
    time_ms = await moment()
    late = await site.send(b"late")
    await site.api.post("/erase", {"uid": "bob"})
    await site.api.post("/file/delete", {"file": first})
    await site.back_up("--incremental")
    assert (await wukong("backup", "verify", site.backups))["faults"] == []

    restored = site.new_server("restored")
    command = "restore", site.backups, "--until", time_ms
    assert "--files-dir" in await refusal(*command, "--data-dir", restored.data_dir)
    assert not restored.data_dir.exists()
    result = await wukong(*command, *site.targets(restored))
    changes = [(each["kind"], each["uid"] or each["file"]) for each in result["plan"]["later_changes"]]
    assert changes == [("erasure", "bob"), ("deleted_file", id_of(first))]
    assert stored_files(restored.directory / "files") == {large, b"erased later", b"unsent"}
    await site.start(restored)
    async with open_api(restored.http_url) as api:
        await api.send("alice", "lunch", unsent.encode())
        found = [await read(restored, url) for url in (first, erased, unsent, late)]
        assert found == [large, b"erased later", b"unsent", 404]
        assert await download((await send_file(api, "bob", "lunch", b"new"))[0]) == b"new"


async def test_a_full_backup_is_restored_alone_and_names_a_file_that_it_has_lost(site: Site, tmp_path: Path) -> None:
    kept = await site.send(b"kept")
    await site.send(b"erased", "bob")
    await site.back_up()
    damaged = await site.send(b"damaged")
    await site.api.post("/erase", {"uid": "bob"})
    full = Path((await site.back_up())["path"])
    alone = shutil.copytree(full, tmp_path / "alone" / full.name)
    await wukong("backup", "prune", site.backups, "--keep", 1)
    assert stored_files(site.backups) == {b"kept", b"damaged"}
    next(alone.rglob(id_of(damaged))).write_bytes(b"dam4ged")
    assert len((await wukong("backup", "verify", alone, status=1))["faults"]) == 1

    restored = site.new_server("restored")
    result = await wukong("restore", alone, *site.targets(restored), status=1)
    assert (result["files"]["count"], result["files"]["missing"]) == (1, [id_of(damaged)])
    await site.start(restored)
    assert [await read(restored, url) for url in (kept, damaged)] == [b"kept", 404]


async def test_machines_fill_one_directory_together_but_no_other_restore_does(site: Site, tmp_path: Path) -> None:
    contents = {b"%d" % number for number in range(10)}
    for data in contents:
        await site.send(data)
    await site.back_up()
    time_ms = await moment()
    await site.send(b"late")
    await site.back_up("--incremental")
    shared = tmp_path / "shared"

    def command(node: int, cluster: str = "5eed") -> tuple[object, ...]:
        ids = "--node-id", node, "--nodes", "1,2,3", "--cluster-id", cluster
        return "restore", site.backups, "--data-dir", tmp_path / f"data-{node}", "--files-dir", shared, *ids

    results = await asyncio.gather(wukong(*command(1)), wukong(*command(2)))
    assert [each["files"]["count"] for each in results] == [11, 11]
    assert stored_files(shared) == contents | {b"late"}
    assert "another restore" in await refusal(*command(3, "bad"))
    assert "to another time" in await refusal(*command(3), "--until", time_ms)
    # The first two nodes have started, taken the directory, and deleted a file.
    owner = json.loads((shared / "owner").read_text()) | {"epoch": time_ms}
    (shared / "owner").write_text(json.dumps(owner))
    next(shared.rglob("wkfile*")).unlink()
    await wukong(*command(3))
    assert (len(stored_files(shared)), json.loads((shared / "owner").read_text())) == (10, owner)


async def test_a_stopped_node_is_backed_up_with_its_directory_of_files(site: Site, tmp_path: Path) -> None:
    await site.send(b"in the earlier backup")
    await site.back_up()
    await site.send(b"only in the store")
    await asyncio.to_thread(site.server.stop)
    data = "--data", site.server.data_dir
    without = await wukong("backup", site.backups, *data, status=1)
    assert (without["files"]["count"], without["files"]["lacking"]) == (1, 1)
    await wukong("backup", site.backups, *data, "--files-dir", site.store)
    await wukong("restore", site.backups, "--data-dir", tmp_path / "data", "--files-dir", tmp_path / "files")
    assert stored_files(tmp_path / "files") == stored_files(site.store)

    await wukong("backup", tmp_path / "of-bucket", *data, "--bucket")
    targets = "--data-dir", tmp_path / "data-2", "--files-dir", tmp_path / "unused"
    code, text, _ = await asyncio.to_thread(run_wukong, "restore", tmp_path / "of-bucket", *targets)
    assert code == 0 and "wukong files adopt" in text and "wukong files check" in text
    assert not (tmp_path / "unused").exists()


async def test_a_rehearsal_with_the_id_and_the_directory_of_production_changes_nothing_there(site: Site) -> None:
    live, gone = await site.send(b"live"), await site.send(b"deleted by production")
    unsent = await upload(site.api, "alice", "lunch", b"unsent at the backup")
    cluster = (await site.back_up())["cluster"]
    await site.api.send("alice", "lunch", unsent.encode())
    later = await site.send(b"after the backup")
    await site.api.post("/file/delete", {"file": gone})
    contents, owner = stored_files(site.store), (site.store / "owner").read_bytes()

    # Production has 4 s to clear the mark of an adoption.
    rehearsal = site.new_server("rehearsal", check_interval_s=1.0, dir=str(site.store))
    command = "restore", site.backups, "--data-dir", rehearsal.data_dir, "--cluster-id", cluster
    assert "Nothing was written there" in await refusal(*command, "--files-dir", site.store)
    await wukong(*command, "--without-files")
    await site.start(rehearsal, "restored")
    async with open_api(rehearsal.http_url) as api:

        async def is_overdue() -> bool:
            return (await api.get("/file/status"))["overdue_s"] > 0

        async def has_purge_failed() -> bool:
            return (await api.get("/purge/status"))["nodes"][0]["state"] == "failed"

        await api.post("/retention/set", LUNCH | {"count": 1})
        await api.post("/retention/run", LUNCH)
        await eventually(is_overdue)
        await api.post("/purge", {"all": True})
        await eventually(has_purge_failed)
        for path, body, status in [
            ("/file/check", {"delete_extra": True}, 503),
            ("/file/delete", {"file": unsent}, 503),
            ("/file/upload", LUNCH | {"from_uid": "alice", "name": "a", "size": 1}, 503),
            ("/file/adopt", {"force": True}, 409),
        ]:
            assert (await api.call("POST", path, body)).status == status, path
        assert (stored_files(site.store), (site.store / "owner").read_bytes()) == (contents, owner)
        assert [await download(url) for url in (live, unsent)] == [b"live", b"unsent at the backup"]

        await asyncio.to_thread(site.server.stop)
        await api.post("/file/adopt", {})
        check = await api.post("/file/check", {})
        assert ([each["id"] for each in check["missing"]], check["extra"]) == ([id_of(gone)], [id_of(later)])
        await until(lambda: stored_files(site.store) == {b"after the backup"})


async def test_messages_return_from_retention_with_their_own_files_only(site: Site) -> None:
    own, barred, lost = [await site.send(data) for data in (b"own", b"barred", b"lost")]
    recalled, sent = await send_file(site.api, "bob", "lunch", b"recalled")
    await site.api.send("alice", "lunch", recalled.encode())
    await site.api.send("alice", "lunch", b"the last one")
    await site.back_up()
    message = LUNCH | {"message_id": str(sent["message_id"])}
    await site.api.post("/user/call", {"uid": "bob", "call": "recall", "body": message})
    since = "--deleted-since", await moment()
    await site.api.post("/file/delete", {"file": barred})
    await site.api.post("/retention/set", LUNCH | {"count": 1})
    await site.api.post("/retention/run", LUNCH)
    await site.api.post("/retention/clear", LUNCH)
    await site.until_only()
    await site.back_up("--incremental")
    copy = next(site.backups.rglob(id_of(lost)))
    copy.write_bytes(b"l0st")

    assert await site.restore_messages(site.backups, *since, "--dry-run") == {"restored": 0, "not_restored": 0}
    assert await site.restore_messages(site.backups, *since, status=1) == {"restored": 1, "not_restored": 1}
    assert [await download(url) for url in (own, barred, lost, recalled)] == [b"own", 404, 404, 404]
    copy.write_bytes(b"lost")
    assert await site.restore_messages(site.backups, *since) == {"restored": 1, "not_restored": 0}
    assert stored_files(site.store) == {b"own", b"lost"}


async def test_a_channel_returns_from_an_erasure_without_a_file_that_was_deleted_after_the_backup(site: Site) -> None:
    purged, barred = await site.send(b"purged"), await site.send(b"barred")
    waiting = await site.send(b"still in the store", "bob")
    backup = Path((await site.back_up())["path"])
    await site.api.post("/file/delete", {"file": barred})
    await site.api.post("/erase", {"uid": "alice"})
    await site.api.post("/purge", {})
    await site.until_only(b"still in the store")
    await site.api.post("/erase", {"uid": "bob"})
    assert await site.restore_messages(backup, "--channel", "lunch") == {"restored": 1, "not_restored": 0}
    assert [await download(url) for url in (purged, barred, waiting)] == [b"purged", 404, b"still in the store"]
