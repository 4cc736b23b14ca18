"""What `wukong restore` does and reports when messages of a running server were deleted."""

import asyncio
import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.http import open_api
from tests.support.server import ServerProcess
from tests.support.wire import unique


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A server with few slots, whose backups are quick."""
    process = ServerProcess(tmp_path_factory.mktemp("server"), {"wukong": {"slotCount": 2}})
    process.start()
    yield process
    assert (process.stop(), process.complaints()) == (0, [])


class Chat:
    """A group with three messages and a backup of them."""

    def __init__(self, wukong: RunWukong, backups: Path) -> None:
        self.wukong, self.backups, self.name = wukong, backups, unique("group")
        self.do("channel", "create", self.name, "ann")
        self.send(3)
        self.first_backup = self.back_up()
        self.since_ms = time.time_ns() // 1_000_000

    def do(self, *arguments: object) -> Any:
        return json_output(self.wukong(*arguments, "--json"))

    def send(self, count: int) -> None:
        for _ in range(count):
            self.do("send", self.name, "text", "--uid", "ann", "--http")

    def reply(self, node: ServerProcess, root_seq: int) -> str:
        """Send two replies to a message. Returns the thread's id."""
        root = self.do("history", self.name)[root_seq - 1]["message_id"]
        body = {"channel_id": self.name, "channel_type": 2, "thread_root_message_id": str(root), "payload": "e30="}

        async def send() -> Any:
            async with open_api(node.http_url) as api:
                return [await api.post("/message/send", body | {"from_uid": "ann"}) for _ in range(2)]

        return str(asyncio.run(send())[0]["thread_channel_id"])

    def back_up(self) -> Path:
        return Path(self.do("backup", self.backups, "--incremental")["path"])

    def back_up_after_gap(self) -> None:
        shutil.move(self.do("backup", self.backups.with_name("elsewhere"))["path"], self.backups)

    def keep_one(self) -> None:
        self.do("retention", "set", self.name, "--count", 1)
        self.do("retention", "run", self.name)
        self.do("retention", "clear", self.name)

    def undelete(self, *options: str) -> tuple[int, dict[str, int]]:
        """Returns the number of restored messages, and of the others by reason."""
        result = self.wukong("restore", self.backups, "--deleted-since", self.since_ms, *options, "--json")
        value = json.loads(result.stdout)
        assert result.exit_code == bool(value["not_restored"])
        return value["restored"], {reason: each["messages"] for reason, each in value["not_restored"].items()}


@pytest.fixture
def chat(on_node: RunWukong, tmp_path: Path) -> Chat:
    return Chat(on_node, tmp_path / "backups")


def test_each_deletion_after_the_newest_backup_needs_another_backup(chat: Chat) -> None:
    for _ in range(2):
        chat.keep_one()
        assert chat.undelete() == (0, {"needs_backup": 2})
        chat.back_up()
        assert chat.undelete() == (2, {})


def test_only_deletions_of_the_selected_time_and_channels_are_undone(chat: Chat) -> None:
    chat.keep_one()
    chat.send(1)
    chat.since_ms = time.time_ns() // 1_000_000
    other = Chat(chat.wukong, chat.backups.with_name("other"))
    chat.keep_one()
    other.keep_one()
    chat.back_up()
    assert chat.undelete("--type", "person") == (0, {})
    assert chat.undelete("--channel", chat.name) == (1, {})
    assert chat.undelete("--type", "group") == (2, {})


def test_messages_beyond_the_policy_in_force_stay_deleted(chat: Chat) -> None:
    chat.keep_one()
    chat.back_up()
    chat.do("retention", "set", chat.name, "--bytes", 1)
    assert chat.undelete() == (0, {"policy": 2})
    chat.do("retention", "set", chat.name, "--count", 2, "--days", 1)
    assert chat.undelete() == (1, {"policy": 1})


def test_replies_return_with_their_chat_unless_the_policy_deletes_their_root(chat: Chat, node: ServerProcess) -> None:
    threads = [chat.reply(node, seq) for seq in (1, 2)]
    chat.keep_one()
    chat.back_up()
    chat.do("retention", "set", chat.name, "--count", 2)
    assert chat.undelete("--channel", chat.name) == (3, {"policy": 3})
    chat.do("retention", "clear", chat.name)
    assert chat.undelete("--channel", threads[0], "--type", "thread") == (2, {})
    assert chat.undelete("--type", "group") == (1, {})
    assert len(chat.do("history", chat.name, "--thread", threads[0].split("/")[2])) == 2


@pytest.mark.parametrize("options", [(), ("--incremental",)])
def test_a_channel_is_restored_with_its_threads(chat: Chat, node: ServerProcess, options: tuple[str, ...]) -> None:
    threads = [chat.reply(node, seq) for seq in (1, 2)]
    backup = chat.do("backup", chat.backups, *options)["path"]
    assert chat.do("erase", "ann", "--channel", chat.name, "--yes")["erased"] == 7
    assert chat.do("restore", backup, "--channel", threads[0], "--type", "thread")["restored"] == 2
    answer = chat.do("restore", backup, "--channel", chat.name)
    assert (answer["restored"], answer["present"], answer["unerased_uids"]) == (5, 2, ["ann"])
    assert not any(each.get("recalled") for each in chat.do("history", threads[1], "--type", "thread"))
    assert chat.do("explain", chat.name, 2, "--thread", threads[1].split("/")[2])["channel_id"] == threads[1]


def test_seqs_that_an_import_has_skipped_are_not_reported_as_lost(chat: Chat, node: ServerProcess) -> None:
    async def import_messages() -> None:
        messages = [{"message_id": seq, "message_seq": seq} for seq in (3, 6, 7, 9)]
        async with open_api(node.http_url) as api:
            await api.post(
                "/import/messages", {"channel_id": chat.name, "channel_type": 2, "messages": messages, "after_seq": 0}
            )

    chat.name = unique("imported")
    asyncio.run(import_messages())
    chat.keep_one()
    chat.back_up()
    assert chat.undelete() == (3, {})


def test_a_gap_loses_only_the_messages_that_were_sent_in_it(chat: Chat) -> None:
    chat.send(2)
    chat.keep_one()
    chat.back_up_after_gap()
    assert [chat.undelete(), chat.undelete()] == [(3, {"in_gap": 1}), (0, {"in_gap": 1})]


def test_messages_that_a_gap_has_lost_are_still_reported_when_the_older_backups_are_gone(chat: Chat) -> None:
    chat.send(2)
    chat.keep_one()
    chat.back_up_after_gap()
    assert chat.undelete() == (3, {"in_gap": 1})
    chat.do("backup", chat.backups)
    chat.do("backup", "prune", chat.backups, "--keep", 1)
    assert chat.undelete() == (0, {"before_backups": 1})


def test_messages_that_may_have_changed_in_a_gap_need_an_option(chat: Chat) -> None:
    chat.do("moderate", "delete", chat.name, 1)
    chat.keep_one()
    chat.back_up_after_gap()
    assert [chat.undelete(), chat.undelete("--unverified")] == [(0, {"unverified": 2}), (2, {})]


def test_deletions_before_the_oldest_backup_are_reported(chat: Chat) -> None:
    chat.keep_one()
    shutil.rmtree(chat.first_backup)
    chat.back_up()
    assert chat.undelete() == (0, {"before_backups": 2})
    assert chat.wukong("restore", chat.backups, "--channel", chat.name).exit_code == 1


def test_a_channel_gets_the_messages_that_are_only_in_the_log_of_a_backup(chat: Chat) -> None:
    chat.send(2)
    chat.keep_one()
    result = chat.wukong("restore", chat.backups, "--channel", chat.name)
    assert result.exit_code == 1 and "3 messages restored" in result.output and "--incremental" in result.output
    chat.back_up()
    assert chat.do("restore", chat.backups, "--channel", chat.name)["restored"] == 1


def test_an_erasure_in_the_newest_backup_leads_to_the_backup_before_it(chat: Chat) -> None:
    chat.do("erase", "ann", "--channel", chat.name, "--yes")
    chat.back_up()
    result = chat.wukong("restore", chat.backups, "--channel", chat.name)
    assert result.exit_code == 1 and str(chat.first_backup) in result.output
    answer = chat.do("restore", chat.first_backup, "--channel", chat.name)
    assert (answer["restored"], answer["unerased_uids"]) == (3, ["ann"])


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_recalled_messages_are_named_instead_of_counted_as_present(
    chat: Chat, node: ServerProcess, is_in_backup: bool
) -> None:
    async def recall() -> None:
        async with open_api(node.http_url) as api:
            for message in (await api.history("ann", chat.name))[1:]:
                named = {"login_uid": "ann", "message_id": str(message["message_id"])}
                await api.post("/message/revoke", {"channel_id": chat.name, "channel_type": 2, **named})

    asyncio.run(recall())
    if is_in_backup:
        chat.back_up()
    result = chat.wukong("restore", chat.backups, "--channel", chat.name)
    assert result.exit_code == 1 and "2 recalled messages (seq 2, 3)" in result.output
    assert "1 of the backup's were present" in result.output


def test_an_erasure_after_retention_is_reported_and_undone_by_an_earlier_backup(chat: Chat) -> None:
    chat.keep_one()
    chat.do("erase", "ann", "--channel", chat.name, "--yes")
    chat.back_up()
    assert "recalled or erased: 2 of them" in chat.wukong("restore", chat.backups, "--channel", chat.name).output
    assert chat.do("restore", chat.first_backup, "--channel", chat.name)["restored"] == 3


def test_erased_messages_that_only_a_log_has_return_by_way_of_a_restore_to_a_time(chat: Chat, tmp_path: Path) -> None:
    chat.send(2)
    before_ms = time.time_ns() // 1_000_000
    chat.do("erase", "ann", "--channel", chat.name, "--yes")
    chat.back_up()
    chat.do("restore", chat.backups, "--data-dir", tmp_path / "data", "--until", before_ms)
    chat.do("backup", tmp_path / "before", "--data", tmp_path / "data")
    assert chat.do("restore", tmp_path / "before", "--channel", chat.name)["restored"] == 5


def test_a_restored_cluster_is_led_to_the_backup_with_the_messages(chat: Chat, tmp_path: Path) -> None:
    chat.keep_one()
    chat.back_up()
    other = ServerProcess(tmp_path / "other", {"wukong": {"slotCount": 2}})
    chat.do("restore", chat.backups, "--data-dir", other.data_dir)
    other.start()
    try:
        there = "--channel", chat.name, "--api", other.http_url
        result = chat.wukong("restore", chat.backups, *there, "--deleted-since", chat.since_ms)
        assert result.exit_code == 1 and "no backup of cluster" in result.output
        result = chat.wukong("restore", chat.backups, *there)
        assert result.exit_code == 1 and str(chat.first_backup) in result.output
        assert chat.do("restore", chat.first_backup, *there)["restored"] == 2
    finally:
        other.kill()


@pytest.mark.slow
def test_messages_that_a_restore_to_a_time_has_lost_are_reported_and_stay_out(
    chat: Chat, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    until_ms = time.time_ns() // 1_000_000
    chat.send(3)
    backup = chat.back_up()
    other = ServerProcess(tmp_path / "other", {"wukong": {"slotCount": 2}})
    chat.do("restore", chat.backups, "--data-dir", other.data_dir, "--until", until_ms)
    other.start()
    wukong = chat.wukong
    chat.wukong = lambda *arguments: wukong(*arguments, "--api", other.http_url)

    def restore() -> tuple[int, int, int]:
        caplog.clear()  # sending to a group without members gets a hint
        result = chat.wukong("restore", backup, "--channel", chat.name, "--json")
        value = json.loads(result.stdout)
        assert "hint from the server" not in caplog.text
        assert result.exit_code == 1 and "after seq 3 that this cluster has never had" in str(value["problems"])
        return value["restored"], value["present"], value["foreign"]

    try:
        assert restore() == (0, 3, 3)
        chat.send(4)
        assert restore() == (0, 3, 3)
        # No stored message shows any longer that the seqs 4 to 6 were used again.
        chat.keep_one()
        assert restore() == (3, 0, 3)
        chat.back_up()
        assert restore() == (0, 3, 3)
    finally:
        other.kill()


@pytest.mark.slow
def test_messages_that_a_rollback_has_discarded_stay_out(wukong: RunWukong, tmp_path: Path) -> None:
    server, snapshot = ServerProcess(tmp_path / "server", {}), tmp_path / "snapshot"
    server.start()
    try:
        chat = Chat(lambda *arguments: wukong(*arguments, "--api", server.http_url), tmp_path / "backups")
        server.stop()
        shutil.copytree(server.data_dir, snapshot)
        server.start()
        chat.send(3)
        discarded = chat.back_up()
        server.stop()
        shutil.rmtree(server.data_dir)
        snapshot.rename(server.data_dir)
        server.start()
        chat.send(4)
        chat.keep_one()
        result = chat.wukong("restore", chat.backups, "--deleted-since", chat.since_ms)
        assert result.exit_code == 1 and "Nothing was restored" in result.output
        for source, restored in ((chat.backups, 3), (discarded, 0)):
            result = chat.wukong("restore", source, "--channel", chat.name, "--json")
            value = json.loads(result.stdout)
            assert (result.exit_code, value["restored"], value["foreign"]) == (1, restored, 3)
            chat.back_up()
    finally:
        server.kill()


def test_a_channel_is_not_restored_from_another_installation(chat: Chat, tmp_path: Path) -> None:
    other = ServerProcess(tmp_path / "other", {"wukong": {"slotCount": 2}})
    other.start()
    try:
        chat.do("send", chat.name, "text", "--uid", "ann", "--http", "--api", other.http_url)
        result = chat.wukong("restore", chat.backups, "--channel", chat.name, "--api", other.http_url)
        assert result.exit_code == 1 and "is a backup of installation" in result.output
    finally:
        other.kill()


def test_unusable_files_are_named(chat: Chat, monkeypatch: pytest.MonkeyPatch) -> None:
    chat.keep_one()
    for file in chat.back_up().glob("*.log"):
        file.write_bytes(file.read_bytes()[::-1])
    result = chat.wukong("restore", chat.backups, "--deleted-since", chat.since_ms)
    assert result.exit_code == 1 and ".log: byte 0" in result.output
    monkeypatch.setenv("TMPDIR", str(chat.backups / "missing"))
    result = chat.wukong("restore", chat.backups, "--deleted-since", chat.since_ms)
    assert result.exit_code == 1 and "Set TMPDIR" in result.output


@pytest.mark.parametrize(
    "options",
    [
        ("--channel", "lunch", "--dry-run"),
        ("--deleted-since", ""),
        ("--deleted-since", "2026-03-01 14:00", "--channel", ""),
        ("--deleted-since", "2026-03-01 14:00", "--data-dir", "data"),
    ],
)
def test_doubtful_options_are_refused(on_node: RunWukong, tmp_path: Path, options: tuple[str, ...]) -> None:
    assert on_node("restore", tmp_path, *options).exit_code == 2
