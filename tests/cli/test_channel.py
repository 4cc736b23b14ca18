import asyncio
from pathlib import Path
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.ports import free_ports
from tests.support.server import ServerProcess
from wukong.cli.common.api_clients import FailoverClient
from wukong.client import AdminClient
from wukong.client.admin import HttpResponse


@pytest.fixture
def name() -> str:
    return f"club-{uuid4().hex[:12]}"


def test_channel_is_created_changed_and_closed(on_node: RunWukong, name: str) -> None:
    result = on_node("channel", "create", name, "ann", "ben")
    assert (result.exit_code, result.stdout) == (0, f"channel {name}: created, 2 members added\n")
    assert on_node("channel", "add", name, "cid").stdout == f"channel {name}: 1 member added\n"
    removed = on_node("channel", "remove", name, "ann", "bne").stdout
    assert removed == f"channel {name}: 1 member removed; were not members: bne\n"
    assert on_node("channel", "members", name).stdout == "ben\ncid\n"
    on_node("channel", "create", name, "ben", "--reset")
    assert on_node("channel", "members", name).stdout == "ben\n"
    assert on_node("send", name, "hello", "--uid", "ben").exit_code == 0
    info = on_node("channel", "info", name).stdout
    assert f"group {name}: 1 member, 1 message\n" in info
    assert "from ben: hello" in info
    assert on_node("channel", "delete", name).stdout == f"channel {name}: closed\n"
    refused = on_node("send", name, "hello", "--uid", "ben")
    assert refused.exit_code == 1
    assert "disbanded" in refused.stderr


def test_uids_joined_by_a_comma_stay_one_user_with_a_warning(on_node: RunWukong, name: str) -> None:
    for command, *rest in (("create", "a,b"), ("add", "c,d"), ("remove", "e,f"), ("moderators", "--add", "a,b")):
        result = on_node("channel", command, name, *rest)
        assert result.exit_code == 0 and f'"{rest[-1]}" is treated as one user id' in result.stderr
    assert on_node("channel", "remove", name, "a,b").stderr == on_node("channel", "add", name, "e").stderr == ""
    assert on_node("channel", "members", name).stdout == "c,d\ne\n"


@pytest.mark.parametrize(
    "command",
    [
        "channel add NAME ID ben",
        "channel members ID",
        "channel moderators NAME --remove ID",
        "moderate unblock NAME ID",
        "moderate list --in ID",
        "retention show ID",
        "user ID",
    ],
)
def test_an_id_with_a_byte_order_mark_gets_a_warning(on_node: RunWukong, name: str, command: str) -> None:
    result = on_node(*command.replace("NAME", name).replace("ID", f"\ufeff{name}").split())
    assert f'"\\ufeff{name}" contains an invisible character' in result.stderr


def test_ids_in_other_scripts_get_no_warning(on_node: RunWukong, name: str) -> None:
    assert on_node("channel", "add", name, "小明", "ann lee", "👩\u200d💻").stderr == ""


def test_commands_show_the_hints_of_the_server(on_node: RunWukong, name: str, caplog: pytest.LogCaptureFixture) -> None:
    assert on_node("send", name, "hello", "--uid", "ann", "--http").exit_code == 0
    assert "has no members except the sender" in caplog.text
    assert on_node("channel", "add", name, "ann ").exit_code == 0
    assert "ends with a space" in caplog.text


def test_json_output(on_node: RunWukong, name: str) -> None:
    created = json_output(on_node("channel", "create", name, "ann", "--type", "community", "--json"))
    assert created == {"channel_id": name, "channel_type": 4, "members": ["ann"], "added": ["ann"], "existed": False}
    options = ("--type", "4", "--json")
    assert json_output(on_node("channel", "add", name, "ben", *options))["added"] == ["ben"]
    assert json_output(on_node("channel", "remove", name, "ann", *options))["removed"] == ["ann"]
    assert json_output(on_node("channel", "members", name, *options)) == ["ben"]
    info = json_output(on_node("channel", "info", name, *options))
    assert (info["members"], info["last_message_seq"], info["last_message"]) == (1, 0, None)
    assert json_output(on_node("channel", "delete", name, *options))["deleted"] is True


def test_channel_list_has_pages(on_node: RunWukong, name: str) -> None:
    for number in (1, 2):
        on_node("channel", "create", f"{name}-{number}", "ann", "--type", "community")
    page = json_output(on_node("channel", "list", "--type", "community", "--limit", "1", "--json"))
    assert [row["channel_id"] for row in page["channels"]] == [f"{name}-2"]
    rest = on_node("channel", "list", "--type", "community", "--limit", "1", "--before", page["before"]).stdout
    assert rest.startswith(f"community {name}-1: 1 member, 0 messages\n")


def test_a_partial_channel_list_says_so(wukong: RunWukong, monkeypatch: pytest.MonkeyPatch) -> None:
    async def answer(*request: object, **options: object) -> HttpResponse:
        return HttpResponse(200, "", b'{"data": [], "more": 0, "is_partial": true}')

    monkeypatch.setattr(FailoverClient, "exchange", answer)
    result = wukong("channel", "list", "--json", "--api", f"http://127.0.0.1:{free_ports(1)[0]}")
    assert "only those with recent messages" in result.stderr
    assert json_output(result)["is_partial"] is True


def test_a_policy_whose_deletions_were_not_all_counted_does_not_claim_to_delete_nothing(
    wukong: RunWukong, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answer(*request: object, **options: object) -> HttpResponse:
        return HttpResponse(200, "", b'{"status": 200, "kept": [], "complete": false}')

    monkeypatch.setattr(FailoverClient, "exchange", answer)
    address = f"http://127.0.0.1:{free_ports(1)[0]}"
    result = wukong("retention", "default", "set", "--type", "group", "--days", "7", "--api", address)
    assert "an unknown number of messages are deleted" in result.stdout


def test_chat_of_two_has_two_members(on_node: RunWukong, name: str) -> None:
    on_node("send", f"{name}-ben", "hello", "-u", f"{name}-ann", "-t", "person")
    rows = json_output(on_node("channel", "list", "--type", "person", "--limit", "100", "--json"))["channels"]
    (row,) = [row for row in rows if name in row["channel_id"]]
    assert row["members"] == 2
    assert ": 2 members, " in on_node("channel", "info", row["channel_id"], "--type", "person").stdout


def test_missing_channel_is_a_warning_not_an_error(on_node: RunWukong, name: str) -> None:
    for verb in ("channel info", "channel members", "channel delete", "history"):
        result = on_node(*verb.split(), name)
        assert (result.exit_code, result.stderr) == (0, f"wukong: there is no group {name}\n")
    assert "there is no group" in on_node("channel", "remove", name, "ann").stderr
    on_node("channel", "create", name)
    assert on_node("channel", "members", name).stdout == f"channel {name} has no members\n"
    empty = on_node("channel", "info", name)
    assert (empty.stdout, empty.stderr) == (f"group {name}: 0 members, 0 messages\n", "")


@pytest.mark.parametrize(
    ("language", "words"),
    [("en_US.UTF-8", "may not contain @, #, & or control characters"), ("zh_CN.UTF-8", "频道ID不能包含特殊字符")],
)
def test_refusal_is_shown_in_the_callers_language(
    on_node: RunWukong, monkeypatch: pytest.MonkeyPatch, language: str, words: str
) -> None:
    monkeypatch.setenv("LC_ALL", language)
    result = on_node("channel", "create", "a@b", "--json")
    assert result.exit_code == 1
    assert words in result.stderr
    assert words in result.stdout


def test_commands_print_what_changed(on_node: RunWukong, name: str) -> None:
    def output(verb: str, *arguments: str) -> str:
        return on_node("channel", verb, name, *arguments).stdout.removeprefix(f"channel {name}: ").rstrip()

    assert output("delete") == "nothing to close"
    assert output("add", "ann", "ann") == "created, 1 member added"
    assert output("add", "ann", "ben") == "1 member added; were members already: ann"
    on_node("send", name, "minutes", "--uid", "ann")
    assert [output("delete"), output("delete")] == ["closed", "was closed already"]
    assert "the channel is closed" in output("add", "ann")
    assert output("create").startswith("existed already, still closed")
    reopened = "existed already, reopened; 1 member added; keeps its 2 members; 1 message so far"
    assert output("create", "cid", "--reopen") == reopened
    assert output("create", "cid", "dan", "--reset") == "existed already; 1 member added; 2 removed; 1 message so far"


def test_results_are_right_in_a_channel_of_several_pages(on_node: RunWukong, name: str) -> None:
    on_node("channel", "create", name, *(f"u{number}" for number in range(2_500)))
    uids = ("u999", "u0", "u2499", "u25000", "zed")
    assert json_output(on_node("channel", "remove", name, *uids, "--json"))["removed"] == ["u999", "u0", "u2499"]
    assert json_output(on_node("channel", "add", name, "u998", "u999", "--json"))["added"] == ["u999"]


def test_only_a_send_over_http_locks_a_message_and_the_history_shows_it(on_node: RunWukong, name: str) -> None:
    on_node("channel", "create", name, "ann", "ben")
    refused = on_node("send", name, "sold", "--uid", "ann", "--locked")
    assert (refused.exit_code, "--http" in refused.stderr) == (2, True)
    assert on_node("send", name, "sold", "--uid", "ann", "--locked", "--http").exit_code == 0
    assert "sold (locked)" in on_node("history", name).stdout


def test_info_and_history_find_a_one_to_one_chat_in_either_order(on_node: RunWukong, name: str) -> None:
    on_node("send", name, "hello", "-u", "ann", "-t", "person")
    for pair in (f"ann@{name}", f"{name}@ann"):
        info = json_output(on_node("channel", "info", pair, "-t", "person", "--json"))
        assert (info["last_message_seq"], info["last_message"]["text"]) == (1, "hello")
        assert "ann: hello" in on_node("history", pair, "-t", "person").stdout


def test_history_ignores_the_rule_that_hides_earlier_messages(on_node: RunWukong, name: str) -> None:
    on_node("channel", "create", name, "ann")
    on_node("channel", "rules", name, "--history", "joined")
    on_node("send", name, "hello", "-u", "ann")
    assert "ann: hello" in on_node("history", name).stdout


def test_commands_fail_if_the_type_of_a_chat_is_omitted(on_node: RunWukong, name: str) -> None:
    commands = [
        "retention set {} --forever", "retention clear {}", "retention show {}", "retention run {}",
        "erase ann --yes -c {}", "search hello --channel {}", "history {}", "moderate reports --in {}",
        "moderate list --in {}", "moderate mute ann --in {}", "moderate dismiss {} 1", "moderate dismiss-all {}",
        "channel info {}", "channel members {}", "channel remove {} ann", "channel delete {}", "channel rules {}",
    ]  # fmt: skip
    for channel, kind in ((f"ann@{name}", "person"), (name, "visitors")):
        on_node("send", name, "hello", "-u", "ann", "-t", kind, "--http")
        for command in commands:
            result = on_node(*command.format(channel).split())
            assert result.exit_code and "type" in result.stderr, command
        assert f"--type {kind}" in on_node("history", channel).stderr
    assert "of type 10" in on_node("channel", "delete", name, "--type", "group").stderr


@pytest.mark.slow
def test_delete_closes_channels_of_all_types_with_api_version_3(wukong: RunWukong, tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"apiVersion": 3}})
    server.start()
    try:
        options = "-t", "6", "--api", server.http_url
        wukong("channel", "create", "news", "ann", *options)
        assert wukong("channel", "delete", "news", *options).stdout == "channel news: closed\n"
        refused = wukong("send", "news", "hello", "-u", "ann", "--tcp", f"127.0.0.1:{server.tcp_port}", *options)
        assert "disbanded" in refused.stderr
    finally:
        server.kill()


@pytest.mark.parametrize("kind", ["3", "6", "10"])
def test_delete_says_how_to_stop_the_users_of_a_channel_that_stays_open(
    on_node: RunWukong, name: str, kind: str
) -> None:
    on_node("channel", "create", name, name, "-t", kind)
    output = on_node("channel", "delete", name, "-t", kind).stdout
    assert "closed" not in output and "wukong moderate mute" in output
    assert on_node("send", name, "hello", "-u", name, "-t", kind).exit_code == 0
    on_node("moderate", "mute", name, "--in", name, "-t", kind)
    assert on_node("send", name, "hello", "-u", name, "-t", kind).exit_code == 1


def test_create_lifts_a_send_ban_only_on_request(on_node: RunWukong, node: ServerProcess, name: str) -> None:
    async def ban() -> None:
        async with AdminClient(node.http_url) as admin:
            await admin.create_channel(name, send_ban=True)

    asyncio.run(ban())
    outputs = [on_node("channel", "create", name, *options).stdout for options in ([], ["--reopen"], ["--reopen"])]
    assert ["send ban lifted" in each for each in outputs] == [False, True, False]
