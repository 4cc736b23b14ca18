import asyncio
from base64 import b64encode
from uuid import uuid4

import aiohttp
import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess


def test_ban_is_set_listed_and_lifted(on_node: RunWukong) -> None:
    troll = f"troll-{uuid4().hex[:8]}"
    banned = on_node("moderate", "ban", troll, "--for", "7d", "--why", "spam", "--by", "carol")
    assert banned.stdout.startswith(f"{troll}: banned until ")
    (line,) = [each for each in on_node("moderate", "list").stdout.splitlines() if each.startswith(troll)]
    assert line.endswith("  by carol  spam") and "  ban  until 2" in line
    refused = on_node("send", "bob", "hi", "--uid", troll, "--type", "person")
    assert refused.exit_code == 1
    assert on_node("moderate", "unban", troll).stdout == f"{troll}: may log in again\n"
    assert troll not in on_node("moderate", "list").stdout


def test_a_uid_with_control_characters_is_restricted(on_node: RunWukong) -> None:
    for command, *owner in (["ban"], ["mute"], ["block", "ann"]):
        assert "tr\ufffdll\\t" in on_node("moderate", command, *owner, "tr\ufffdll\t").stdout
        assert json_output(on_node("moderate", f"un{command}", *owner, "tr\ufffdll\t", "--json"))["lifted"]


def test_mute_in_one_channel(on_node: RunWukong) -> None:
    room = f"room-{uuid4().hex[:8]}"
    on_node("channel", "create", room, "troll", "bob")
    assert on_node("moderate", "mute", "troll", "--in", room).stdout == f"troll: muted in group {room}\n"
    assert on_node("moderate", "list", "--in", room).stdout.startswith(f"troll  mute in group {room}  until lifted")
    assert f"troll  mute in group {room}" in on_node("moderate", "list").stdout
    assert on_node("moderate", "unmute", "troll", "--in", room).stdout == f"troll: may write again in group {room}\n"
    assert on_node("moderate", "list", "--in", room).stdout == "none\n"


def test_a_block_is_set_listed_and_lifted(on_node: RunWukong) -> None:
    ann = f"ann-{uuid4().hex[:8]}"
    assert on_node("moderate", "block", ann, "troll").stdout == f"{ann} has blocked troll\n"
    assert on_node("moderate", "blocks", ann).stdout.startswith("troll  since 2")
    assert on_node("moderate", "unblock", ann, "troll").stdout == f"{ann} no longer blocks troll\n"
    assert on_node("moderate", "unblock", ann, "troll").stdout == f"{ann} had not blocked troll\n"
    assert on_node("moderate", "blocks", ann).stdout == "none\n"


def test_message_is_deleted(on_node: RunWukong) -> None:
    room = f"room-{uuid4().hex[:8]}"
    on_node("channel", "create", room, "bob")
    on_node("send", room, "rude words", "--uid", "bob")
    assert "rude words" in on_node("history", room).stdout
    assert on_node("moderate", "delete", room, "1").stdout == f"group {room} 1: deleted\n"
    assert "rude words" not in on_node("history", room).stdout
    assert json_output(on_node("moderate", "reports", "--json")) == []
    assert on_node("moderate", "dismiss", room, "1").stdout == f"group {room} 1: had no reports\n"


@pytest.mark.parametrize(
    ("payload", "shown"),
    [
        (b"plain \x1b \xff words", "plain \\x1b \ufffd words"),
        (
            rb'{"type":1,"reply":{"payload":{"name":"\u0072ude.pdf"}},"content":"first","content":"last"}',
            "first last [reply.payload.name: rude.pdf]",
        ),
        (b'{"content":"rude"' + b" " * 5_000 + b"}", "rude [excerpt]"),
    ],
    ids=["plain", "fields", "large"],
)
def test_reports_show_every_text_that_was_reported_after_a_recall(
    on_node: RunWukong, node: ServerProcess, payload: bytes, shown: str
) -> None:
    room = f"room-{uuid4().hex[:8]}"
    place = {"channel_id": room, "channel_type": 2}

    async def report_and_recall() -> None:
        async with aiohttp.ClientSession() as session:
            api = Api(node.http_url, session)
            sent = await api.post("/message/send", {**place, "from_uid": "bob", "payload": b64encode(payload).decode()})
            await api.post("/message/report", {**place, "message_seq": 1, "uid": "ann", "why": "rude"})
            await api.post(
                "/message/revoke", {**place, "login_uid": "bob", "message_id": sent["data"]["message_idstr"]}
            )

    on_node("channel", "create", room, "bob")
    asyncio.run(report_and_recall())
    listed, (found,) = on_node("moderate", "reports").stdout, json_output(on_node("moderate", "reports", "--json"))
    assert on_node("moderate", "dismiss", room, "1").stdout == f"group {room} 1: dismissed\n"
    assert listed == f'group {room} 1  bob: {shown} [now: {{"type":0}}] [changed after the report]  (ann: rude)\n'
    assert found["reported"]["is_excerpt"] == (len(payload) > 4_096)


def test_the_reports_of_one_channel_are_listed_and_closed_together(on_node: RunWukong, node: ServerProcess) -> None:
    rooms = [f"room-{uuid4().hex[:8]}" for _ in range(2)]

    async def report_two_messages(room: str) -> None:
        async with open_api(node.http_url) as api:
            for seq in (1, 2):
                await api.send("bob", room, b"spam")
                await api.post("/message/report", {"channel_id": room, "message_seq": seq, "uid": "ann"})

    for room in rooms:
        on_node("channel", "create", room, "bob")
        asyncio.run(report_two_messages(room))
    assert on_node("moderate", "dismiss-all", rooms[0]).exit_code != 0
    for room in rooms:
        assert len(json_output(on_node("moderate", "reports", "--in", room, "--json"))) == 2
        assert on_node("moderate", "dismiss-all", room, "--yes").stdout == f"group {room}: 2 dismissed\n"
    assert on_node("moderate", "reports").stdout == "no reports\n"


def test_time_without_a_unit_is_refused(on_node: RunWukong) -> None:
    result = on_node("moderate", "ban", "troll", "--for", "a while")
    assert result.exit_code == 2 and "such as 30m, 12h or 7d" in result.stderr
    assert "5 has no unit; use a duration" in on_node("moderate", "ban", "troll", "--for", "5").stderr


def test_commands_print_what_changed_and_what_remains(on_node: RunWukong) -> None:
    troll, room = f"troll-{uuid4().hex[:8]}", f"room-{uuid4().hex[:8]}"

    def output(verb: str, *arguments: str) -> str:
        return on_node("moderate", verb, troll, *arguments).stdout.removeprefix(f"{troll}: ").rstrip()

    on_node("channel", "create", room, troll)
    assert [output("unban"), output("ban")] == ["was not banned", "banned"]
    assert output("ban", "--for", "1h").endswith("; replaces the ban until lifted")
    output("mute", "--in", room)
    assert output("unban") == f"may log in again; still muted in group {room}"
    assert output("unmute") == f"was not muted; still muted in group {room}"
    output("mute")
    assert output("unmute", "--in", room) == f"mute lifted in group {room}; still muted everywhere"
    assert output("unmute") == "may write again"


def test_a_mute_that_misses_the_channel_is_not_reported_as_plain_success(on_node: RunWukong) -> None:
    room = f"room-{uuid4().hex[:8]}"
    on_node("channel", "create", room, "troll", "--type", "live")
    refused = on_node("moderate", "mute", "troll", "--in", room)
    assert refused.exit_code == 1 and "type 9" in " ".join(refused.stderr.split())
    assert "check its name" in on_node("moderate", "mute", "troll", "--in", room + "x").stdout
    assert on_node("moderate", "unmute", "troll", "--in", room + "x").exit_code == 0
