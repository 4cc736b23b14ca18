import asyncio
from contextlib import suppress
from unittest.mock import AsyncMock
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.binary_client import connect
from tests.support.fake_server import FakeServer, in_thread
from tests.support.server import ServerProcess
from wukong.cli import retention
from wukong.client import ApiUnavailable, ChannelType, ClientError, text_payload

NO_LOSS = {"deletes": {"messages": 0, "channels": 0}}


@pytest.fixture
def name(on_node: RunWukong) -> str:
    """Create a group with three messages from ann and one from ben."""
    name = f"club-{uuid4().hex[:12]}"
    on_node("channel", "create", name, "ann", "ben")
    for uid in ("ann", "ann", "ann", "ben"):
        assert on_node("send", name, "hello", "--uid", uid).exit_code == 0
    return name


def test_policy_is_set_shown_applied_and_cleared(on_node: RunWukong, name: str) -> None:
    none = f"group {name}: no policy, all messages are kept\nmessages: 1 to 4\n"
    assert on_node("retention", "show", name).stdout == none
    result = on_node("retention", "set", name, "--days", "30", "--count", "2")
    message = f"channel {name}: keeps 30 days, 2 messages; 2 messages in 1 channel are deleted\n"
    assert (result.exit_code, result.stdout) == (0, message)
    assert on_node("retention", "run", name).stdout == "2 messages deleted\n"
    kept = f"group {name}: keeps 30 days, 2 messages, by its own policy\nmessages: 3 to 4\n"
    assert on_node("retention", "show", name).stdout == kept
    assert f"group {name}: 30 days, 2 messages\n" in on_node("retention", "show").stdout
    assert on_node("retention", "clear", name).stdout == f"channel {name}: no policy of its own\n"
    assert name not in on_node("retention", "show").stdout


def test_policy_of_a_channel_type(on_node: RunWukong, name: str) -> None:
    options = ("--type", "group")
    result = on_node("retention", "default", "set", *options, "--bytes", "1")
    assert result.stdout.startswith("every group: keeps 1 bytes; ")
    try:
        assert on_node("retention", "set", name, "--forever").stdout == f"channel {name}: keeps all messages\n"
        assert on_node("retention", "run", name).stdout == "0 messages deleted\n"
        assert "every group: 1 bytes\n" in on_node("retention", "show").stdout
        on_node("retention", "clear", name)
        assert json_output(on_node("retention", "run", name, "--json")) == {"retired": 4}
        assert "by the policy of its type\nmessages: none left\n" in on_node("retention", "show", name).stdout
    finally:
        assert on_node("retention", "default", "clear", *options).stdout == "every group: no policy\n"


def test_json_output(on_node: RunWukong, name: str) -> None:
    set_to = json_output(on_node("retention", "set", name, "--count", "5", "--json"))
    assert set_to == {"channel_id": name, "channel_type": 2, "days": 0, "count": 5, "bytes": 0, **NO_LOSS}
    shown = json_output(on_node("retention", "show", name, "--json"))
    assert (shown["policy"], shown["own"]) == ({"days": 0, "count": 5, "bytes": 0}, True)
    assert json_output(on_node("retention", "clear", name, "--json")) == {
        "channel_id": name,
        "channel_type": 2,
        **NO_LOSS,
    }


@pytest.mark.parametrize("limits", [[], ["--forever", "--days", "1"], ["--days", "0"], ["--count", "-1"]])
def test_policy_needs_a_limit(on_node: RunWukong, limits: list[str]) -> None:
    for command in (["set", "lunch"], ["default", "set"]):
        assert on_node("retention", *command, *limits).exit_code == 2
    assert "no policies" in on_node("retention", "show").stdout


def test_messages_of_a_user_are_erased(on_node: RunWukong, name: str) -> None:
    result = on_node("erase", "ann", "--channel", name, "--yes")
    assert (result.exit_code, result.stdout) == (0, f"3 messages of ann erased in channel {name}\n")
    assert "ann: (erased)" in on_node("history", name).stdout
    erased = json_output(on_node("erase", "ben", "--channel", name, "--yes", "--json"))
    assert erased == {"uid": "ben", "channel_id": name, "erased": 1}
    assert "0 messages of nobody erased in all channels" in on_node("erase", "nobody", "-y").stdout


def test_erase_needs_confirmation(on_node: RunWukong, name: str) -> None:
    result = on_node("erase", "ann", "--channel", name)
    assert result.exit_code == 2
    assert "Confirm with --yes" in result.stderr
    assert "3 messages" in on_node("erase", "ann", "--channel", name, "--yes").stdout


def test_forget_without_confirmation_lists_its_effects_line_by_line(on_node: RunWukong) -> None:
    lines = on_node("erase", "ann", "--forget").stderr.splitlines()
    assert [line.split(": ")[1] for line in lines[:3]] == ["erases", "deletes", "keeps"]
    assert lines[3:] == ["wukong: Forget ann permanently? Confirm with --yes"]


def test_forget_erases_the_messages_and_then_the_memberships(on_node: RunWukong, name: str) -> None:
    uid = f"guest-{name}"
    on_node("channel", "add", name, uid)
    on_node("send", name, "hello", "--uid", uid)
    assert on_node("erase", uid, "--forget", "--channel", name, "--yes").exit_code == 2
    result = on_node("erase", uid, "--forget", "--yes")
    assert result.exit_code == 0
    assert result.stdout.startswith(f"1 message of {uid} erased in all channels\ndeleted: sessions, ")
    assert f"{uid}: (erased)" in on_node("history", name).stdout
    assert on_node("channel", "members", name).stdout.split() == ["ann", "ben"]


async def test_forget_leaves_no_message_of_a_user_who_is_still_sending(on_node: RunWukong, node: ServerProcess) -> None:
    uid, name = f"guest-{uuid4().hex[:12]}", f"club-{uuid4().hex[:12]}"
    await asyncio.to_thread(on_node, "channel", "create", name, uid)
    async with connect(node.ws_url, uid) as client:
        await client.send(name, ChannelType.GROUP, text_payload("still here"))
        erasure = asyncio.create_task(asyncio.to_thread(on_node, "erase", uid, "--forget", "--yes"))
        with suppress(ClientError):
            while not erasure.done():
                await client.send(name, ChannelType.GROUP, text_payload("still here"))
        assert (await erasure).exit_code == 0
    history = (await asyncio.to_thread(on_node, "history", name)).stdout
    assert f"{uid}: (erased)" in history and "still here" not in history


def test_the_check_before_forgetting_deletes_nothing(
    on_node: RunWukong, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retention, "_erase_account", AsyncMock(side_effect=ApiUnavailable("", "/erase", "no answer")))
    assert "the user is not forgotten" in on_node("erase", "ann", "--forget", "--yes").stderr
    assert on_node("channel", "members", name).stdout.split() == ["ann", "ben"]
    assert "nothing was changed" in on_node("erase", "____system", "--forget", "--yes").stderr


FORGOTTEN = (200, {"cursor": "", "kept": [], "pending_nodes": [3]})
UNAVAILABLE = (503, {"status": 503, "msg": "no leader"})
IS_BOT = (400, {"status": 400, "msg": "the user is a bot"})


@pytest.mark.parametrize(
    ("answers", "status", "said"),
    [
        ([UNAVAILABLE], 3, "nothing was changed"),
        (
            [FORGOTTEN, UNAVAILABLE],
            3,
            "2 messages of ann erased in all channels, but some of the user's other data is not deleted",
        ),
        ([FORGOTTEN, FORGOTTEN], 0, "pending: node 3 did not respond"),
    ],
)
def test_forget_says_how_far_it_got(
    wukong: RunWukong, answers: list[tuple[int, object]], status: int, said: str
) -> None:
    remaining = iter(answers)
    routes = {"/user/forget": lambda request: next(remaining), "/user/erase": IS_BOT}
    with in_thread(FakeServer({**routes, "/erase": (200, {"erased": 2, "cursor": ""})})) as api:
        result = wukong("erase", "ann", "--forget", "--yes", "--api", api.url)
    assert (result.exit_code, said in result.output) == (status, True)
    erasures = [request.body for request in api.requests if request.path == "/erase"]
    assert [each["reactions"] for each in erasures] == [True] * (len(answers) - 1)


def test_refusal_has_the_servers_message(on_node: RunWukong) -> None:
    result = on_node("retention", "set", "ann", "--type", "person", "--days", "1")
    assert result.exit_code == 1
    assert "must contain both uids" in result.stderr


@pytest.mark.parametrize("command", ["retention set NAME --days 3", "retention run NAME", "erase ann --yes -c NAME"])
def test_missing_channel_causes_a_warning(on_node: RunWukong, name: str, command: str) -> None:
    assert on_node(*command.replace("NAME", name).split()).stderr == ""
    result = on_node(*command.replace("NAME", f"{name}x").split())
    assert (result.exit_code, result.stderr) == (0, f"wukong: there is no group {name}x\n")
