"""Names and texts of users are escaped in output: they cannot control the terminal or forge lines."""

import json
import urllib.request
from collections.abc import Iterator

import pytest

from tests.cli.conftest import RunWukong
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess
from wukong.channel.schema.ids import ChannelId
from wukong.cli.common.output import print_rich
from wukong.cli.imports.report import render_report
from wukong.cli.imports.transfer import ChannelReport, ChannelSummary, Difference, Report
from wukong.client import text_payload
from wukong.util.printable import printable_lines

FORGED = "2026-01-01 WARNING forged"
EVE = f"eve\x1b[2J\x1b]0;owned\x07\x9b31m\u202e\n{FORGED}"


def post(node: ServerProcess, path: str, body: dict[str, object]) -> None:
    request = urllib.request.Request(f"{node.http_url}{path}", json.dumps(body).encode(), method="POST")
    with urllib.request.urlopen(request, timeout=10) as answer:
        assert answer.status == 200


GROUPS = [f"club-{number}\x1b[2J\n{FORGED}" for number in range(20)]


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A server with data of version 0.3, which still accepted new ids with control characters."""
    directory = tmp_path_factory.mktemp("names")
    server = ServerProcess(directory / "server")
    server.program = released_program("0.3")
    server.start()
    for name in GROUPS:
        kind = {"channel_id": name, "channel_type": 2}
        post(server, "/channel", {**kind, "subscribers": [EVE, "张三"]})
        payload = text_payload(f"hi {EVE} 👋")
        post(server, "/message/send", {**kind, "from_uid": EVE, "payload": list(payload)})
    assert server.stop() == 0
    server.program = ROOT
    server.start()
    yield server
    assert server.stop() == 0
    assert server.complaints() == []


@pytest.fixture(scope="module")
def unused_groups() -> list[str]:
    return list(GROUPS)


@pytest.fixture
def group(on_node: RunWukong, unused_groups: list[str]) -> str:
    name = unused_groups.pop()
    assert on_node("retention", "set", name, "--days", "3").exit_code == 0
    return name


@pytest.mark.parametrize(
    "command",
    [
        ("channel", "members"),
        ("channel", "info"),
        ("channel", "add", EVE),
        ("explain", "1"),
        ("explain", "1", EVE),
        ("explain", "99"),
        ("retention", "show"),
        ("retention", "clear"),
        ("explain", "1", "--type", "person"),
        ("erase", "--yes"),
        ("erase",),
        ("send", "hello", "--uid", EVE),
        ("send", "hello", "--uid", "stranger"),
    ],
    ids=" ".join,
)
def test_control_characters_in_names_are_escaped(on_node: RunWukong, group: str, command: tuple[str, ...]) -> None:
    words = 2 if command[0] in ("channel", "retention") else 1
    result = on_node(*command[:words], group, *command[words:])
    for shown in (result.stdout, result.stderr):
        assert printable_lines(shown) == shown
        assert [line for line in shown.splitlines() if line.startswith(FORGED)] == []


def test_ordinary_names_are_unchanged(on_node: RunWukong, group: str) -> None:
    members = on_node("channel", "members", group).stdout.splitlines()
    assert members == [f"eve\\x1b[2J\\x1b]0;owned\\x07\\x9b31m\\u202e\\n{FORGED}", "张三"]


def test_json_has_the_exact_names(on_node: RunWukong, group: str) -> None:
    shown = on_node("channel", "members", group, "--json").stdout
    assert printable_lines(shown) == shown
    assert json.loads(shown) == [EVE, "张三"]


def test_import_report_escapes_names(capsys: pytest.CaptureFixture[str]) -> None:
    channel = ChannelId(2, f"[red]{EVE}")
    print_rich(
        render_report(
            Report(
                [ChannelReport(channel, ChannelSummary(1, "a", 1), ChannelSummary(1, "b", 1), f"message of {EVE}")],
                1,
                0,
                0,
                [Difference("not there", channel, f"\n{FORGED}")],
            )
        )
    )
    shown = capsys.readouterr().out
    assert printable_lines(shown) == shown
    assert "[red]eve\\x1b[2J" in shown
    assert [line for line in shown.splitlines() if line.startswith(FORGED)] == []
