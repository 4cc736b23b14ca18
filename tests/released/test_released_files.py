"""The files that a released version has stored keep working, from its file store and from its backups."""

import asyncio
import hashlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.released.installations import clock_of, copied_server, restored_server
from tests.released.write import ANSWERS, BACKUPS, FILE_STATES, FILES, LOGGED, STORED, call_of, content_of
from tests.scenarios.backups import started, wukong
from tests.support.files import download, send_file, stored_files
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess
from wukong.channel.schema.formats import NEWEST_FORMAT

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("release", FILES)]

NAMES = (STORED, LOGGED)


class Album:
    """The chat with the files of STORED or LOGGED. A file is named by its key in FILE_STATES."""

    def __init__(self, server: ServerProcess, api: Api, release: str, name: str) -> None:
        self.name, self.group, self.sender = name, f"{name}-album", f"{name}-fay"
        self.chat = {"channel_id": self.group, "channel_type": 2}
        self._api, self._url = api, server.settings["wukong"]["files"]["url"]
        by_size = {each["size"]: each for each in json.loads(ANSWERS[release].read_text())[-1]["files"]}
        self._recorded = {fate: by_size[len(content_of(name, fate))] for fate in FILE_STATES}

    def url_of(self, fate: str) -> str:
        return f"{self._url}/wukong-files/{self._recorded[fate]['id']}/a.png"

    async def list_files(self, field: str) -> dict[str, Any]:
        listed = {each["id"]: each[field] for each in (await self._api.get("/file/list"))["files"]}
        return {fate: listed[each["id"]] for fate, each in self._recorded.items() if each["id"] in listed}

    async def assert_states(self, states: dict[str, str]) -> None:
        """Check the states of all files, and that exactly the live ones are served."""
        assert await self.list_files("state") == states
        for fate in FILE_STATES:
            expected = content_of(self.name, fate) if states.get(fate) == "live" else 404
            assert await download(self.url_of(fate)) == expected, fate

    async def recall(self, fate: str) -> None:
        [message, *_] = await self._api.history(self.sender, self.group, first=self._recorded[fate]["message_seq"])
        await self._api.post(
            "/user/call", call_of(self.sender, "recall", **self.chat, message_id=message["message_idstr"])
        )


def contents(*fates: str, names: tuple[str, ...] = NAMES) -> set[bytes]:
    return {content_of(name, fate) for name in names for fate in fates}


async def wait_for_store(api: Api) -> None:
    async with asyncio.timeout(60):
        while (await api.get("/file/status"))["problem"]:
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("make_server", [copied_server, restored_server])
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
                assert await album.list_files("digest") == dict.fromkeys(FILE_STATES, "")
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
            digests = sorted(each["digest"] for each in (await api.get("/file/list"))["files"] if each["size"] > 1)
            assert digests == ["", "", hashlib.sha256(b"new").hexdigest()]
    assert stored_files(tmp_path / "files") == {b"new", *contents("other")}


async def test_the_full_backup_restores_only_its_own_files(tmp_path: Path, release: str) -> None:
    full = min(BACKUPS[release].glob("*Z"))
    await wukong("restore", full, "--data-dir", tmp_path / "data", "--files-dir", tmp_path / "files")
    assert stored_files(tmp_path / "files") == contents(*FILE_STATES.keys() - {"erased"}, names=(STORED,))


async def test_the_backups_bring_a_purged_file_back_with_its_message(tmp_path: Path, release: str) -> None:
    server = copied_server(tmp_path, release)
    server.before = clock_of(release)
    with started(server):
        async with open_api(server.http_url) as api:
            await api.post("/cluster/upgrade", {})
            for album in (albums := [Album(server, api, release, name) for name in NAMES]):
                await api.post("/message/erase", {**album.chat, "message_seq": 1})
            await wukong("purge", "--yes", "--api", server.http_url)
            assert not contents("sent") & stored_files(tmp_path / "files")
            for album in albums:
                await wukong("restore", BACKUPS[release], "--channel", album.group, "--api", server.http_url)
                assert await download(album.url_of("sent")) == content_of(album.name, "sent")
