"""A real server whose directory or bucket loses files, and gets them back from the backups."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from obstore.store import LocalStore

from tests.scenarios.backups import wukong
from tests.support.files import download, file_settings, send_file, upload
from tests.support.forkserver import run_wukong
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess, changed
from tests.support.waiting import TIMEOUT_S, until
from wukong.api.files.files import parse_file_id
from wukong.files.store import object_name

pytestmark = pytest.mark.timeout(180)
HOLD_REPAIRS = """
import asyncio, os
from wukong.api.files import copies

async def store_bytes(files, request, read_piece, file_id, *more, store_bytes=copies.store_bytes):
    if os.path.exists(gate := {folder!r} + "/hold-" + file_id):
        os.rename(gate, gate := gate.replace("hold-", "held-"))
        while os.path.exists(gate):
            await asyncio.sleep(0.01)
    return await store_bytes(files, request, read_piece, file_id, *more)

copies.store_bytes = store_bytes
"""


class Site:
    """A server with the group lunch. objects: direct access to its directory or bucket."""

    api: Api

    def __init__(self, own_server: Callable[..., ServerProcess], folder: Path, objects: Any, **store: Any) -> None:
        self.folder, self.backups, self.objects = folder, folder / "backups", objects
        self.server = own_server("site", wukong={"slotCount": 2, "files": file_settings(**store)})
        self.server.before = changed("wukong.api.files.ownership.CHECK_INTERVAL_S", 0.1)
        self.server.before += HOLD_REPAIRS.format(folder=str(folder))

    async def start(self, problem: str = "") -> None:
        await asyncio.to_thread(self.server.start)
        async with open_api(self.server.http_url) as api, asyncio.timeout(TIMEOUT_S):
            while (await api.get("/file/status"))["problem"] != problem:
                await asyncio.sleep(0.05)

    async def run(self, *arguments: object, status: int = 0) -> Any:
        return await wukong(*arguments, "--api", self.server.http_url, status=status)

    async def send(self, data: bytes, uid: str = "alice") -> str:
        return (await send_file(self.api, uid, "lunch", data))[0]

    def overwrite(self, url: str, data: bytes) -> None:
        self.objects.put(object_name(parse_file_id(url)), data)

    def lose(self, *urls: str) -> None:
        self.objects.delete([object_name(parse_file_id(url)) for url in urls])

    def stored_ids(self) -> set[str]:
        names = (each["path"].rpartition("/")[2] for page in self.objects.list() for each in page)
        return {name for name in names if name.startswith("wkfile")}

    async def purge(self) -> None:
        await self.api.post("/purge", {})
        async with asyncio.timeout(TIMEOUT_S):
            while {"erased", "deleting"} & {each["state"] for each in (await self.api.get("/file/list"))["files"]}:
                await asyncio.sleep(0.05)


@pytest.fixture(params=["directory", pytest.param("bucket", marks=pytest.mark.long)])
async def site(own_server, request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Site]:
    if request.param == "bucket":
        seaweed = request.getfixturevalue("seaweed")
        site = Site(own_server, tmp_path, seaweed.client(tmp_path.name), s3=seaweed.s3_settings(tmp_path.name))
    else:
        site = Site(own_server, tmp_path, LocalStore(tmp_path / "store", mkdir=True), dir=str(tmp_path / "store"))
    await site.start()
    async with open_api(site.server.http_url) as site.api:
        await site.api.create("lunch", ["alice", "bob", "carol"])
        yield site


def ids_of(*urls: str) -> set[str]:
    return set(map(parse_file_id, urls))


async def test_all_live_files_return_and_no_erased_one_does(site: Site) -> None:
    contents = [os.urandom(size) for size in (700_000, 5, 5, 5, 0)]
    damaged, short, lost, _, empty = live = [await site.send(data) for data in contents]
    erased, unsent = await site.send(b"erased", "bob"), await upload(site.api, "alice", "lunch", b"unsent")
    await site.run("backup", site.backups)
    erased_meanwhile, deleted_meanwhile = await site.send(b"erased too", "carol"), await site.send(b"deleted")
    await site.run("backup", site.backups, "--incremental")
    site.overwrite(damaged, bytes(700_000))
    site.overwrite(short, b"sh")
    site.lose(lost, empty, unsent, erased, erased_meanwhile, deleted_meanwhile)
    await site.api.post("/erase", {"uid": "bob"})

    found = await site.run("files", "check", "--verify", status=1)
    assert {each["id"] for each in found["damaged"]} == ids_of(damaged)
    missing = ids_of(short, lost, empty, unsent, erased_meanwhile, deleted_meanwhile)
    assert ({each["id"] for each in found["missing"]}, found["verified_count"]) == (missing, 1)
    assert "contains no backups" in (await site.run("files", "check", "--repair", site.folder, status=1))["error"]

    for file_id in ids_of(erased_meanwhile, deleted_meanwhile):
        (site.folder / f"hold-{file_id}").touch()
    repair = asyncio.create_task(site.run("files", "check", "--repair", site.backups))
    await until(lambda: len(list(site.folder.glob("held-*"))) == 2 or repair.done())
    await site.api.post("/erase", {"uid": "carol"})
    await site.api.post("/file/delete", {"file": deleted_meanwhile})
    await site.purge()
    for gate in site.folder.glob("held-*"):
        gate.unlink()
    assert (await repair)["repaired_count"] == 5
    assert ([await download(url) for url in live], site.stored_ids()) == (contents, ids_of(*live, unsent))
    assert (await site.run("files", "check", "--verify"))["verified_count"] == 6


async def test_a_lost_store_is_refilled_by_a_restore_of_a_channel_or_by_a_repair(site: Site) -> None:
    await site.api.create("news", ["alice"])
    first, (other, _) = await site.send(b"first"), await send_file(site.api, "alice", "news", b"other")
    backup = Path((await site.run("backup", site.backups))["path"])
    second = await site.send(b"second")
    await site.run("backup", site.backups, "--incremental")
    unsaved = await site.send(b"in no backup")
    site.lose(first, second, other, unsaved)
    site.objects.delete("owner")
    assert "nothing was repaired" in (await site.run("files", "check", "--repair", site.backups, status=1))["error"]
    await site.run("files", "adopt", "--force", "--yes")

    restored = await site.run("restore", backup, "--channel", "lunch", status=1)
    assert (restored["files"], site.stored_ids()) == ({"restored": 2, "not_restored": 1}, ids_of(first, second))
    command = "files", "check", "--repair", site.backups, "--api", site.server.http_url
    status, text, _ = await asyncio.to_thread(run_wukong, *command)
    assert status == 1 and "1 missing, 0 damaged, 0 extra; 1 file repaired" in text and "files delete ID" in text
    await site.run("files", "delete", unsaved, "--yes")
    site.overwrite(first, b"f1rst")
    assert (await site.run("restore", backup, "--channel", "lunch"))["files"] == {"restored": 1, "not_restored": 0}
    assert [await download(url) for url in (first, second, other)] == [b"first", b"second", b"other"]


@pytest.mark.long
@pytest.mark.parametrize("site", ["bucket"], indirect=True)
async def test_a_restored_cluster_adopts_its_bucket_and_repairs_it_after_the_erasures(site: Site) -> None:
    deleted, erased = await site.send(b"deleted by mistake"), await site.send(b"erased", "bob")
    backup = Path((await site.run("backup", site.backups))["path"])
    later = await site.send(b"later")
    await site.api.post("/file/delete", {"file": deleted})
    await site.api.post("/erase", {"uid": "bob"})
    await site.purge()
    await asyncio.to_thread(site.server.stop)
    stopped = await wukong("backup", site.backups, "--data", site.server.data_dir, "--bucket")
    assert (stopped["files"]["count"], stopped["files"]["lacking"]) == (0, 1)
    site.server.data_dir.rename(site.folder / "old-data")
    await wukong("restore", backup, "--data-dir", site.server.data_dir, "--files-dir", site.folder / "unused")
    await site.start("restored")
    await site.run("files", "adopt", "--yes")
    await site.run("erase", "bob", "--yes")
    await site.run("files", "check", "--repair", site.backups, "--delete-extra", "--yes")
    assert [await download(url) for url in (deleted, erased, later)] == [b"deleted by mistake", 404, 404]
    assert site.stored_ids() == ids_of(deleted)


@pytest.mark.long
@pytest.mark.parametrize("site", ["bucket"], indirect=True)
async def test_an_erasure_is_undone_with_the_files_of_the_regular_backups(site: Site) -> None:
    url, undo = await site.send(b"erased by mistake"), site.folder / "undo"
    digests = [each["digest"] for each in (await site.api.get("/file/list"))["files"]]
    backup = Path((await site.run("backup", site.backups))["path"])
    await site.api.post("/erase", {"uid": "alice"})
    await site.purge()
    await wukong("restore", backup, "--data-dir", undo / "data", "--files-dir", undo / "files")
    await wukong("backup", undo / "backups", "--data", undo / "data", "--bucket")
    await site.run("restore", undo / "backups", "--channel", "lunch", status=1)
    await site.run("restore", undo / "backups", "--channel", "lunch", "--files-from", site.backups)
    assert await download(url) == b"erased by mistake"
    assert [each["digest"] for each in (await site.api.get("/file/list"))["files"]] == digests
