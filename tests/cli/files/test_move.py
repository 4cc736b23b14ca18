"""`wukong files move` between two directories. tests/scenarios/files/test_move.py has a bucket and traffic."""

import asyncio
import json
import os
import shutil
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.cli.files.site import Site, contents_of, id_of, put_file
from wukong.cli.common.api_clients import LocalAdminClient
from wukong.cli.files import copying, move
from wukong.client import ApiUnavailable
from wukong.files.directory import DirectoryStore
from wukong.files.store import StoreError

NOBODY = 65_534


def state_of(store: Path) -> str | None:
    return json.loads((store / "owner").read_text())["state"] if (store / "owner").exists() else None


@pytest.fixture(autouse=True)
def small_and_quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copying, "PAGE_COUNT", 2)
    monkeypatch.setattr(copying, "RETRY_DELAYS_S", (0,))


@pytest.fixture
def target(tmp_path: Path) -> Path:
    return tmp_path / "new"


@pytest.fixture
def run_move(site: Site, on_site: RunWukong, target: Path, tmp_path: Path) -> RunWukong:
    def run(*options: str, source: Path = site.store, to: Path = target):
        old, new = (
            site.config_with(tmp_path / name, dir=str(each)) for name, each in (("a.yml", source), ("b.yml", to))
        )
        return on_site("files", "move", "--config", old, "--to", new, "--yes", *options)

    return run


def around_write(monkeypatch, state: str, *, before=None, after=None) -> None:
    """Await a function before or after the move writes an owner with this state."""
    write_owner = move.write_owner

    async def write(store, owner) -> None:
        hooks: list[Callable[[], Awaitable[None]] | None] = [before, after] if owner.state == state else [None, None]
        if hooks[0]:
            await hooks[0]()
        await write_owner(store, owner)
        if hooks[1]:
            await hooks[1]()

    monkeypatch.setattr(move, "write_owner", write)


def test_all_files_and_the_ownership_move_and_the_source_keeps_its_files(site, run_move, target) -> None:
    sent = {id_of(site.send(data)): data for data in (b"", b"a", b"b", b"c", os.urandom(700_000))}
    result = run_move()
    assert result.exit_code == 0, result.output
    assert f"{target} is now the cluster's file store, with 5 files" in result.stdout
    assert f"3. Empty {site.store}" in result.stdout
    assert contents_of(target) == contents_of(site.store) == sent
    assert (state_of(site.store), state_of(target)) == ("moved", "active")

    put_file(target, later := "wkfile" + "0" * 36, b"uploaded to the new store")
    assert json_output(run_move("--json"))["was_complete"]
    assert later in contents_of(target)
    assert "has not been emptied" in run_move(source=target, to=site.store).stderr
    assert "to a file store other than" in run_move(to=target.with_name("third")).stderr


def test_changes_during_the_first_copy_reach_the_target_and_none_is_confirmed_in_the_pause(
    site, run_move, target, monkeypatch
) -> None:
    kept, erased = site.send(b"kept"), site.send(b"erased")
    expected = {id_of(kept): b"kept"}

    async def change() -> None:
        assert id_of(erased) in contents_of(target)
        async with LocalAdminClient(site.http_url) as admin:
            await admin.delete_file(erased)
            expected[id_of(await site.send_with(admin, b"late"))] = b"late"

    async def try_to_send() -> None:
        async with LocalAdminClient(site.http_url) as admin:
            with pytest.raises(ApiUnavailable):
                await site.send_with(admin, b"paused")

    around_write(monkeypatch, "moving", before=change, after=try_to_send)
    assert run_move().exit_code == 0
    assert contents_of(target) == expected


@pytest.mark.parametrize("writes_count", range(4))
def test_a_crash_after_any_write_leaves_at_most_one_active_store_and_a_second_run_completes(
    site, run_move, target, monkeypatch, writes_count
) -> None:
    sent = {id_of(site.send(data)): data for data in (b"one", b"two", b"three")}
    write_owner, writes = move.write_owner, []

    async def write_until_crash(store, owner) -> None:
        if len(writes) == writes_count:
            raise StoreError("crashed")
        writes.append(await write_owner(store, owner))

    with monkeypatch.context() as patch:
        patch.setattr(move, "write_owner", write_until_crash)
        assert run_move().exit_code == 1
    states = [("active", None), ("active", "filling"), ("moving", "filling"), ("moved", "filling")]
    assert (state_of(site.store), state_of(target)) == states[writes_count]
    if writes_count:
        assert "swap --config and --to" in run_move(source=target, to=site.store).stderr
    assert run_move().exit_code == 0
    assert (state_of(site.store), state_of(target), contents_of(target)) == ("moved", "active", sent)


def test_ctrl_c_ends_the_pause_and_a_second_run_repairs_what_the_first_has_left(
    site, run_move, target, monkeypatch
) -> None:
    file_id = id_of(site.send(b"right"))

    async def press_ctrl_c() -> None:
        signal.raise_signal(signal.SIGINT)
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        around_write(patch, "moving", after=press_ctrl_c)
        result = run_move()
    assert (result.exit_code, "the cluster still uses" in result.stderr, state_of(site.store)) == (
        130,
        True,
        "active",
    )
    put_file(target, file_id, b"wrong")
    (target / "incoming" / f"wkfile{'0' * 36}.part").write_bytes(b"erased since")
    assert run_move().exit_code == 0
    assert contents_of(target) == {file_id: b"right"}


def test_a_move_that_was_given_up_meanwhile_stops(site, run_move, target, monkeypatch) -> None:
    compare = move.Move._compare_with_cluster

    async def adopt_and_compare(self, damaged_ids):
        async with LocalAdminClient(site.http_url) as admin:
            await admin.change("/file/adopt", {})
        return await compare(self, damaged_ids)

    monkeypatch.setattr(move.Move, "_compare_with_cluster", adopt_and_compare)
    assert "has changed" in run_move().stderr
    assert (state_of(site.store), state_of(target)) == ("active", "filling")


@pytest.mark.parametrize(("faults_count", "exit_code"), [(1, 0), (2, 1)])
def test_a_copy_with_other_bytes_is_repeated_and_never_accepted(
    site, run_move, monkeypatch, faults_count, exit_code
) -> None:
    site.send(b"right")
    put, faults = DirectoryStore.put, iter(range(faults_count))

    async def put_wrongly(self, file_id, size_bytes, chunks) -> None:
        await put(self, file_id, size_bytes, chunks)
        if next(faults, None) is not None:
            put_file(self.path, file_id, b"wrong")

    monkeypatch.setattr(DirectoryStore, "put", put_wrongly)
    result = run_move()
    assert (result.exit_code, "different data" in result.stderr) == (exit_code, bool(exit_code))
    assert state_of(site.store) == ("active" if exit_code else "moved")


def test_a_file_that_the_target_loses_stops_the_move(site, run_move, target, monkeypatch) -> None:
    file_id, compare = id_of(site.send(b"file")), move.Move._compare_with_cluster

    async def lose_and_compare(self, damaged_ids):
        next(target.rglob(file_id)).unlink()
        return await compare(self, damaged_ids)

    monkeypatch.setattr(move.Move, "_compare_with_cluster", lose_and_compare)
    assert ("has lost a file" in run_move().stderr, state_of(site.store)) == (True, "active")


def test_a_file_that_was_already_missing_is_reported_but_stops_nothing(site, run_move, target) -> None:
    site.path_of(site.send(b"lost")).unlink()
    result = run_move()
    assert (result.exit_code, "was missing 1 file" in result.stdout, state_of(target)) == (1, True, "active")


def test_a_damaged_file_is_reported_unless_it_is_repaired_or_deleted_meanwhile(
    site, run_move, target, monkeypatch
) -> None:
    _, damaged, repaired, deleted = (site.send(b"right") for _ in range(4))
    for url in (damaged, repaired, deleted):
        site.path_of(url).write_bytes(b"wrong")

    async def change() -> None:
        site.path_of(repaired).write_bytes(b"right")
        async with LocalAdminClient(site.http_url) as admin:
            await admin.delete_file(deleted)

    around_write(monkeypatch, "moving", before=change)
    result = run_move()
    assert (result.exit_code, "1 damaged file copied" in result.stdout, state_of(target)) == (1, True, "active")
    assert contents_of(target) == contents_of(site.store)


@pytest.mark.parametrize("difference", [{"installation": "other"}, {"epoch": 7}])
def test_the_store_of_another_cluster_is_neither_source_nor_target(
    site, run_move, target, tmp_path, difference
) -> None:
    (theirs := tmp_path / "theirs").mkdir()
    owner = json.loads((site.store / "owner").read_text()) | difference
    (theirs / "owner").write_text(json.dumps(owner))
    assert "does not belong to the cluster" in run_move(source=theirs).stderr
    assert (state_of(theirs), target.exists()) == ("active", False)
    (theirs / "owner").write_text(json.dumps(owner | {"state": "filling"}))
    assert "belongs to another cluster" in run_move(to=theirs).stderr


def test_the_target_has_to_be_another_and_empty_store(site, run_move, target, tmp_path) -> None:
    (tmp_path / "link").symlink_to(site.store)
    shutil.copytree(site.store, tmp_path / "copy")
    put_file(target, "wkfile" + "0" * 36, b"unknown")
    causes = {
        tmp_path / "link": "specify the same store",
        site.store / "inner": "within the other",
        tmp_path / "copy": "or a copy of it",
        target: "already contains files",
    }
    for to, cause in causes.items():
        assert cause in run_move(to=to).stderr
    assert (state_of(site.store), state_of(target), len(contents_of(target))) == ("active", None, 1)


def test_a_copy_of_the_clusters_store_is_not_taken_for_it(site, run_move, target, tmp_path) -> None:
    shutil.copytree(site.store, copy := tmp_path / "copy")
    assert "and not a copy" in run_move(source=copy).stderr
    assert (state_of(site.store), state_of(target)) == ("active", "filling")


def test_a_node_that_already_runs_with_the_new_store_is_sent_back_to_the_old_one(site, run_move, tmp_path) -> None:
    site.store.rename(old := tmp_path / "old")
    site.store.mkdir()
    for source in (old, site.store):
        result = run_move(source=source, to=site.store)
        assert (result.exit_code, "restart them with the old one" in result.stderr) == (1, True)
    assert (state_of(old), state_of(site.store)) == ("active", None)


def test_only_the_servers_user_may_move_a_directory(site, run_move, target, monkeypatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: NOBODY)
    result = run_move()
    assert (result.exit_code, "run this as" in result.stderr, target.exists()) == (2, True, False)


def test_nothing_is_written_without_confirmation(site, on_site, target, tmp_path) -> None:
    new = site.config_with(tmp_path / "new.yaml", dir=str(target))
    assert "Confirm with --yes" in on_site("files", "move", "-c", site.config, "--to", new).stderr
    assert not target.exists()
