"""The command `wukong import`: options, report and exit status."""

import asyncio
import contextlib
import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from aiohttp import web

from tests.cli.conftest import RunWukong
from tests.cli.imports.conftest import make_state_of_0_15
from tests.compat.old_server import OldData, OldServer, Talk
from tests.support.fake_server import in_thread
from tests.support.server import ServerProcess
from tests.support.wire import unique
from wukong.cli.common import output
from wukong.cli.imports import servers, transfer, v2_import
from wukong.cli.imports.report import render_report
from wukong.client import AdminClient


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(servers, "PAUSES_S", (0.001,))


@contextlib.contextmanager
def serving(data: OldData, *, token: str = "", cluster: bool = True) -> Iterator[str]:
    with in_thread(OldServer(data, token=token, cluster=cluster)) as server:
        yield server.url


def a_group(messages: int = 3) -> tuple[OldData, str, str]:
    """Return data with one group, its id, and the uid of its member."""
    data, group, uid = OldData(), unique("g"), unique("u")
    for seq in range(1, messages + 1):
        data.append((2, group), uid, b"m%d" % seq, number=f"n{seq}", second=1_760_000_000, message_id=(1 << 50) + seq)
    data.members = {(2, group): [uid]}
    data.talks = {uid: {(2, group): Talk(1)}}
    return data, group, uid


@pytest.fixture
def users(tmp_path: Path) -> Path:
    path = tmp_path / "users"
    path.write_text("")
    return path


def test_report_compares_both_servers(on_node: RunWukong, node: ServerProcess, users: Path) -> None:
    data, group, _ = a_group()
    with serving(data) as url:
        result = on_node("import", "--from", url, "--users", str(users))
    assert result.exit_code == 0, result.output
    assert "1 channels, 3 messages, 1 users, 1 conversations compared: both sides are equal" in result.stdout
    row = next(line for line in result.stdout.splitlines() if group in line)
    assert row.count("3") >= 2 and "equal" in row
    assert "Warning: send_ban is not copied" in result.stdout


def test_every_run_that_continues_an_import_of_0_15_warns_of_its_public_lanes(
    on_node: RunWukong, users: Path, tmp_path: Path
) -> None:
    def has_warning() -> bool:
        return "private lanes" in on_node("import", "--from", url, "--users", users, "--resume", tmp_path).stdout

    with serving(a_group()[0]) as url:
        assert [has_warning(), has_warning()] == [False, False]
        make_state_of_0_15(tmp_path)
        assert [has_warning(), has_warning()] == [True, True]


def test_report_as_json(on_node: RunWukong, users: Path) -> None:
    data, group, _ = a_group()
    with serving(data, token="old-secret") as url:
        result = on_node("import", "--from", url, "--from-token", "old-secret", "--users", str(users), "--json")
    assert result.exit_code == 0, result.output
    report = json.loads(result.stdout)
    (channel,) = report["channels"]
    assert report["equal"] and report["differences"] == []
    assert channel["channel_id"] == group and channel["fault"] == ""
    assert channel["old"] == channel["new"] == {**channel["old"], "messages": 3, "members": 1}


def test_difference_exits_with_1_and_advice(on_node: RunWukong, users: Path, tmp_path: Path) -> None:
    data, group, _ = a_group()
    listed = tmp_path / "channels"
    listed.write_text(f"2 {group}\n")
    with serving(data, cluster=False) as url:
        result = on_node("import", "--from", url, "--channels", str(listed))
        assert result.exit_code == 1
        assert "members unknown" in result.stdout and "What to do:" in result.stdout
        listed.write_text(json.dumps({"channel_id": group, "channel_type": 2, "subscribers": data.members[2, group]}))
        result = on_node("import", "--from", url, "--channels", str(listed))
        assert result.exit_code == 1 and "0 differences, but data may be missing" in result.stdout
        assert f"does not list: 1\n- group {group}\n" in result.stdout


def test_import_is_resumed(on_node: RunWukong, users: Path, tmp_path: Path) -> None:
    data, group, uid = a_group()
    with serving(data) as url:
        arguments = ("import", "--from", url, "--users", str(users), "--resume", str(tmp_path / "state"))
        assert on_node(*arguments).exit_code == 0
        data.append((2, group), uid, b"late", number="late", second=1_760_000_000, message_id=1 << 51)
        result = on_node(*arguments)
        assert result.exit_code == 0, result.output
    assert "4 messages" in result.stdout


@pytest.mark.parametrize(
    ("arguments", "status", "words"),
    [
        ((), 2, "specify --users or --channels"),
        (("--users", "MISSING"), 2, "does not exist"),
        (("--channels", "BAD"), 2, "line 1"),
        (("--users", "USERS", "--yes"), 3, "Is the old server running? Check its address in --from"),
    ],
)
def test_errors_are_explained(
    wukong: RunWukong,
    users: Path,
    unused_address: str,
    tmp_path: Path,
    arguments: tuple[str, ...],
    status: int,
    words: str,
) -> None:
    bad = tmp_path / "bad"
    bad.write_text("lunch\n")
    places = {"MISSING": str(tmp_path / "missing"), "BAD": str(bad), "USERS": str(users)}
    given = [places.get(each, each) for each in arguments]
    result = wukong("import", "--from", unused_address, "--to", unused_address, *given)
    assert result.exit_code == status, result.output
    assert words in " ".join(result.output.replace("│", " ").split())


@pytest.mark.parametrize("token", [[], ["--from-token", "wrong"]])
def test_missing_token_of_the_old_server(on_node: RunWukong, users: Path, token: list[str]) -> None:
    with serving(a_group()[0], token="old-secret") as url:
        result = on_node("import", "--from", url, "--users", str(users), *token)
    assert (result.exit_code, "with --from-token" in result.stderr) == (1, True), result.output
    assert " --token" not in result.stderr


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ("edit", "message 2 was edited"),
        ("recall", "message 2 was recalled"),
        ("erase", "message 2 was erased"),
        ("--count", "message 1 was deleted by retention"),
        ("--days", "message 1 was deleted by retention"),
        ("send", "which has messages of its own"),
        ("read", "read or deleted these conversations on the new server"),
    ],
)
def test_change_on_the_new_server_is_not_blamed_on_the_old_one(
    on_node: RunWukong, node: ServerProcess, users: Path, tmp_path: Path, change: str, words: str
) -> None:
    data, group, uid = a_group()
    data.append((2, group), "other", b"unread", number="n4", second=1_760_000_000, message_id=1 << 51)
    admin, message = AdminClient(node.http_url), (uid, group, 2, (1 << 50) + 2)
    changes: dict[str, Callable[[], object]] = {
        "edit": lambda: asyncio.run(admin.edit_message(*message, b"new")),
        "recall": lambda: asyncio.run(admin.recall_message(*message)),
        "erase": lambda: on_node("moderate", "delete", group, "2"),
        "send": lambda: on_node("send", group, "hi", "--uid", "other", "--http"),
        "read": lambda: asyncio.run(admin.clear_unread(uid, group, 2)),
    }
    with serving(data) as url:
        arguments = ("import", "--from", url, "--users", str(users), "--resume", str(tmp_path / "state"))
        assert on_node(*arguments).exit_code == 0
        if change in changes:
            changes[change]()
        else:
            on_node("retention", "set", group, change, "1")
            on_node("retention", "run", group)
        result = on_node(*arguments, *["--yes"] * (change == "send"))
    assert words in result.stdout
    assert "The old server changed" not in result.stdout


@pytest.mark.parametrize(("count", "options"), [(3, []), (0, []), (3, ["--command"])])
def test_an_import_that_is_repeated_after_the_switch_asks_first(
    on_node: RunWukong, users: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, options: list[str]
) -> None:
    data, group, uid = a_group(count)
    with serving(data) as url:
        arguments = ("import", "--from", url, "--users", users, "--resume", tmp_path / "state")
        on_node(*arguments)
        on_node("channel", "remove", group, uid)
        on_node("send", group, "secret", "--uid", "other", "--http", *options)
        result = on_node(*arguments)
        assert result.exit_code == 2 and f"group {group}" in result.stderr and "Confirm with --yes" in result.stderr
        assert "again to resume" not in result.stderr
        monkeypatch.setattr(output, "is_interactive", lambda: True)
        assert "you did not confirm" in on_node(*arguments, text="n\n").stderr
        assert uid not in on_node("channel", "members", group).stdout
        on_node(*arguments, text="y\n")
        assert uid in on_node("channel", "members", group).stdout


def test_an_import_with_a_new_resume_directory_does_not_undo_an_erasure(
    starts_server: None, wukong: RunWukong, users: Path, tmp_path: Path
) -> None:
    data, group, uid = a_group()
    server = ServerProcess(tmp_path / "server")
    server.start()
    try:
        with serving(data) as url:
            arguments, api = ("import", "--from", url, "--to", server.http_url, "--users", users), server.http_url
            for name in ("first", "second"):
                assert wukong(*arguments, "--resume", tmp_path / name).exit_code == 0
            assert wukong("erase", uid, "--forget", "--yes", "--api", api).exit_code == 0
            for options in ([], ["--resume", tmp_path / "third"]):
                result = wukong(*arguments, *options)
                assert result.exit_code == 2 and "users were erased" in result.stderr and "--yes" in result.stderr
            assert uid not in wukong("channel", "members", group, "--api", api).stdout
    finally:
        server.stop()


def test_restored_messages_are_equal_again(
    on_node: RunWukong, node: ServerProcess, users: Path, tmp_path: Path
) -> None:
    data, group, _ = a_group()
    with serving(data) as url:
        arguments = ("import", "--from", url, "--users", str(users))
        on_node(*arguments)
        assert on_node("backup", tmp_path / "backups").exit_code == 0
        on_node("moderate", "delete", group, "3")
        on_node("retention", "set", group, "--count", "2")
        on_node("retention", "run", group)
        on_node("retention", "clear", group)
        assert "message 1 was deleted by retention, message 3 was erased" in on_node(*arguments).stdout
        assert "2 messages restored" in on_node("restore", tmp_path / "backups", "--channel", group).stdout
        assert "both sides are equal" in on_node(*arguments).stdout


class V3Server(OldServer):
    """A server that has /healthz instead of /health."""

    @web.middleware
    async def _middleware(self, request: web.Request, handler: object) -> web.StreamResponse:
        return web.json_response({"status": "ok"}) if request.path == "/healthz" else web.Response(status=404)


def test_a_source_with_v3_is_named_without_advice_to_try_again(on_node: RunWukong, users: Path, tmp_path: Path) -> None:
    users.write_text("alice")
    with in_thread(V3Server(OldData())) as server:
        result = on_node("import", "--from", server.url, "--users", users, "--yes", "--resume", tmp_path / "state")
    assert result.exit_code != 0
    assert "WuKongIM v3" in result.stderr and "again to resume" not in result.stderr


def test_too_many_conversations_are_not_blamed_on_changes(
    on_node: RunWukong, users: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(v2_import, "MAX_CONVERSATIONS", 1)
    data, _, uid = a_group()
    users.write_text(uid)
    with serving(data, cluster=False) as url:
        result = on_node("import", "--from", url, "--users", str(users))
    assert "older conversations" in result.stdout and "old server changed" not in result.stdout


def test_unlisted_tokens_are_not_blamed_on_changes() -> None:
    difference = transfer.Difference(transfer.TOKENS_NOT_LISTED, None, "")
    advice = str(render_report(transfer.Report([], 0, 0, 0, [difference])).renderables[-1])
    assert "cannot copy the tokens" in advice and "old server changed" not in advice
