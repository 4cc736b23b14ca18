"""The plan of a restore, and the branches that restores and old copies of a data directory begin."""

import json
import shutil
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.forkserver import run_wukong
from tests.support.server import ServerProcess

SETTINGS = {"wukong": {"slotCount": 2}, "managerToken": "an-operator-s-token"}


class Site:
    """A server with a group and a backup of it."""

    def __init__(self, folder: Path) -> None:
        self.backups, self.node = folder / "backups", ServerProcess(folder / "node", SETTINGS)

    def run(self, *arguments: object) -> tuple[int, str, str]:
        return run_wukong(*arguments, "--api", self.node.http_url, "--token", SETTINGS["managerToken"])

    def do(self, *arguments: object) -> Any:
        status, output, errors = self.run(*arguments, "--json")
        assert status == 0, errors
        return json.loads(output)

    def post(self, path: str, **body: object) -> None:
        request = urllib.request.Request(
            self.node.http_url + path, json.dumps(body).encode(), {"token": SETTINGS["managerToken"]}
        )
        urllib.request.urlopen(request).close()

    def send(self, *uids: str) -> None:
        for uid in uids:
            self.post("/message/send", from_uid=uid, channel_id="lunch", channel_type=2, payload=[1])

    def back_up(self) -> dict[str, Any]:
        return self.do("backup", self.backups, "--incremental")

    def restore(self, source: object) -> None:
        self.node.stop()
        shutil.rmtree(self.node.data_dir)
        self.do("restore", source, "--data-dir", self.node.data_dir)
        self.node.start()

    def problems(self) -> list[str]:
        with self.node.open("/cluster/status", 5) as answer:
            return [each["name"] for each in json.load(answer)["troubles"]]


@pytest.fixture
def site(starts_server: None, tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    site.node.start()
    try:
        site.post("/channel", channel_id="lunch", channel_type=2, subscribers=["ann", "bob", "cat", "dan"])
        site.send("ann", "bob", "cat", "dan")
        site.first = site.back_up()
        yield site
    finally:
        site.node.kill()


def test_the_plan_names_what_the_operator_has_to_repeat(site: Site, tmp_path: Path) -> None:
    site.post("/erase", uid="ann")
    site.post("/erase", uid="bob", channel_id="lunch", channel_type=2)
    site.post("/erase", uid="silent")
    site.post("/erase", uid="unnamed", channel_id="lunch", channel_type=2)
    site.post("/message/erase", channel_id="lunch", channel_type=2, message_seq=3)
    site.back_up()
    site.post("/user/forget", uid="dan")
    for uid in ("troll\x1b[2J", "pardoned"):
        site.post("/user/ban", uid=uid)
    site.post("/user/unban", uid="pardoned")
    site.post("/user/device_quit", uid="eve", device_flag=-1)
    site.post("/user/revoke_tokens", uid="fay")
    last = site.do("backup", site.backups)

    plan = site.do("restore", site.first["path"], "--dry-run")["plan"]
    assert {(each["kind"], each["uid"], each.get("channel_id")) for each in plan["later_changes"]} == {
        ("erasure", "ann", None),
        ("erasure", "bob", "lunch"),
        ("erasure", "silent", None),
        ("erased_message", "cat", "lunch"),
        ("forgotten", "dan", None),
        ("ban", "troll\x1b[2J", None),
        ("logout", "eve", None),
        ("revocation", "fay", None),
    }
    ((from_ms, to_ms),) = (each.values() for each in plan["uncovered"])
    assert plan["newest_entry_ms"] <= site.first["at_ms"] < from_ms <= last["at_ms"] and to_ms is None

    command = "restore", site.first["path"], "--data-dir", tmp_path / "data"
    text = site.run(*command, "--dry-run")[1]
    assert "erased the messages of user bob in group lunch" in text and "1 further erasure" in text
    assert "user ann in all channels: group lunch" in text and text.count("logged out") == 1
    assert "revoked the tokens of user fay" in text
    assert "\x1b" not in text and not (tmp_path / "data").exists()
    assert site.run(*command)[1].startswith(text)
    assert site.do("restore", site.backups, "--dry-run")["plan"]["later_changes"] == []


def test_the_plan_names_who_gets_access_back_and_what_becomes_readable(site: Site) -> None:
    lunch = {"channel_id": "lunch", "channel_type": 2}
    ids = [each["message_idstr"] for each in site.do("history", "lunch")]
    site.post("/channel/subscriber_remove", **lunch, subscribers=["dan"])
    site.post("/channel/blacklist_add", **lunch, uids=["troll"])
    site.post("/user/call", uid="ann", call="block", grants=["block"], body={"uid": "cat"})
    site.post("/message/revoke", **lunch, login_uid="ann", message_id=ids[0])
    site.post("/channel", channel_id="old", channel_type=2, subscribers=["ann"])
    site.post("/channel/delete", channel_id="old", channel_type=2)
    site.post("/channel/subscriber_add", channel_id="new", channel_type=2, subscribers=["ann"], reset=1)
    for number in range(5):
        site.post("/user/token", uid=f"user-{number}", token="new", device_flag=1, device_level=1)
    site.back_up()

    text = site.run("restore", site.first["path"], "--dry-run")[1]
    print(text)
    assert [line.rpartition("  ")[2] for line in text.splitlines() if line.startswith("  ")][:-1] == [
        "disbanded or deleted group old",
        "removed user dan from the members of group lunch",
        "replaced or removed all members of group new",
        "blocked user troll with the denylist of group lunch",
        "blocked user cat with the denylist of person ann",
        *(f"set or replaced the token of user user-{number}, with device_flag 1" for number in range(3)),
        'and 2 more of the kind "token", which --dry-run --json lists',
        "recalled message 1 in group lunch, as user ann",
    ]
    changes = site.do("restore", site.first["path"], "--dry-run")["plan"]["later_changes"]
    assert [each["device_flag"] for each in changes if each["kind"] == "token"] == [1] * 5
    assert [each["message_seq"] for each in changes if each["kind"] == "recall"] == [1]


def test_the_plan_names_gaps_and_reads_on_in_a_restored_cluster(site: Site) -> None:
    site.post("/user/ban", uid="in-the-gap")
    site.do("purge", "--yes")
    after_purge = site.back_up()
    assert after_purge["base"] == "", "the operator may delete all earlier backups"
    site.send("ann")
    site.back_up()
    site.restore(site.backups)
    after_restore = site.back_up()
    site.post("/user/ban", uid="later")
    site.back_up()
    plan = site.do("restore", site.first["path"], "--dry-run")["plan"]
    assert [each["uid"] for each in plan["later_changes"]] == ["later"]
    assert [each["to_ms"] for each in plan["uncovered"]] == [after_purge["at_ms"], after_restore["at_ms"], None]


def test_a_restored_cluster_asks_for_a_backup(site: Site) -> None:
    site.back_up()
    site.restore(site.backups)
    assert "backup" in site.problems()
    assert "you don't want to keep, run: wukong backup retire" in site.run("backup", site.backups)[1]
    assert site.back_up()["histories"] == 1
    assert "backup" not in site.problems()


def test_retention_is_undone_across_a_restore_without_what_the_parent_did_after_the_fork(site: Site) -> None:
    since_ms = time.time_ns() // 1_000_000

    def keep_one() -> None:
        site.post("/retention/set", channel_id="lunch", channel_type=2, count=1)
        site.post("/retention/run", channel_id="lunch", channel_type=2)
        site.post("/retention/clear", channel_id="lunch", channel_type=2)

    keep_one()
    fork = site.back_up()
    site.send("bob", "bob")
    keep_one()
    site.back_up()
    site.restore(fork["path"])
    site.back_up()
    site.send("ann", "ann")
    keep_one()
    assert site.back_up()["histories"] == 2
    assert site.do("restore", site.backups, "--deleted-since", since_ms)["restored"] == 5
    senders = [each["from_uid"] for each in site.do("history", "lunch")]
    assert senders == ["ann", "bob", "cat", "dan", "ann", "ann"]


@pytest.mark.parametrize("count", [1, 5])
def test_a_node_that_runs_on_an_old_copy_of_its_data_begins_a_branch(site: Site, tmp_path: Path, count: int) -> None:
    site.node.stop()
    shutil.copytree(site.node.data_dir, tmp_path / "copy")
    site.node.start()
    site.send(*["ann"] * 3)
    site.back_up()
    site.node.stop()
    shutil.rmtree(site.node.data_dir)
    shutil.move(tmp_path / "copy", site.node.data_dir)
    site.node.start()
    site.send(*["bob"] * count)
    first = site.back_up()
    assert (first["base"], first["histories"]) == ("", 2)
    site.send(*["bob"] * 5)
    assert site.back_up()["base"] == first["id"]
    assert "diverged from another branch" in site.run("restore", site.backups, "--dry-run")[2]


def test_the_erasures_that_an_old_copy_has_undone_are_in_the_plan_and_stop_a_repair(site: Site, tmp_path: Path) -> None:
    site.do("erase", "dan", "--yes")
    site.back_up()
    site.node.stop()
    shutil.copytree(site.node.data_dir, tmp_path / "copy")
    site.node.start()
    site.back_up()
    site.do("erase", "ann", "--yes")
    original = site.back_up()
    site.node.stop()
    shutil.rmtree(site.node.data_dir)
    shutil.move(tmp_path / "copy", site.node.data_dir)
    site.node.start()
    site.send(*["bob"] * 9)
    for _ in range(2):
        assert "seems to have been rolled back" in site.run("files", "check", "--repair", site.backups)[2]
        site.back_up()
    assert run_wukong("backup", "retire", original["path"])[0] == 0
    assert "diverged" not in site.run("files", "check", "--repair", site.backups)[2]
    plan = site.do("restore", site.backups, "--dry-run")["plan"]
    assert [(each["kind"], each["uid"]) for each in plan["later_changes"]] == [("erasure", "ann")]
    assert original["path"] in plan["warnings"][0]
