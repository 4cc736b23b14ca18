"""A copy of a server's or a cluster's disks runs beside the original, with the same file store."""

import asyncio
import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.files.test_file_problems import run, until_problems
from tests.support.cluster import ClusterProcesses
from tests.support.files import download, file_settings, send_file, stored_files
from tests.support.http import open_api
from tests.support.server import ServerProcess, changed
from tests.support.waiting import until

SHORT_INTERVALS = changed("wukong.api.files.holder.CHECK_INTERVAL_S", 2.0)
CONFLICT = "a clone and its original both use"


async def send_picture(server: ServerProcess) -> str:
    async with open_api(server.http_url) as api:
        await api.create("g", ["a"])
        return (await send_file(api, "a", "g", b"a picture"))[0]


async def erase_and_purge(server: ServerProcess) -> tuple[int, str]:
    assert (await run(server, "erase", "a", "--yes"))[0] == 0
    return await run(server, "purge", "--yes")


def conflicts_in_log(server: ServerProcess) -> list[bool]:
    return [CONFLICT in each.splitlines()[0] for each in server.complaints()]


@pytest.mark.slow
@pytest.mark.usefixtures("starts_server")
async def test_an_erasure_on_a_clone_leaves_the_files_until_only_one_server_runs(tmp_path: Path) -> None:
    store = tmp_path / "files"
    original, clone = (
        ServerProcess(tmp_path / name, {"wukong": {"slotCount": 2, "files": file_settings(dir=str(store))}})
        for name in ("original", "clone")
    )
    original.before = clone.before = SHORT_INTERVALS
    try:
        await asyncio.to_thread(original.start)
        url = await send_picture(original)
        await asyncio.to_thread(original.stop)
        shutil.copytree(original.data_dir, clone.data_dir)
        for server in (original, clone):
            await asyncio.to_thread(server.start)

        code, out = await erase_and_purge(clone)
        assert (code, f"not purged: {CONFLICT}" in out) == (1, True)
        for command in (("delete", url, "--yes"), ("check", "--delete-extra", "--yes")):
            assert (await run(clone, "files", *command))[0] != 0
        assert await download(url) == b"a picture"
        for server in (original, clone):
            async with open_api(server.http_url) as api:
                await until_problems(api, "file_store_clone")
            code, out = await run(server, "files", "status")
            assert (code, f"no deletions: {CONFLICT}" in out, conflicts_in_log(server)) == (1, True, [True])
        _, out = await run(original, "doctor", "--config", str(original.directory / "wk.yaml"), "--json")
        assert [each["level"] for each in json.loads(out)["findings"] if CONFLICT in each["text"]] == ["error"]

        assert (await erase_and_purge(original))[0] == 1
        clone.kill()
        await until(lambda: not stored_files(store))
        assert await run(original, "purge", "--yes") == (0, "node 1001: purged\n")
    finally:
        original.kill()
        clone.kill()


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "kill"])
async def test_a_purge_after_a_restart_succeeds_and_waits_only_after_a_crash(own_server, end: str) -> None:
    server = own_server(wukong={"slotCount": 2, "workers": 1, "files": file_settings()})
    server.before = SHORT_INTERVALS
    await asyncio.to_thread(server.start)
    await send_picture(server)
    await until((server.directory / "files/probes/holder-1001").exists)
    await asyncio.to_thread(getattr(server, end))
    await asyncio.to_thread(server.start)
    assert await erase_and_purge(server) == (0, "node 1001: purged\n")
    assert not stored_files(server.directory / "files")
    assert ("no clone of it uses" in server.log_path.read_text()) == (end == "kill")


@pytest.mark.cluster
@pytest.mark.usefixtures("starts_cluster")
async def test_no_node_deletes_while_a_majority_of_the_cluster_is_cloned(tmp_path: Path) -> None:
    store = tmp_path / "files"

    def create_cluster(name: str) -> ClusterProcesses:
        own = {node: {"wukong": {"files": file_settings(dir=str(store))}} for node in (1, 2, 3)}
        return ClusterProcesses(tmp_path / name, own_settings=own, before=SHORT_INTERVALS)

    with closing(create_cluster("original")) as original, closing(create_cluster("clone")) as clone:
        await asyncio.to_thread(original.start)
        await until((store / "owner").exists)
        url = await send_picture(original[3])
        await asyncio.to_thread(original.stop)
        for node in (1, 2):
            shutil.copytree(original[node].data_dir, clone[node].data_dir)
        await asyncio.to_thread(original.start)
        assert original.complaints() == []
        await asyncio.gather(*(asyncio.to_thread(clone[node].start) for node in (1, 2)))

        # Node 3 has no twin, and a node that gets this request deletes the file itself.
        for node in (clone[1], original[3]):
            assert (await run(node, "files", "delete", url, "--yes"))[0] != 0
        for node in (*original, clone[1], clone[2]):
            await until(lambda node=node: conflicts_in_log(node) == [True])
        assert stored_files(store) == {b"a picture"}
        clone.kill()
        await until(lambda: not stored_files(store))
