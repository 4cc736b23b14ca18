"""The files that a released version has stored keep working, from its file store and from its backups."""

import asyncio
import hashlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.released.installations import copied_server, restored_server, run
from tests.released.write import (
    ANSWERS,
    BACKUPS,
    DOWNLOAD_KEYS,
    FILE_STATES,
    FILES,
    LOGGED,
    REVOKED_KEYS,
    STORED,
    call_of,
    clock_of,
    content_of,
)
from tests.scenarios.backups import started, wukong
from tests.support.files import download, file_settings, send_file, stored_files
from tests.support.http import Api, open_api
from tests.support.released import FORMATS, released_program
from tests.support.server import ROOT, ServerProcess
from wukong.channel.schema.formats import FILE_DIGEST_FORMAT, NEWEST_FORMAT

pytestmark = pytest.mark.slow

NAMES = (STORED, LOGGED)


class Album:
    """The chat with the files of STORED or LOGGED. A file is named by its key in FILE_STATES."""

    def __init__(self, server: ServerProcess, api: Api, release: str, name: str) -> None:
        self.name, self.group, self.sender = name, f"{name}-album", f"{name}-fay"
        self.reader = f"{name}-gus"
        self.chat = {"channel_id": self.group, "channel_type": 2}
        self._api, self._url = api, server.settings["wukong"]["files"]["url"]
        self._store = server.directory / "files"
        by_size = {each["size"]: each for each in json.loads(ANSWERS[release].read_text())[-1]["files"]}
        self._recorded = {fate: by_size[len(content_of(name, fate))] for fate in FILE_STATES}
        self._keys = json.loads(DOWNLOAD_KEYS[release].read_text()) if release in DOWNLOAD_KEYS else {}
        self._fresh_urls: dict[str, str] = {}

    def id_of(self, fate: str) -> str:
        return str(self._recorded[fate]["id"])

    def path_of(self, fate: str) -> Path:
        return next(self._store.rglob(self.id_of(fate)))

    def url_of(self, fate: str) -> str:
        return f"{self._url}/wukong-files/{self.id_of(fate)}/a.png"

    async def download(self, fate: str) -> bytes | int:
        """Download a file as a member. A private file has the release's download key, unless it was unsent then.

        A restore has ended those keys."""
        url = self.url_of(fate)
        if not self._keys:
            return await download(url)
        if key := self._keys.get(self.id_of(fate)):
            result = await download(f"{url}?key={key}")
            if (await self._api.get("/file/status"))["epoch"] == "0":
                return result
            assert result in (403, 404)
        if fate not in self._fresh_urls:
            answer = await self._api.post("/user/call", call_of(self.reader, "file_urls", **self.chat, urls=[url]))
            if answer["urls"][0]:
                self._fresh_urls[fate] = answer["urls"][0]
        return await download(self._fresh_urls.get(fate, url))

    async def list_files(self, field: str) -> dict[str, Any]:
        listed = {each["id"]: each[field] for each in (await self._api.get("/file/list"))["files"]}
        return {fate: listed[each["id"]] for fate, each in self._recorded.items() if each["id"] in listed}

    async def assert_states(self, states: dict[str, str]) -> None:
        """Check the states of all files, and that exactly the live ones are served."""
        assert await self.list_files("state") == states
        for fate in FILE_STATES:
            expected = content_of(self.name, fate) if states.get(fate) == "live" else 404
            assert await self.download(fate) == expected, fate

    async def recall(self, fate: str) -> None:
        [message, *_] = await self._api.history(self.sender, self.group, first=self._recorded[fate]["message_seq"])
        await self._api.post(
            "/user/call", call_of(self.sender, "recall", **self.chat, message_id=message["message_idstr"])
        )


def contents(*fates: str, names: tuple[str, ...] = NAMES) -> set[bytes]:
    return {content_of(name, fate) for name in names for fate in fates}


def digest_of(release: str, content: bytes) -> str:
    """Return the checksum that a release has stored for a file."""
    return hashlib.sha256(content).hexdigest() if FORMATS[release] >= FILE_DIGEST_FORMAT else ""


async def wait_for_store(api: Api) -> None:
    async with asyncio.timeout(60):
        while (await api.get("/file/status"))["problem"]:
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("make_server", [copied_server, restored_server])
@pytest.mark.parametrize("release", FILES)
async def test_files_are_served_released_and_erased_before_and_after_the_switch(
    tmp_path: Path, release: str, make_server: Callable[[Path, str], ServerProcess]
) -> None:
    server = make_server(tmp_path, release)
    server.before = clock_of(release)
    assert contents(*FILE_STATES.keys() - {"erased"}) <= stored_files(tmp_path / "files")
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            for name in NAMES:
                album = Album(server, api, release, name)
                await album.assert_states(FILE_STATES)
                digests = {fate: digest_of(release, content_of(name, fate)) for fate in FILE_STATES}
                assert await album.list_files("digest") == digests
                await wukong("files", "check", "--api", server.http_url)

                await album.recall("sent")
                await api.send(album.sender, album.group, album.url_of("unsent").encode())
                await album.assert_states(FILE_STATES | {"sent": "released", "unsent": "live"})
                await api.post("/erase", {"uid": album.sender})
                await album.assert_states(dict.fromkeys(FILE_STATES, "erased") | {"other": "live"})
                # The second album meets the newest format.
                await api.post("/cluster/upgrade", {})
                assert (await api.get("/cluster/status"))["format"] == NEWEST_FORMAT

            await send_file(api, album.sender, album.group, b"new")
            await wukong("purge", "--yes", "--api", server.http_url)
            listed = [each["digest"] for each in (await api.get("/file/list"))["files"] if each["size"] > 1]
            kept = [digest_of(release, content) for content in contents("other")]
            assert sorted(listed) == sorted([*kept, hashlib.sha256(b"new").hexdigest()])
    assert stored_files(tmp_path / "files") == {b"new", *contents("other")}


@pytest.mark.parametrize("make_server", [copied_server, restored_server])
@pytest.mark.parametrize("release", DOWNLOAD_KEYS)
async def test_files_stay_private_and_their_checksums_reveal_damage_before_and_after_the_switch(
    tmp_path: Path, release: str, make_server: Callable[[Path, str], ServerProcess]
) -> None:
    # Its configuration lacks `access: members`, so only the data makes the files private.
    server = make_server(tmp_path, release)
    server.before = clock_of(release)
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            for name in NAMES:
                album, content = Album(server, api, release, name), content_of(name, "sent")
                assert (await download(album.url_of("sent")), await album.download("sent")) == (403, content)

                path = album.path_of("sent")
                path.write_bytes(content[::-1])
                findings = await wukong("files", "check", "--verify", "--api", server.http_url, status=1)
                assert [each["id"] for each in findings["damaged"]] == [album.id_of("sent")]
                path.write_bytes(content)

                await api.remove(album.group, [album.reader])
                assert await album.download("sent") == 403
                # The second album meets the newest format.
                await api.post("/cluster/upgrade", {})


@pytest.mark.parametrize("release", REVOKED_KEYS)
async def test_revoked_download_keys_stay_invalid(tmp_path: Path, release: str) -> None:
    server = copied_server(tmp_path, release)
    server.before = clock_of(release)
    revoked = json.loads(REVOKED_KEYS[release].read_text())
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            for name, cause in ((STORED, "new secret"), (LOGGED, "logout")):
                album = Album(server, api, release, name)
                key = revoked[cause][album.id_of("sent")]
                assert await download(f"{album.url_of('sent')}?key={key}") == 403, cause
                assert await album.download("sent") == content_of(name, "sent")


@pytest.mark.parametrize("release", DOWNLOAD_KEYS)
async def test_the_backups_repair_damaged_files(tmp_path: Path, release: str) -> None:
    # The data directory is older than the last backup, so a repair would refuse it as a rollback.
    server = restored_server(tmp_path, release)
    server.before = clock_of(release)
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            for album in (albums := [Album(server, api, release, name) for name in NAMES]):
                album.path_of("sent").write_bytes(content_of(album.name, "sent")[::-1])
            await wukong("files", "check", "--repair", BACKUPS[release], "--api", server.http_url)
            assert {await album.download("sent") for album in albums} == contents("sent")


@pytest.mark.parametrize("release", FILES)
async def test_the_full_backup_restores_only_its_own_files(tmp_path: Path, release: str) -> None:
    full = min(BACKUPS[release].glob("*Z"))
    await wukong("restore", full, "--data-dir", tmp_path / "data", "--files-dir", tmp_path / "files")
    assert stored_files(tmp_path / "files") == contents(*FILE_STATES.keys() - {"erased"}, names=(STORED,))


@pytest.mark.parametrize("release", FILES)
async def test_the_backups_bring_a_purged_file_back_with_its_message(tmp_path: Path, release: str) -> None:
    server = copied_server(tmp_path, release)
    server.before = clock_of(release)
    with started(server):
        async with open_api(server.http_url) as api:
            for album in (albums := [Album(server, api, release, name) for name in NAMES]):
                await api.post("/message/erase", {**album.chat, "message_seq": 1})
            await wukong("purge", "--yes", "--api", server.http_url)
            assert not contents("sent") & stored_files(tmp_path / "files")
            for album in albums:
                await wukong("restore", BACKUPS[release], "--channel", album.group, "--api", server.http_url)
                assert await album.download("sent") == content_of(album.name, "sent")


async def test_a_restored_backup_of_0_8_serves_no_private_file_without_a_key(tmp_path: Path) -> None:
    server = restored_server(tmp_path, "0.8")
    server.before = clock_of("0.8")
    server.settings["wukong"]["files"]["access"] = "members"
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            assert await download(Album(server, api, "0.8", STORED).url_of("sent")) == 403


async def test_a_file_of_0_8_has_no_checksum_so_it_is_repaired_only_if_it_is_lost(tmp_path: Path) -> None:
    server = restored_server(tmp_path, "0.8")
    server.before = clock_of("0.8")
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            assert "files without a checksum" in await run(ROOT, server, "files", "check", "--verify")
            album, changed = Album(server, api, "0.8", STORED), content_of(STORED, "other")[::-1]
            album.path_of("sent").unlink()
            album.path_of("other").write_bytes(changed)
            report = await run(ROOT, server, "files", "check", "--repair", BACKUPS["0.8"], status=1)
            assert f"differs  {album.id_of('other')}" in report
            assert [await album.download(fate) for fate in ("sent", "other")] == [content_of(STORED, "sent"), changed]


async def test_a_bucket_that_the_job_of_0_8_left_out_is_copied_only_on_request(seaweed, tmp_path: Path) -> None:
    files = file_settings(s3=seaweed.s3_settings(tmp_path.name))
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2, "files": files}})
    server.program, job = released_program("0.8"), ("backup", "job", backups := tmp_path / "backups")
    backups.mkdir()
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            await api.create("lunch", ["ann"])
            await send_file(api, "ann", "lunch", b"first")
        await run(server.program, server, *job)
    server.program = ROOT
    with started(server):
        async with open_api(server.http_url) as api:
            await wait_for_store(api)
            assert "BACKUP_FILES=true" in await run(ROOT, server, *job)
            assert stored_files(backups) == set()
            await run(ROOT, server, *job, "--files")
            await send_file(api, "ann", "lunch", b"second")
            await run(ROOT, server, *job)
    assert stored_files(backups) == {b"first", b"second"}
