"""`wukong cluster copy-data`: what it copies, what it refuses, and what a failure leaves behind."""

import asyncio
import os
import random
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from tests.scenarios.backups import fill, wukong
from tests.scenarios.recovery.data_copies import (
    Nodes,
    build_index,
    copy_arguments,
    copy_data,
    end_abandoned_copy,
    paused_copy,
    run_command,
    search,
    send,
    text_payload,
    until_released,
)
from tests.support import second_user
from tests.support.cluster import NodeProcess
from tests.support.file_search import find_in_files
from tests.support.http import open_api
from tests.support.released import NEWEST, released_program
from tests.support.server import changed
from tests.support.waiting import TIMEOUT_S
from wukong.backup.data_copy import CopyStart
from wukong.backup.framing import BackupStart, decode_pairs
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.common.backup_session import release
from wukong.cli.common.frames import read_frames
from wukong.store.generations import current_prefixes, slot_prefix
from wukong.store.rocks import open_read_only

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

WORD = "w4c1d09be77a3f52"
SMALL_DISK = """
from wukong.cli.cluster import data_download
from wukong.store.disk_usage import DiskUsage
data_download.read_disk_usage = lambda path: DiskUsage(free_bytes=1 << 20, total_bytes=1 << 40)
"""
ON_OTHER_MACHINE = """
from wukong.cli.common.api_clients import AdminClient, LocalAdminClient
LocalAdminClient.exchange = AdminClient.exchange
"""
NO_HARD_LINKS = """
import errno, os
def link(*paths):
    raise OSError(errno.EPERM, "Operation not permitted")
os.link = link
"""
INTERRUPT_AFTER_FIRST_FRAME = """
from wukong.api.admin.data_copy import DataCopyRoutes, ResponseAborted
read_frames = DataCopyRoutes._read_frames
async def read_one_frame(self, body, *arguments):
    async for frame in read_frames(self, body, *arguments):
        yield frame
        if not body.offset and body.name.endswith(".sst"):
            print("interrupted after", len(frame), flush=True)
            raise ResponseAborted
DataCopyRoutes._read_frames = read_one_frame
"""
HOLD_PURGE_OF_INDEX = """
import asyncio, os
from wukong.search.indexer import Indexer
purge = Indexer.purge
async def purge_later(*arguments):
    while os.path.exists({hold!r}):
        await asyncio.sleep(0.01)
    await purge(*arguments)
Indexer.purge = purge_later
"""


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with closing(Nodes(tmp_path)) as made:
        yield made


async def read_rows(node: NodeProcess) -> tuple[list[int], list[tuple[bytes, bytes]]]:
    """Return the applied index of each slot, and all rows at these indexes."""
    rows = []
    async with FailoverClient([node.http_url], "") as admin:
        backup = await admin.ask(BackupStart, "POST", "/backup/begin", body={})
        for slot in range(len(backup.slots)):
            async for data in read_frames(admin, "/backup/rows", {"id": backup.id, "slot": slot, "after": ""}):
                rows += decode_pairs(data)
        await release(admin, backup)
    return [head.index for head in backup.slots], rows


async def check_same_rows(node: NodeProcess, peer: NodeProcess) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            (indexes, rows), (peer_indexes, peer_rows) = await asyncio.gather(read_rows(node), read_rows(peer))
            if indexes == peer_indexes:
                break
    assert rows == peer_rows and len(rows) > 100


def has_installed_snapshots(node: NodeProcess) -> bool:
    with open_read_only(node.data_dir / "store") as store:
        return current_prefixes(store, 2) != [slot_prefix(slot, 0) for slot in range(2)]


def flip_bit(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1]), offset)


def largest(folder: Path, pattern: str) -> Path:
    return max(folder.glob(pattern), key=lambda path: path.stat().st_size)


@pytest.mark.parametrize("source", ["log", "archive", "snapshots"])
async def test_a_copy_catches_up_and_has_its_peers_rows_and_index(nodes: Nodes, source: str) -> None:
    peer = await nodes.start(wukong={"logTrimBytes": "1MiB", "logRetainedBytes": "1KiB"})
    async with open_api(peer.http_url) as api:
        await fill(api, random.Random(1), 50)
        await api.create("words", ["ben"])
        await api.send("ben", "words", text_payload(WORD))
    await send(peer, text_payload("hello before"))
    await build_index(peer)
    node = nodes.make(2, peer)
    result = await copy_data(node, peer)
    assert result["search_index"] and result["rows"] > 100
    await until_released(peer)
    # A new index would begin by deleting these files.
    segments = set((node.data_dir / "search").glob("*.term"))
    assert segments

    await send(peer, text_payload("hello after"))
    await wukong("erase", "ben", "--yes", "--api", peer.http_url)
    if source == "archive":
        await send(peer, *[b"x" * 30_000] * 100)
    elif source == "snapshots":
        await wukong("purge", "--yes", "--api", peer.http_url)
    await asyncio.to_thread(node.start)
    await check_same_rows(node, peer)
    assert await search(node, "hello") == [3, 2]
    assert all(path.exists() for path in segments)
    assert (WORD, "search/meta.json") in find_in_files(node.data_dir, [WORD])
    assert node.metrics()["wukong_purge_pending"]
    await wukong("purge", "--yes", "--api", node.http_url)
    assert not find_in_files(node.data_dir, [WORD])
    assert node.stop() == 0
    assert ("from the log archive" in node.log_path.read_text()) == (source == "archive")
    assert has_installed_snapshots(node) == (source == "snapshots")
    assert node.complaints() == peer.complaints() == []


async def test_a_damaged_index_is_dropped_and_a_damaged_table_fails_the_copy(nodes: Nodes) -> None:
    peer = await nodes.start()
    await send(peer, text_payload("hello"), *(random.randbytes(5_000) for _ in range(40)))
    await build_index(peer)
    # This leaves all rows in table files that no compaction will read.
    await wukong("purge", "--all", "--yes", "--api", peer.http_url)
    flip_bit(largest(peer.data_dir / "search", "*.term"), 0)
    node = nodes.make(2, peer)
    output = await run_command(copy_arguments(node, peer))
    assert "the search index of node 1 is damaged" in output and "will build one" in output
    assert not (node.data_dir / "search").exists()

    table = largest(peer.data_dir / "store", "*.sst")
    flip_bit(table, table.stat().st_size // 2)
    node = nodes.make(2, peer)
    output = await run_command(copy_arguments(node, peer), fails=True)
    assert "copied from node 1 is damaged" in output and "Copy from another node" in output
    assert not any(node.data_dir.iterdir())
    await until_released(peer)


async def test_a_purge_waits_for_an_index_that_was_linked_during_its_own_step(nodes: Nodes, tmp_path: Path) -> None:
    async def until_purge_is(*expected: str) -> str:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                status = str((await api.get("/purge/status"))["nodes"])
                if any(each in status for each in expected):
                    return status
                await asyncio.sleep(0.02)

    peer = nodes.make(1)
    (hold := tmp_path / "hold").touch()
    peer.before = HOLD_PURGE_OF_INDEX.format(hold=str(hold))
    await asyncio.to_thread(peer.start)
    await send(peer, text_payload(WORD))
    await build_index(peer)
    async with open_api(peer.http_url) as api:
        await api.post("/erase", {"uid": "ann"})
        await api.post("/purge", {})
        await until_purge_is("rewriting the search index")
        start = await api.post("/backup/data/begin", {})
        hold.unlink()
        assert "done" not in await until_purge_is("waiting for a backup", "done")
        places = {path for _, path in find_in_files(peer.data_dir, [WORD])}
        assert places and all(path.startswith("store/scratch/") and "/search/" in path for path in places)
        await api.post("/backup/end", {"id": start["backup"]["id"]})
        await until_purge_is("done")
    assert not find_in_files(peer.data_dir, [WORD])


async def test_each_refusal_says_what_to_do_and_changes_nothing(nodes: Nodes, tmp_path: Path) -> None:
    async def check_refusal(node: NodeProcess, advice: str, before: str = "") -> None:
        assert advice in await run_command(copy_arguments(node, peer), before=before, fails=True)
        assert not any(node.data_dir.glob("*"))

    peer = await nodes.start()
    await check_refusal(nodes.make(1), "Give the new node its own id")
    await check_refusal(
        nodes.make(2, wukong={"slotCount": 3}), "the cluster has 2 slots, but the configuration specifies 3"
    )
    await check_refusal(nodes.make(2), "Enlarge that disk", SMALL_DISK)
    other_version = changed("wukong.cli.cluster.data_download.__version__", "0.0.1")
    await check_refusal(nodes.make(2), "Install the same version", other_version)
    front = nodes.make(901, cluster={"role": "proxy", "seed": [f"1@127.0.0.1:{peer.cluster_port}"]})
    await check_refusal(front, "just start it")
    await until_released(peer)

    async with open_api(peer.http_url) as api:
        backup = await api.post("/backup/begin", {})
        await check_refusal(nodes.make(2), "or a new node is copying its data; wait")
        await api.post("/backup/end", {"id": backup["id"]})

    node = nodes.make(2)
    node.data_dir.mkdir(parents=True)
    (node.data_dir / "notes.txt").touch()
    assert "move that directory aside" in await run_command(copy_arguments(node, peer), fails=True)
    assert os.listdir(node.data_dir) == ["notes.txt"]
    assert "Stop it first" in await run_command(copy_arguments(peer, peer), fails=True)
    await send(peer, b"still running")

    config = tmp_path / "other.yaml"
    arguments = ["cluster", "copy-data", "--config", str(config), "--api", peer.http_url]
    assert "other.yaml" in await run_command(arguments, fails=True)
    config.write_text("cluster: {nodeId: two}")
    assert "cluster.nodeId" in await run_command(arguments, fails=True)

    peer.stop()
    peer.before = NO_HARD_LINKS
    await asyncio.to_thread(peer.start)
    await check_refusal(nodes.make(2), "cannot create hard links")
    await wukong("backup", tmp_path / "backups", "--api", peer.http_url)


async def test_a_peer_with_the_previous_release_is_refused(nodes: Nodes) -> None:
    peer = nodes.make(1)
    peer.program = released_program(NEWEST)
    await asyncio.to_thread(peer.start)
    assert "Install the same version" in await run_command(copy_arguments(nodes.make(2), peer), fails=True)


async def test_the_token_comes_from_the_option_or_the_configuration(nodes: Nodes) -> None:
    peer = await nodes.start(managerToken="a-token")
    arguments = copy_arguments(nodes.make(2), peer)
    assert "--token" in await run_command(arguments, before=ON_OTHER_MACHINE, fails=True)
    assert "token" in await run_command([*arguments, "--token", "wrong"], before=ON_OTHER_MACHINE, fails=True)
    await run_command([*arguments, "--token", "a-token"], before=ON_OTHER_MACHINE)
    await run_command(copy_arguments(nodes.make(2, managerToken="a-token"), peer), before=ON_OTHER_MACHINE)


async def test_an_interrupted_response_is_continued(nodes: Nodes) -> None:
    peer = nodes.make(1, wukong={"snapshotBytesPerSecond": "64KiB"})
    peer.before = INTERRUPT_AFTER_FIRST_FRAME
    await asyncio.to_thread(peer.start)
    await send(peer, *(random.randbytes(10_000) for _ in range(8)))
    node = nodes.make(2, peer)
    await copy_data(node, peer)
    assert "interrupted after" in peer.log_tail()
    assert largest(node.data_dir / "store", "*.sst").stat().st_size > 65_536


async def test_a_peer_tells_nginx_not_to_buffer_its_frames(nodes: Nodes) -> None:
    peer = await nodes.start()
    async with FailoverClient([peer.http_url], "") as admin:
        start = await admin.ask(CopyStart, "POST", "/backup/data/begin", body={})
        for path, body in (("/backup/data/file", {"name": "store/CURRENT"}), ("/backup/rows", {"slot": 0})):
            async with admin.open("POST", path, body={"id": start.backup.id, **body}) as answer:
                assert (answer.status, answer.headers.get("X-Accel-Buffering")) == (200, "no")


async def test_a_killed_copy_never_starts_and_a_second_run_deletes_its_remains(nodes: Nodes) -> None:
    async def check_no_start() -> None:
        node.launch()
        assert await asyncio.to_thread(node.wait)
        assert "Run `wukong cluster copy-data` again" in node.log_tail()

    peer = await nodes.start()
    node = nodes.make(2, peer)
    async with paused_copy(node, peer):
        assert "wait until it has finished" in await run_command(copy_arguments(node, peer), fails=True)
    await check_no_start()
    await end_abandoned_copy(peer)
    (leftover := node.data_dir / "store" / "999999.sst").touch()
    # The last moment, when the directory already has its node.json.
    die_at_end = "import os; from wukong.backup import data_copy; complete = data_copy.complete\n"
    die_at_end += "data_copy.complete = lambda *arguments: (complete(*arguments), os._exit(9))"
    await run_command(copy_arguments(node, peer), before=die_at_end, fails=True)
    assert (node.data_dir / "node.json").exists() and not leftover.exists()
    await check_no_start()
    await copy_data(node, peer)
    await asyncio.to_thread(node.start)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_a_stop_signal_deletes_the_copy_and_releases_the_peer(nodes: Nodes, number: signal.Signals) -> None:
    peer = await nodes.start()
    node = nodes.make(2, peer)
    async with paused_copy(node, peer) as command:
        command.send_signal(number)
        command.send_signal(signal.SIGCONT)
        assert await asyncio.to_thread(command.wait, TIMEOUT_S)
    assert not any(node.data_dir.iterdir())
    await copy_data(node, peer)


@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
async def test_a_second_stop_signal_does_not_interrupt_the_deletion_of_the_copy(nodes: Nodes, name: str) -> None:
    peer = await nodes.start()
    node = nodes.make(2, peer)
    signal_twice = f"""
import signal
from wukong.backup import data_copy
stop, delete = lambda: signal.raise_signal(signal.{name}), data_copy._delete_copy
data_copy.complete = lambda *arguments: stop()
data_copy._delete_copy = lambda directory: ((directory / "store").exists() and stop(), delete(directory))
"""
    await run_command(copy_arguments(node, peer), before=signal_twice, fails=True)
    assert not any(node.data_dir.iterdir())


async def test_other_users_cannot_read_a_copy_in_a_public_directory(nodes: Nodes) -> None:
    peer = await nodes.start()
    await build_index(peer)
    node = nodes.make(2, peer)
    node.data_dir.mkdir(parents=True)
    await run_command(copy_arguments(node, peer), before="import os; os.umask(0o022)")
    assert [path.name for path in node.data_dir.iterdir() if path.stat().st_mode & 0o077] == []


@pytest.mark.skipif(bool(os.geteuid()), reason="other users are expected to run the server themselves")
async def test_root_does_not_copy_into_its_own_home_by_default(nodes: Nodes, tmp_path: Path) -> None:
    peer = await nodes.start()
    (config := tmp_path / "wk.yaml").write_text(yaml.safe_dump(nodes.make(2, peer).settings))
    arguments = ["cluster", "copy-data", "--config", str(config), "--api", peer.http_url]
    with_home = f"import os; os.environ['HOME'] = {str(tmp_path / 'home')!r}"
    assert "Set rootDir" in await run_command(arguments, before=with_home, fails=True)
    assert not (tmp_path / "home").exists()


@pytest.mark.skipif(bool(os.geteuid()), reason="only root can write files for another user")
@pytest.mark.parametrize("can_switch", [True, False])
async def test_root_leaves_the_files_to_the_owner_of_the_directory(
    nodes: Nodes, tmp_path: Path, can_switch: bool
) -> None:
    peer = await nodes.start(managerToken="a-token")
    stay_root = "" if can_switch else "import wukong.cli.backup.owner as owner; owner.can_access = lambda *_: False"
    with second_user.public_folder(tmp_path) as folder:
        second_user.give_to(second_user.NOBODY, folder)
        node = nodes.make(2, peer, rootDir=str(folder / "wukong"), managerToken="a-token")
        await run_command(copy_arguments(node, peer), before=stay_root)
        assert (folder / "wukong/data/node.json").exists()
        assert {path.stat().st_uid for path in folder.rglob("*")} == {second_user.NOBODY}


async def test_a_peer_only_sends_the_files_of_its_checkpoint(nodes: Nodes) -> None:
    peer = await nodes.start()
    await build_index(peer)
    async with open_api(peer.http_url) as api:
        start = await api.post("/backup/data/begin", {"search": False})
        assert all(name.startswith("store/") for name in start["files"])
        outside = ["store/../../../node.json", "../../../node.json", f"store/{peer.data_dir}/node.json", "store/.."]
        missing = ["", "CURRENT", "store/", "store/none", "store/CURRENT\0", "search/meta.json"]
        bodies = [{"name": name} for name in outside + missing] + [{"name": "store/CURRENT", "offset": -1}]
        for body in bodies:
            answer = await api.call("POST", "/backup/data/file", {"id": start["backup"]["id"], **body})
            assert answer.status == 400, body
        await api.post("/backup/end", {"id": start["backup"]["id"]})
        answer = await api.call("POST", "/backup/data/file", {"id": start["backup"]["id"], "name": "store/CURRENT"})
        assert answer.status == 410
    await until_released(peer)
    assert peer.complaints() == []
