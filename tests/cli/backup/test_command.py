"""`wukong backup` and `wukong restore` against a real server."""

import asyncio
import json
import random
from pathlib import Path

import pytest

from tests.backup.backup_files import applied, make
from tests.backup.histories import Cluster
from tests.cli.conftest import RunWukong, json_output
from tests.support.http import open_api
from tests.support.server import ServerProcess
from wukong.backup.framing import entry_pair


def fill(node: ServerProcess, count: int) -> None:
    async def sending() -> None:
        async with open_api(node.http_url) as api:
            await api.create("lunch", ["alice"])
            for number in range(count):
                await api.send("alice", "lunch", b"%d" % number)

    asyncio.run(sending())


@pytest.mark.smoke
def test_back_up_list_verify_and_restore(on_node: RunWukong, node: ServerProcess, tmp_path: Path) -> None:
    fill(node, 20)
    backups = tmp_path / "backups"
    created = on_node("backup", backups, "--incremental")
    assert "This is a full backup, because" in created.stdout
    assert created.exit_code == 0, created.stderr
    assert "full, 1 slot," in created.stdout
    increment = on_node("backup", "--incremental", backups, "--json")
    assert json.loads(increment.stdout)["slots_in_full"] == 0
    listed = on_node("backup", "list", backups).stdout.splitlines()
    assert ["full" in line for line in listed[:2]] == [True, False]
    assert "can be restored --until" in listed[4]
    times = [*listed[5].split(" to "), *(line.split()[0] for line in listed[:2])]
    for number, time in enumerate(times):
        pasted = on_node("restore", backups, "--data-dir", tmp_path / f"until-{number}", "--until", time)
        assert "--until was read as 2" in pasted.stdout, pasted.stderr
    assert "is intact, with the 1 it builds on" in on_node("backup", "verify", backups).stdout
    targets = ["--data-dir", tmp_path / "a", "--node-id", 1, "--data-dir", tmp_path / "b", "--node-id", 2]
    restored = on_node("restore", backups, *targets)
    assert restored.exit_code == 0, restored.stderr
    assert "nodes 1, 2" in restored.stdout
    assert "Start with dataDir and cluster.nodeId as above, and with all nodes in initNodes." in restored.stdout
    again = on_node("restore", backups, *targets, "--json")
    assert again.exit_code == 1
    assert "not empty" in json.loads(again.stdout)["error"]


def test_verify_names_each_damaged_file(wukong: RunWukong, tmp_path: Path) -> None:
    rng = random.Random(5)
    first = make(tmp_path / "1", [("rows", 5, 1, [applied(5, 1)])] * 2)
    make(tmp_path / "2", [("entries", 6, 1, [entry_pair(6, 1, b"\1")])] * 2, first)
    for path in sorted(tmp_path.rglob("*.*")):
        whole = path.read_bytes()
        at = rng.randrange(len(whole))
        path.write_bytes(whole[:at] + bytes((whole[at] ^ 4,)) + whole[at + 1 :])
        result = wukong("backup", "verify", tmp_path)
        assert result.exit_code == 1
        assert f"{path}: byte " in result.stdout + result.stderr
        path.write_bytes(whole)
    assert wukong("backup", "verify", tmp_path).exit_code == 0


def test_after_a_missing_file_the_last_usable_backup_is_named(wukong: RunWukong, tmp_path: Path) -> None:
    backup = make(tmp_path / "5", [("rows", 5, 1, [applied(5, 1)])])
    for index in (6, 7, 8):
        backup = make(tmp_path / str(index), [("entries", index, 1, [entry_pair(index, 1, b"\1")])], backup)
    (tmp_path / "7" / "slot-000.log").unlink()
    assert f"wukong restore {tmp_path / '6'}" in wukong("restore", tmp_path, "--dry-run").stderr
    lines = wukong("backup", "list", tmp_path).stdout.splitlines()
    assert ["cannot be restored" in line for line in lines[:4]] == [False, False, True, True]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--data-dir", "a", "--data-dir", "b"], "one --node-id per --data-dir"),
        (["--data-dir", "a", "--node-id", "0"], "1 to 1023"),
        (["--data-dir", "a", "--node-id", "1", "--nodes", "2,3", "--cluster-id", "5"], "--nodes must include every id"),
        (["--data-dir", "a", "--node-id", "1", "--nodes", "1,2"], "a new id, and pass the same id to each run"),
        (["--data-dir", "a", "--cluster-id", "xyz"], "xyz"),
        ([], "--data-dir"),
        (["--data-dir", "a", "--until", ""], "cannot read the time"),
        (["--data-dir", "a", "--nodes", "1001", "--until", "2026-03-01 14:05"], "needs a time zone"),
        (["--channel", "lunch", "--until", "2026-03-01 14:05Z"], "needs --data-dir"),
    ],
)
def test_contradictory_restore_options_are_refused(
    wukong: RunWukong, tmp_path: Path, arguments: list[str], message: str
) -> None:
    result = wukong("restore", str(tmp_path), *arguments)
    assert result.exit_code == 2
    assert message in result.stderr.replace("\n", " ")


def test_an_empty_list_of_nodes_restores_a_single_node_with_a_warning(wukong: RunWukong, tmp_path: Path) -> None:
    make(tmp_path / "backups" / "1", [("rows", 1, 1, [applied(1, 1)])])
    options = ("--data-dir", tmp_path / "data", "--nodes", "", "--cluster-id", "", "--json")
    result = wukong("restore", tmp_path / "backups", *options)
    assert [each["node"] for each in json_output(result)["nodes"]] == [1001]
    assert "--nodes is empty" in result.stderr


def test_directory_without_backups_is_reported(wukong: RunWukong, tmp_path: Path) -> None:
    assert "contains no backups" in wukong("backup", "verify", tmp_path).stderr
    assert "there is no directory" in wukong("backup", "list", tmp_path / "none").stderr
    assert "contains no backups" in wukong("backup", "list", tmp_path).stdout


def test_prune_deletes_old_backups(wukong: RunWukong, tmp_path: Path) -> None:
    for day in (1, 2, 3):
        make(tmp_path / str(day), [("rows", 5, 1, [applied(5, 1)])], at_ms=day)
    message = wukong("backup", "prune", tmp_path, "--keep", 1, "--dry-run")
    assert "would delete 1\nwould delete 2\n" in message.stdout
    assert "keeps 1, 1 of them full" in message.stdout
    assert len(list(tmp_path.iterdir())) == 3
    assert wukong("backup", "prune", tmp_path, "--keep", 0).exit_code == 2
    # Without a terminal, as from cron, there is no question.
    done = json.loads(wukong("backup", "prune", tmp_path, "--keep", 1, "--json").stdout)
    assert (done["deleted"], done["kept"], done["dry_run"]) == (["1", "2"], ["3"], False)
    assert [each.name for each in tmp_path.iterdir()] == ["3"]
    assert "deleted 0 backups" in wukong("backup", "prune", tmp_path, "--keep", 1).stdout


def test_prune_names_the_backups_from_before_a_restore_by_0_7_and_can_delete_them(
    wukong: RunWukong, tmp_path: Path
) -> None:
    for day, cluster, epoch in ((10, "c1", "0"), (20, "c2", "15"), (30, "c2", "15")):
        make(tmp_path / str(day), [("rows", day, 1, [applied(day, 1)])], at_ms=day, cluster=cluster, epoch=epoch)
    text = wukong("backup", "prune", tmp_path, "--keep", 1).stdout
    assert "counted separately" in text and "cluster c1" in text and "Add --across-clusters" in text
    done = json.loads(wukong("backup", "prune", tmp_path, "--keep", 1, "--across-clusters", "--json").stdout)
    assert (done["deleted"], done["kept"]) == (["10"], ["30"])


def test_a_retired_installation_leaves_one_history_until_its_mark_is_deleted(wukong: RunWukong, tmp_path: Path) -> None:
    for day, name in ((10, "real"), (20, "empty")):
        make(tmp_path / name, [("rows", 5, 1, [applied(5, 1)])], at_ms=day, cluster=str(day), installation=name)
    refusal = wukong("restore", tmp_path, "--dry-run", "--json")
    assert refusal.exit_code == 1
    assert f"wukong backup retire {tmp_path / 'empty'} --installation" in json.loads(refusal.stdout)["error"]
    assert "is not a backup" in wukong("backup", "retire", tmp_path).stderr
    (mark,) = json_output(wukong("backup", "retire", tmp_path / "empty", "--installation", "--json"))["marks"]
    assert json_output(wukong("restore", tmp_path, "--dry-run", "--json"))["from"] == str(tmp_path / "real")
    assert [row["branch"] for row in json_output(wukong("backup", "list", tmp_path, "--json"))] == [
        "current",
        "retired",
    ]
    assert "nothing was retired" in wukong("backup", "retire", tmp_path / "real").stderr
    Path(mark).unlink()
    assert "2 installations" in wukong("backup", "verify", tmp_path).stderr


def test_the_entries_in_a_full_backup_are_verified_until_the_previous_one_is_pruned(
    on_node: RunWukong, tmp_path: Path
) -> None:
    backups = tmp_path / "backups"
    for _ in range(2):
        assert on_node("backup", backups).exit_code == 0
    (log,) = backups.glob("*/slot-000.log")
    log.write_bytes(log.read_bytes()[:-1])
    assert f"{log}: byte" in on_node("backup", "verify", backups).stdout
    assert on_node("backup", "prune", backups, "--keep", 1).exit_code == 0
    assert list(backups.glob("*/*.log")) == []
    assert on_node("backup", "verify", backups).exit_code == 0
    assert on_node("restore", backups, "--data-dir", tmp_path / "restored").exit_code == 0


def test_an_unreachable_time_or_a_used_cluster_id_is_refused_before_anything_is_written(
    wukong: RunWukong, tmp_path: Path
) -> None:
    for day in (1, 2):
        make(tmp_path / str(day), [("rows", day, 1, [applied(day, 1)])], at_ms=day)
    target = ("--data-dir", tmp_path / "data")
    assert "the backups end at" in wukong("restore", tmp_path, *target, "--until", "2026-03-01 14:05").stderr
    assert "--cluster-id c1 is already used" in wukong("restore", tmp_path / "1", *target, "--cluster-id", "c1").stderr
    assert not (tmp_path / "data").exists()
    assert wukong("restore", tmp_path, *target, "--cluster-id", "c1").exit_code == 0


@pytest.mark.parametrize("line", ["status", "verrify", "Prune --keep 3", "frobnicate backups", "--json list"])
def test_a_guessed_command_is_no_directory(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.chdir(tmp_path)
    result = wukong("backup", *line.split(), "--data", "missing")
    assert result.exit_code == 2 and "verify" in result.stderr and "./" in result.stderr
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("line", ["backups", "nightly", "./status", "take status", "--token list old", "logs"])
def test_other_words_are_directories(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "logs").mkdir()
    assert "missing: No such file" in wukong("backup", *line.split(), "--data", "missing").stderr


def test_the_sides_of_a_fork_are_listed_and_one_can_be_retired(wukong: RunWukong, tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1))
    shared = old.back_up().backup.path
    new = old.snapshot()
    new.restart()
    paths = [each.back_up().backup.path for each in (old, new)]
    refusal = wukong("restore", tmp_path, "--dry-run").stderr
    assert all(f"wukong backup retire {path}\n" in refusal for path in paths) and refusal.count("diverged") == 2
    assert "is shared by several branches" in wukong("backup", "retire", shared).stderr
    assert wukong("backup", "retire", paths[1]).exit_code == 0
    states = {row["path"]: row["branch"] for row in json_output(wukong("backup", "list", tmp_path, "--json"))}
    assert states == {str(shared): "current", str(paths[0]): "current", str(paths[1]): "retired"}
    assert json_output(wukong("restore", tmp_path, "--dry-run", "--json"))["from"] == str(paths[0])
