"""Rollbacks to the last release: possible until the log format is raised, and refused afterwards."""

import asyncio
import json
import subprocess
import sys
import time
from compression import zstd
from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp

import pytest

from tests.released.installations import copied_server, restore_options, run, server_for
from tests.released.test_released_files import wait_for_store
from tests.released.test_search_index import find
from tests.released.write import LOGGED, call_of, content_of
from tests.scenarios.backups import started
from tests.support.files import download, file_settings, stored_files, upload
from tests.support.forkserver import run_wukong
from tests.support.http import open_api, payload_of
from tests.support.released import NEWEST, released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import TIMEOUT_S, until
from wukong.backup.manifest import list_backups
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.limits import DAY_MS, MIB
from wukong.raft.wal import Wal
from wukong.store.rocks import RocksStore

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

CHAT = {"channel_id": "lunch", "channel_type": 2}
AS_RELEASED = f"""
import sys
for module in list(sys.modules.values()):
    if "FINAL_FORMAT" in getattr(module, "__dict__", ()):
        module.FINAL_FORMAT = {NEWEST_FORMAT}
"""
"""Code for ServerProcess.before. Only a release switches to its format by itself."""

_READ = """
import json, sys
from wukong.raft.wal import Wal
wal = Wal.open(sys.argv[1], node_id=1, group_count=2)
print(json.dumps([[(command.hex(), index, term) for command, index, term in log] for log in wal.logs]))
"""


def test_the_release_reads_the_current_log(tmp_path: Path) -> None:
    # Small segments make the log span several files.
    wal = Wal.open(tmp_path / "wal", node_id=1, group_count=2, segment_bytes=2_000)
    for index in range(2, 60):
        for log in wal.logs:
            log.add(b"\x00" + b"x" * index, index, 1)
            wal.append(log.pop_records())
        batch = wal.next_batch()
        assert batch is not None
        wal.write(batch)
    wal.close()
    program = released_program(NEWEST)
    read = subprocess.run(
        [sys.executable, "-c", _READ, tmp_path / "wal"], cwd=program, stdout=subprocess.PIPE, check=True
    )
    assert json.loads(read.stdout) == [
        [[command.hex(), index, term] for command, index, term in log] for log in wal.logs
    ]


def rewrite_store(path: Path) -> None:
    """Put all rows into files with today's compression and partitions."""
    with closing(RocksStore(path, write_buffer_bytes=MIB)) as store:
        store.compact(b"", b"\xff" * 8)
    frame_header = zstd.compress(b"")[:4]
    assert any(frame_header in file.read_bytes() for file in path.glob("*.sst"))


async def test_a_rollback_keeps_all_data_until_the_format_is_raised(tmp_path: Path) -> None:
    today, released = copied_server(tmp_path, NEWEST), server_for(tmp_path, NEWEST)
    released.program = released_program(NEWEST)
    sent = []
    for server in (today, released, today):
        server.start()
        async with open_api(server.http_url) as api:
            sent.append((await api.send("alice", "lunch", b"still here"))["message_id"])
            assert [message["message_id"] for message in await api.history("alice", "lunch")][-len(sent) :] == sent
            if len(sent) == 3:
                await api.post("/cluster/upgrade", {})
        assert server.stop() == 0
        if len(sent) == 1:
            rewrite_store(today.data_dir / "store")
    released.launch()
    assert released.wait() == 1
    assert f"has format {NEWEST_FORMAT}; this program knows format" in released.log_path.read_text().splitlines()[-1]


def test_the_release_restores_backups_from_before_the_format_is_raised(tmp_path: Path) -> None:
    today, released = copied_server(tmp_path, NEWEST), server_for(tmp_path, NEWEST)
    released.program = released_program(NEWEST)

    def back_up(name: str, *options: str | Path) -> Path:
        code, _, errors = run_wukong("backup", tmp_path / name, *options)
        assert code == 0, errors
        return tmp_path / name

    def restore(backups: Path) -> str:
        """Return the error, if any."""
        target = Path(mkdtemp(dir=tmp_path))
        command = [sys.executable, "-m", "wukong", "restore", str(backups), *restore_options(target, NEWEST)]
        done = subprocess.run(command, cwd=released.program, capture_output=True, text=True, check=False)
        if not done.returncode:
            assert content_of(LOGGED, "sent") in stored_files(target / "files")
        return done.stderr if done.returncode else ""

    with started(released):
        # The second backup also has the entries since the first.
        back_up("of-released", "--api", released.http_url)
        assert restore(back_up("of-released", "--api", released.http_url)) == ""
        assert list(tmp_path.glob("of-released/*/*.log"))
    offline = ["--data", today.data_dir, "--files-dir", tmp_path / "files"]
    assert restore(back_up("offline", *offline)) == ""
    with started(today):
        assert restore(back_up("online", "--api", today.http_url)) == ""
        assert run_wukong("cluster", "upgrade", "--yes", "--api", today.http_url)[0] == 0
        online_error = restore(back_up("online", "--api", today.http_url, "--incremental"))
    for error in (online_error, restore(back_up("offline", *offline))):
        assert "was made by a newer" in error and f"format {NEWEST_FORMAT}" in error


async def test_the_rollback_window_survives_restarts_and_expires(tmp_path: Path) -> None:
    server = copied_server(tmp_path, NEWEST)
    server.before = AS_RELEASED

    def status() -> dict[str, int]:
        with server.open("/cluster/status", 5) as answer:
            body: dict[str, int] = json.load(answer)
            return body

    ends = []
    for _ in range(2):
        with started(server):
            ends.append(status()["next_format_at_ms"])
    assert ends[0] == ends[1] > time.time() * 1000 + DAY_MS / 2
    name = tmp_path / "data/node.json"
    node_info = json.loads(name.read_text())
    node_info["known"][1] -= 2 * DAY_MS
    name.write_text(json.dumps(node_info))
    # Otherwise the node remembers that it wasn't running at that time.
    (tmp_path / "data/clock.json").unlink()
    with started(server):
        await until(lambda: status()["format"] == NEWEST_FORMAT)


def make_server(directory: Path) -> ServerProcess:
    return ServerProcess(directory, {"wukong": {"slotCount": 2, "files": file_settings(access="members")}})


async def send_menu(server: ServerProcess, number: int) -> None:
    """Send the chat's next file, and check that the server has, finds and serves all files up to this number."""
    async with open_api(server.http_url) as api:
        await wait_for_store(api)
        if number == 1:
            await api.create("lunch", ["ann"])
        url = await upload(api, "ann", "lunch", b"menu %d" % number, "menu.pdf")
        await api.send("ann", "lunch", json.dumps({"type": 8, "url": url, "name": "menu.pdf"}).encode())

        numbers = list(range(1, number + 1))
        urls = [json.loads(payload_of(each))["url"] for each in await api.history("ann", "lunch")]
        with_keys = await api.post("/user/call", call_of("ann", "file_urls", **CHAT, urls=urls))
        assert [await download(url) for url in with_keys["urls"]] == [b"menu %d" % each for each in numbers]
        async with asyncio.timeout(TIMEOUT_S):
            while sorted(await find(api, "menu")) != numbers:
                await asyncio.sleep(0.05)


async def test_both_versions_take_turns_with_a_data_directory_its_search_index_and_its_files(tmp_path: Path) -> None:
    server, released = make_server(tmp_path), released_program(NEWEST)
    server.program = released
    with started(server):
        await send_menu(server, 1)

    # The kills leave entries in the log that the other version must apply.
    for number, program in enumerate((ROOT, released, ROOT), start=2):
        server.program = program
        try:
            server.start()
            await send_menu(server, number)
        finally:
            server.kill()
    assert server.complaints() == []


async def test_the_release_continues_todays_backups_and_both_versions_restore_them(tmp_path: Path) -> None:
    server, released = make_server(tmp_path), released_program(NEWEST)
    (backups := tmp_path / "backups").mkdir()
    count = 0
    for server_program in (released, ROOT, released):
        server.program = server_program
        with started(server):
            # Backups may be taken on another machine, which is rolled back earlier or later.
            await send_menu(server, count := count + 1)
            await run(ROOT, server, "backup", "job", backups)
            await send_menu(server, count := count + 1)
            await run(released, server, "backup", backups, "--incremental")
            *_, todays, continued = (each.backup.manifest for each in list_backups(backups))
            assert continued.base == todays.id
            await run(released, server, "backup", "job", backups)

    for name, program in (("released", released), ("today", ROOT)):
        restored = make_server(tmp_path / name)
        restored.program = program
        await run(program, server, "restore", backups, *restore_options(restored.directory, NEWEST))
        with started(restored):
            await send_menu(restored, count + 1)
