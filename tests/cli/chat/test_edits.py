"""Edits and recalls in `wukong chat`, and in the other commands that print messages, with a real server."""

import asyncio
import json
import re
import subprocess
import sys

from tests.cli.chat.script import Script
from tests.cli.conftest import RunWukong, json_output
from tests.support.server import ServerProcess
from tests.support.wire import unique
from wukong.cli.chat.session import ChatSession
from wukong.client import AdminClient, ChannelType, HttpSyncProvider, connect, text_payload


async def talk(node: ServerProcess, terminal: Script, uid: str, other: str) -> None:
    async with AdminClient(node.http_url) as admin:
        session, provider = ChatSession(terminal, uid, admin), HttpSyncProvider(admin, uid)
        session.select_channel(other, ChannelType.PERSON)
        address = f"127.0.0.1:{node.tcp_port}"
        async with connect(address, uid, sync=provider, changes=provider, on_state=session.on_state) as client:
            await session.run(client)


def without_times(lines: list[str]) -> list[str]:
    return [re.sub(r"^\d\d:\d\d:\d\d ", "", line) for line in lines if line != "connected"]


async def test_edits_and_recalls_are_shown_once_live_and_in_the_history(node: ServerProcess) -> None:
    ann, ben, hers, his = unique("ann"), unique("ben"), Script(), Script()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(talk(node, hers, ann, ben))
        tasks.create_task(talk(node, his, ben, ann))
        await his.until_shown("connected")
        hers.enter("noon?", "secret", "/recall")
        await his.until_shown("(recalled)")
        hers.enter("/edit #1 3  pm?\x1b[2J")
        await his.until_shown("(edited)")
        his.enter("/history", None)
        hers.enter(None)
    recalled, edited = "(recalled)", "3  pm?\\x1b[2J (edited)"
    texts = ["noon?", "secret", recalled, edited, edited, recalled]
    assert without_times([line for line, _ in his.shown]) == [f"{ann}: {text}" for text in texts]
    texts = ["noon?  [1]", "secret  [2]", f"{recalled}  [2]", f"{edited}  [1]"]
    assert without_times([line for line, _ in hers.shown]) == [f"{ann} > {ben}: {text}" for text in texts]


async def test_changes_that_cannot_be_made_are_explained(node: ServerProcess) -> None:
    ann, ben, terminal = unique("ann"), unique("ben"), Script()
    async with AdminClient(node.http_url) as admin:
        await admin.send_message(ann, ChannelType.PERSON, text_payload("his"), from_uid=ben)
    terminal.enter("/edit", "/edit #1", "/recall it", "/edit mine", "/recall 9", "/edit #1 mine", "/recall #1")
    terminal.enter("secret", "/recall", "/edit back", None)
    await talk(node, terminal, ann, ben)
    assert [line for line, style in terminal.shown if style == "fault"] == [
        "/edit: write /edit [#N] TEXT",
        "/edit: write /edit [#N] TEXT",
        "/recall: write /recall [#N]",
        "/edit: you have no recent message in this conversation to edit or recall",
        "/recall: this conversation has no message 9",
        "/edit: only its author may change a message",
        "/recall: only its author may change a message",
        "/edit: recalled, streamed and command messages cannot be changed",
    ]


def test_commands_mark_the_messages_that_a_chat_changed(node: ServerProcess, on_node: RunWukong) -> None:
    group = unique("group")
    on_node("channel", "create", group, "ann")
    typed = "hello\nsecret\n/recall\nspam\nnoon?\n/edit one?\n/edit two?\n"
    command = [sys.executable, "-m", "wukong", "chat", "--uid", "ann", "--group", group]
    shown = subprocess.run(command, input=typed, capture_output=True, text=True, check=True)
    assert shown.stdout.endswith(f"ann #{group}: two? (edited)  [4]\n")
    on_node("moderate", "delete", group, "3", "--yes")

    texts = [line.partition("ann: ")[2] for line in on_node("history", group).stdout.splitlines()]
    assert texts == ["hello", "(recalled)", "(erased)", "two? (edited)"]
    rows = json_output(on_node("history", group, "--json"))
    changes = [(row.get("version"), row.get("recalled"), row.get("revoker")) for row in rows]
    assert changes == [(None, None, None), (1, True, "ann"), (1, True, ""), (2, False, "")]
    assert "two? (edited)" in on_node("channel", "info", group).stdout

    explained = [re.sub(r"( [\d-]{10})? [\d:]{8}", " T", on_node("explain", group, seq).stdout) for seq in "1234"]
    assert [re.findall(r"^(?:Edited|Recalled|Its content).*", text, re.M) for text in explained] == [
        [],
        ["Recalled T by ann."],
        ["Its content was erased."],
        ["Edited 2 times, last T."],
    ]


async def test_commands_show_pins_reactions_mentions_and_unread_marks(node: ServerProcess, on_node: RunWukong) -> None:
    group, ben, terminal = unique("group"), unique("ben"), Script()

    async def output(*words: str) -> str:
        return (await asyncio.to_thread(on_node, *words)).stdout

    async with AdminClient(node.http_url) as admin:
        await admin.create_channel(group, subscribers=["ann", ben])
        content = {"content": "noon?", "mention": {"uids": [ben]}}
        noon = (await admin.send_message(group, ChannelType.GROUP, content, from_uid="ann")).message_id
        for uid, emoji in (("ann", "\x1b[2J"), (ben, "👍"), ("cat", "👍")):
            await admin.react(uid, group, ChannelType.GROUP, noon, emoji)
        await admin.pin_message(ben, group, ChannelType.GROUP, noon)
        assert (await output("history", group)).endswith("ann: noon? (pinned, 👍 2, \\x1b[2J 1)\n")
        [row] = json.loads(await output("history", group, "--json"))
        assert (row["is_pinned"], row["reactions"][1], "version" in row) == (True, {"uid": ben, "emoji": "👍"}, False)
        assert (await output("user", ben)).endswith("1 message, 1 unread, mentioned\n")

        await admin.clear_unread(ben, group, ChannelType.GROUP)
        await admin.mark_unread(ben, group, ChannelType.GROUP)
        [row] = json.loads(await output("user", ben, "--json"))["conversations"]
        assert (row["is_mentioned"], row["marked_unread"]) == (False, True)
        await ChatSession(terminal, ben, admin).show_unread()
    assert terminal.shown == [(f"0 unread, marked as unread: /group {group}, then /history 1", "note")]
