"""The commands of the recovery procedures. Paths and times are replaced, and the test plays systemd."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
import urllib.request
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.cluster.dev_process import free_base_port
from tests.support.debian import program
from tests.support.files import file_settings, stored_files
from tests.support.pages import DOCS, Block, blocks_of, contains_lines, ports_of, sandbox
from tests.support.server import ServerProcess, free_ports
from wukong.backup.times import format_time

pytestmark = [pytest.mark.timeout(280), pytest.mark.skipif(sys.platform != "linux", reason="the job is for Linux")]
EXAMPLE_TIME = "2026-03-01 14:05:30 UTC"
TOKEN = "an-operator-s-token"
NAMES = ("backup", "restoring", "undoing", "point-in-time", "node-failures", "damaged-data", "resources")
PAGES = "\n".join((DOCS / f"{name}.md").read_text() for name in NAMES)
SECTIONS = dict(each.split("\n", 1) for each in re.split(r"(?<=\n)\n#+ ", PAGES)[1:])
CHATS = ({"channel_id": "lunch", "channel_type": 2}, {"channel_id": "bob", "channel_type": 1})


def with_file(payload: bytes) -> bytes:
    if not payload.startswith(b"http"):
        return payload
    with urllib.request.urlopen(payload.decode()) as answer:
        return answer.read()


class Site:
    """A server with two chats, and a backup from before their last messages."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.variables = folder, {}
        self.starts_at_boot = True
        self.node = ServerProcess(
            folder / "node", {"managerToken": TOKEN, "wukong": {"slotCount": 2, "files": file_settings()}}
        )
        (folder / "backups").mkdir()
        (folder / "wukong").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -P -m wukong "$@"\n')
        (folder / "wukong").chmod(0o755)

    def fill(self) -> None:
        self.node.start()
        self.post("/channel", CHATS[0] | {"subscribers": ["alice", "bob"]})
        self.send()
        self.shell("wukong backup job /backups")
        self.send()
        self.before, self.time = self.payloads(), format_time(time.time_ns() // 1_000_000)

    def post(self, path: str, body: dict) -> dict:
        request = urllib.request.Request(self.node.http_url + path, json.dumps(body).encode(), {"token": TOKEN})
        with urllib.request.urlopen(request) as answer:
            return json.load(answer)

    def send(self) -> None:
        for chat in CHATS:
            data = b"%d" % time.time_ns()
            target = self.post("/file/upload", chat | {"from_uid": "alice", "name": "time", "size": len(data)})
            urllib.request.urlopen(urllib.request.Request(target["uploadUrl"], data, method="PUT")).close()
            self.post("/message/send", chat | {"from_uid": "alice", "payload": list(target["url"].encode())})

    def payloads(self) -> list[bytes]:
        """The messages, each with its file in place of the address."""
        pages = (self.post("/channel/messagesync", chat | {"login_uid": "alice", "limit": 10}) for chat in CHATS)
        return [with_file(b64decode(each["payload"])) for page in pages for each in page["messages"]]

    def shell(self, text: str, *, succeeds: bool = True) -> str:
        environment = {
            **os.environ,
            **self.variables,
            "PATH": f"{self.folder}:{os.environ['PATH']}",
            "DATA": str(self.node.data_dir),
            "FILES": str(self.node.directory / "files"),
            "WUKONG_API": self.node.http_url,
            "WUKONG_TOKEN": TOKEN,
        }
        text = text.replace(" /backups", f" {self.folder}/backups").replace("http://127.0.0.1:5001", self.node.http_url)
        done = subprocess.run(
            ["bash", "-uc", text], env=environment, cwd=self.folder, capture_output=True, text=True, check=False
        )
        assert (done.returncode == 0) == succeeds, f"{text}\n{done.stdout}\n{done.stderr}"
        return done.stdout + done.stderr

    def follow(self, section: str, first_block: int = 0, **replacements: str) -> str:
        """Run the lines of a section's shell blocks, without those of its subsections. Returns their output."""
        if "#close-the-site" in SECTIONS[section]:
            self.follow("Close the site")
        script = "".join(each.text for each in blocks_of(SECTIONS[section])[first_block:] if each.language == "sh")
        assignments, output = "", ""
        for line in script.replace(" && systemctl", "\nsystemctl").splitlines():
            if line.startswith("systemctl stop") and line.endswith(" wukong"):
                self.node.stop()
            elif line == "systemctl disable wukong":
                self.starts_at_boot = False
            elif line == "systemctl enable --now wukong":
                self.starts_at_boot = True
                self.node.start()
            elif not line.startswith("systemctl"):
                for old, new in {EXAMPLE_TIME: self.time, **replacements}.items():
                    line = line.replace(old, new)
                if re.match(r"\w+=", line):
                    assignments += f"{line}\n"
                else:
                    # A wait that can't end fails the test instead of hanging.
                    line = line.replace("do sleep 5; done", "do ((SECONDS < 60)) || exit; sleep 0.2; done")
                    output += self.shell(assignments + line)
                    assert self.node.data_dir.exists() or not self.starts_at_boot, (
                        "a reboot would start an empty server"
                    )
        return output

    def back_up_with_restic(self) -> str:
        """Run the job with a new repository, and return the id of its snapshot."""
        (self.folder / "restic").symlink_to(program("restic", "restic"))
        self.variables = {"RESTIC_REPOSITORY": str(self.folder / "repository"), "RESTIC_PASSWORD": "secret"}
        self.shell("restic init && wukong backup job /backups")
        (snapshot,) = json.loads(self.shell("restic snapshots --json"))
        return snapshot["id"]

    def stop_backend(self) -> None:
        """Give the server a webhook at which nothing listens, and make each start wait until it has noticed that."""
        (port,) = free_ports(1)
        self.node.settings["webhook"] = {"httpAddr": f"http://127.0.0.1:{port}/webhook"}
        start = self.node.start

        def start_without_backend() -> None:
            start()
            self.shell("until wukong cluster status | grep -q 'webhook.httpAddr'; do sleep 0.2; done")

        self.node.start = start_without_backend


@pytest.fixture
def site(starts_server: None, tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    try:
        site.fill()
        yield site
    finally:
        site.node.kill()


def test_backups_are_taken_and_a_time_is_restored(site: Site) -> None:
    site.follow("Take a backup by hand")
    site.send()
    latest = site.payloads()
    site.post("/channel/subscriber_remove", CHATS[0] | {"subscribers": ["bob"]})
    output = site.follow("Restore to a point in time")
    (plan,) = [each.text for each in blocks_of(SECTIONS["Restore to a point in time"]) if each.language == "text"]
    assert contains_lines(tuple(re.sub(r"2026-\S+ \S+", "…", plan).splitlines()), output)
    assert "a backup is due" in site.follow("Finish a restore")
    assert site.payloads() == site.before
    retire_old, _ = re.findall("wukong backup retire .*", site.shell("wukong backup job /backups", succeeds=False))[-2:]
    site.shell(f"{retire_old} && wukong backup job /backups")

    # "Roll back a restore": the newest backup of the retired branch can still be restored.
    site.node.stop()
    old = {"restore /backups": f"restore {retire_old.split()[-1]}"}
    site.follow("Create the new cluster", **old)
    site.follow("On one machine", **old)
    site.follow("Finish a restore")
    assert site.payloads() == latest


@pytest.mark.parametrize(
    "sections",
    [("Restore to a point in time", "Finish a restore"), ("Recover a single server",)],
    ids=lambda sections: sections[-1],
)
def test_the_waits_of_a_restore_end_while_the_backend_is_stopped(site: Site, sections: tuple[str, ...]) -> None:
    site.stop_backend()
    for section in sections:
        site.follow(section)
    site.shell("wukong cluster status --check", succeeds=False)
    assert site.payloads() == site.before
    assert site.starts_at_boot


def test_a_prepared_machine_starts_nothing_at_boot() -> None:
    (block,) = blocks_of(SECTIONS["Prepare a new machine"])
    assert re.findall("systemctl .*", block.text) == ["systemctl mask --now nginx"]


def test_the_old_cluster_returns_after_a_restore_that_has_adopted_its_files(site: Site) -> None:
    site.send()
    latest = site.payloads()
    site.follow("Restore to a point in time", **{'--files-dir "$FILES"': "--without-files", 'mv "$FILES"': "true"})
    site.follow("Finish a restore", **{"# With a bucket, first: until": "until"})
    assert "2 extra" in site.shell("wukong files check --repair /backups", succeeds=False)
    assert site.payloads() == site.before

    # "Roll back a restore"
    site.node.stop()
    site.shell('mv "$DATA" "$DATA.restored" && mv "$DATA".old-* "$DATA"')
    site.node.start()
    site.shell("for _ in $(seq 12); do wukong files adopt --yes && exit; sleep 5; done; exit 1")
    output = site.shell("wukong backup /backups")
    (retire_restored,) = re.findall(r"restored from cluster .*\n.*\n.*(wukong backup retire .*)", output)
    site.shell(f"{retire_restored} && wukong backup job /backups")
    assert site.payloads() == latest


def test_a_single_server_whose_database_does_not_open_loses_no_change(site: Site) -> None:
    site.shell("wukong erase alice --channel lunch --yes")
    site.send()
    sent = site.post("/message/send", CHATS[0] | {"from_uid": "bob", "payload": list(b"oops")})
    site.post("/message/revoke", CHATS[0] | {"login_uid": "bob", "message_id": str(sent["message_id"])})
    latest = site.payloads()
    assert not {site.before[0], b"oops"} & set(latest)
    site.node.kill()
    for manifest in site.node.data_dir.glob("store/MANIFEST-*"):
        manifest.write_bytes(b"damaged" * 9)
    assert "--incremental" in site.shell('wukong backup /backups --data "$DATA"', succeeds=False)
    assert "No uploaded files were copied" in site.follow("Recover a single server")
    assert site.payloads() == latest
    site.shell("wukong backup job /backups && wukong purge --yes")
    assert stored_files(site.node.directory / "files") == {each for each in latest if each.isdigit()}


def test_a_single_server_whose_log_is_lost_keeps_its_messages_and_files(site: Site) -> None:
    site.node.stop()
    shutil.rmtree(site.node.data_dir / "wal")
    output = site.follow("Recover from a damaged log", **{"--without-files": "--without-files; test $? = 1"})
    assert "only the database was saved" in output and "the newest changes may be missing" in output
    site.follow("Recover a single server", first_block=1)
    assert site.payloads() == site.before
    site.shell("wukong backup job /backups")


@pytest.mark.parametrize("has_backups", [True, False])
def test_a_single_server_whose_node_json_is_lost_loses_no_change(site: Site, has_backups: bool) -> None:
    site.node.kill()
    (site.node.data_dir / "node.json").unlink()
    assert "Recover without node.json" in site.shell('wukong backup /backups --data "$DATA"', succeeds=False)
    values = {}
    if has_backups:
        (values["1f3a9c2e5b7d4086"],) = re.findall(r"Cluster (\w+)", site.shell("wukong backup list /backups"))
    else:
        site.shell("rm -r /backups && mkdir /backups")
    with pytest.raises(AssertionError, match="set slot_count in that file to 2"):
        site.follow("Recover without node.json", **values)
    site.follow("Recover without node.json", **values, **{'"slot_count":1,': '"slot_count":2,'})
    site.follow("Recover a single server", first_block=1)
    assert site.payloads() == site.before
    site.shell("wukong backup job /backups")


def test_the_advice_for_a_full_disk_removes_old_uploads(site: Site) -> None:
    site.follow("Free disk space", **{"--days 90": "--count 1", "--all": "--all --yes"})
    assert stored_files(site.node.directory / "files") == set(site.before[1::2])


def test_a_rehearsal_serves_the_messages_without_a_configuration_and_calls_no_bots(site: Site, tmp_path: Path) -> None:
    site.shell(f"wukong bot add helper {site.node.http_url}/bot")
    site.shell("wukong backup job /backups")
    (block,) = blocks_of(SECTIONS["Rehearse a restore"])
    _rsync, restore, serve = block.text.splitlines()
    with sandbox(tmp_path / "rehearsal", free_base_port(1, ports_of(""))) as place:
        shutil.copytree(site.folder / "backups", place.folder / "backups")
        place.do(Block("sh", ("run",), restore, block.line, ("Restored 4 files",)))
        place.do(Block("sh", ("serve",), serve, block.line, ("ready: ",)))
        query = json.dumps(CHATS[0] | {"login_uid": "alice", "limit": 10})
        read = f"curl -s http://127.0.0.1:5001/channel/messagesync -d '{query}'"
        place.do(Block("sh", ("run",), read, block.line, ('"message_seq":2',)))
        place.do(Block("sh", ("run",), "wukong cluster status", block.line, ("bots are off",)))


def test_a_remaining_disk_becomes_a_node_of_a_new_cluster(site: Site) -> None:
    site.node.stop()
    site.follow("Recover from the remaining disks")
    site.follow("Create the new cluster")
    site.follow("On several machines", **{"--nodes 1001,1002,1003": "--nodes 1001"})
    site.follow("Finish a restore")
    assert site.payloads() == site.before


def test_a_lost_machine_returns_from_restic_although_the_job_has_saved_an_empty_server(site: Site) -> None:
    snapshot = site.back_up_with_restic()
    site.node.kill()
    shutil.rmtree(site.node.data_dir)
    site.node.start()
    errors = site.shell("rm -r /backups; mkdir /backups; wukong backup job /backups", succeeds=False)
    assert "If this server has lost its data" in errors

    site.follow("Recover by hand")
    site.follow("Fetch the backups from restic", SNAPSHOT_ID=snapshot)
    _, retire_empty = re.findall(
        "wukong backup retire .*", site.shell("wukong restore /backups --dry-run", succeeds=False)
    )
    site.shell(retire_empty)
    site.follow("Create the new cluster")
    site.follow("On one machine")
    site.follow("Finish a restore")
    assert site.payloads() == site.before
    assert "another installation" not in site.shell("wukong backup job /backups")


def test_lost_files_return(site: Site) -> None:
    site.shell("wukong backup job /backups")
    site.shell('rm -r "$FILES"/* && wukong files adopt --force --yes')
    site.shell(blocks_of(SECTIONS["Repair lost files"])[0].text)
    assert site.payloads() == site.before


def test_lost_files_that_only_restic_has_return(site: Site) -> None:
    snapshot = site.back_up_with_restic()
    site.shell('find "$FILES" /backups -name "wkfile*" -delete')
    site.follow("Repair lost files", first_block=1, SNAPSHOT_ID=snapshot)
    assert site.payloads() == site.before


def test_messages_return_after_retention(site: Site) -> None:
    site.post("/retention/set", CHATS[0] | {"count": 1})
    site.post("/retention/run", CHATS[0])
    assert site.payloads() != site.before
    site.shell("wukong retention clear lunch")
    site.follow("Undo a retention policy")
    assert site.payloads() == site.before


def test_messages_return_after_an_erasure_that_the_job_has_saved(site: Site) -> None:
    site.shell("wukong erase alice --yes && wukong backup job /backups")
    assert site.payloads() != site.before
    site.follow("Undo an erasure")
    assert site.payloads() == site.before
    site.shell("wukong backup job /backups")
