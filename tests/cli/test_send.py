import json
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.server import ServerProcess
from wukong.cli.common.output import run
from wukong.client import AdminClient


def history(node: ServerProcess, uid: str, channel_id: str, channel_type: int) -> list[bytes]:
    async def work() -> list[bytes]:
        async with AdminClient(node.http_url) as admin:
            page = await admin.sync_messages(uid, channel_id, channel_type)
            return [message.payload for message in page.messages]

    return run(work())


def test_message_to_a_person_prints_its_seq(on_node: RunWukong, node: ServerProcess) -> None:
    bob = f"bob-{uuid4().hex[:8]}"
    first = on_node("send", bob, "hello", "--uid", "alice", "--type", "person")
    assert first.stdout.startswith(f"stored as message 1 of {bob}, id ")
    second = json_output(on_node("send", bob, "raw", "--uid", "alice", "-t", "person", "--raw", "--json"))
    assert second["message_seq"] == 2
    assert history(node, bob, "alice", 1) == [b'{"type":1,"content":"hello"}', b"raw"]


def test_text_from_standard_input(on_node: RunWukong, node: ServerProcess) -> None:
    bob = f"bob-{uuid4().hex[:8]}"
    assert on_node("send", bob, "-", "-u", "alice", "-t", "1", "--raw", text="piped\n").exit_code == 0
    assert history(node, bob, "alice", 1) == [b"piped"]


def test_empty_text_is_refused(on_node: RunWukong) -> None:
    for text in ("", "-"):
        result = on_node("send", "bob", text, "-u", "alice", "-t", "person", text="\n")
        assert result.exit_code == 2
        assert "the message text must not be empty" in result.stderr


def test_repeated_client_msg_no_is_stored_once(on_node: RunWukong, node: ServerProcess) -> None:
    bob = f"bob-{uuid4().hex[:8]}"
    call = ("send", bob, "once", "-u", "alice", "-t", "person", "--client-msg-no", "n1", "--json")
    assert json_output(on_node(*call)) == json_output(on_node(*call))
    assert len(history(node, bob, "alice", 1)) == 1


def test_message_over_the_http_api(on_node: RunWukong, node: ServerProcess) -> None:
    bob = f"bob-{uuid4().hex[:8]}"
    result = on_node("send", bob, "from the back end", "-u", "alice", "-t", "person", "--raw", "--http")
    assert result.stdout.startswith(f"stored as message 1 of {bob}, id ")
    assert history(node, bob, "alice", 1) == [b"from the back end"]


def test_unstored_message_has_no_seq(on_node: RunWukong) -> None:
    sent = json_output(on_node("send", "bob", "x", "-u", "alice", "-t", "person", "--no-persist", "--json"))
    assert sent["message_seq"] == 0
    assert int(sent["message_idstr"]) == sent["message_id"] > 0


def test_sender_who_is_not_a_member_gets_advice(on_node: RunWukong) -> None:
    result = on_node("send", f"g-{uuid4().hex[:8]}", "x", "-u", "eve", "--json")
    assert result.exit_code == 1
    assert "wukong channel add" in json.loads(result.stdout)["error"]


def test_refusal_by_a_denylist_names_the_list(on_node: RunWukong, node: ServerProcess) -> None:
    muted, denied, listed, bob = (f"{name}-{uuid4().hex[:8]}" for name in ("muted", "denied", "listed", "bob"))

    async def work() -> None:
        async with AdminClient(node.http_url) as admin:
            await admin.create_channel(muted, subscribers=["eve"], send_ban=True)
            await admin.create_channel(denied, subscribers=["eve"])
            await admin.add_blacklist(denied, 2, ["eve"])
            await admin.create_channel(listed, subscribers=["eve"])
            await admin.add_whitelist(listed, 2, ["ann"])
            await admin.add_blacklist(bob, 1, ["eve"])

    run(work())
    expected = {
        muted: "(25): the channel or the sender is muted",
        denied: "(4): the sender is on the channel's denylist",
        listed: "(13): the channel has an allowlist, and the sender is not on it",
        bob: "(4): the receiver has the sender on their denylist",
    }
    for channel_id, words in expected.items():
        kind = "person" if channel_id == bob else "group"
        result = on_node("send", channel_id, "x", "-u", "eve", "-t", kind)
        assert (result.exit_code, words in result.stderr) == (1, True), result.stderr


def test_invalid_address_is_a_usage_error(wukong: RunWukong) -> None:
    result = wukong("send", "bob", "x", "-u", "alice", "--tcp", "nonsense")
    assert result.exit_code == 2
    assert "host:port" in result.stderr


def test_sent_messages_are_in_the_history(on_node: RunWukong) -> None:
    name = f"club-{uuid4().hex[:12]}"
    on_node("channel", "create", name, "ann", "ben")
    assert on_node("history", name).stdout == f"no messages in {name}\n"
    for text in ("one", "two", "three"):
        assert on_node("send", name, text, "--uid", "ann").exit_code == 0
    lines = on_node("history", name, "--limit", "2").stdout.splitlines()
    assert [(line.split()[0], line.split("  ")[-1]) for line in lines] == [("2", "ann: two"), ("3", "ann: three")]
    assert [each["text"] for each in json_output(on_node("history", name, "--before", "3", "--json"))] == ["one", "two"]
    assert json_output(on_node("history", name, "--before", "1", "--json")) == []
    person = f"p-{uuid4().hex[:12]}"
    assert on_node("send", person, "hi", "--uid", "ann", "--type", "person").exit_code == 0
    assert "ann: hi" in on_node("history", person, "--uid", "ann", "--type", "person").stdout
    refused = on_node("history", person, "--type", "person")
    assert (refused.exit_code, "--uid UID" in refused.stderr) == (2, True)


def test_client_address_is_read_from_the_api(on_node: RunWukong, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("WUKONG_TCP")
    assert on_node("send", "bob", "hi", "--uid", "alice", "--type", "person").exit_code == 0
