"""The history of former members and strangers with `wukong.apiVersion: 2`."""

import json
from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, history, send, seqs
from tests.api.edit_calls import edit, send_text, text
from wukong.client import AdminClient, ApiRefused
from wukong.constants import SYSTEM_UID

CHECKED = {"X-Wukong-Check-Membership": "1"}


async def remove(api: Api, chat: dict[str, Any] = GROUP) -> None:
    await api.post("/channel/subscriber_remove", {**chat, "subscribers": ["b"]})


async def forget(api: Api, uid: str = "b") -> None:
    async with AdminClient(api.url(""), api.own_token) as admin:
        await admin.forget_user(uid)


async def read_everywhere(api: Api, uid: str, chat: dict[str, Any] = GROUP, **headers: str) -> dict[str, str]:
    """The response of each reading route, as JSON."""
    reader, listed = {**chat, "login_uid": uid}, {"uid": uid, "channels": [chat], "msg_count": 9}
    bodies = {
        "/channel/messagesync": {**reader, "limit": 9, "start_message_seq": 1, "end_message_seq": 9, "pull_mode": 1},
        "/channel/messagesyncbatch": {"login_uid": uid, "items": [chat]},
        "/messages": {**reader, "message_seqs": [1, 2], "client_msg_nos": ["later"]},
        "/message": {**reader, "client_msg_no": "later"},
        "/message/pinned": reader,
        "/message/extra/sync": reader,
        "/reaction/sync": reader,
        "/conversation/syncByChannels": listed,
        "/conversation/syncMessages": listed,
    }
    answers = {path: await api.call("POST", path, body, headers=headers) for path, body in bodies.items()}
    query = "&".join(f"{name}={value}" for name, value in reader.items())
    for path in ("/channel/last_message", "/message/byclientmsgno"):
        answers[path] = await api.call("GET", f"{path}?{query}&client_msg_no=later", headers=headers)
    return {path: json.dumps(answer.body) for path, answer in answers.items()}


async def send_later(api: Api, chat: dict[str, Any] = GROUP) -> None:
    later = await send_text(api, chat, client_msg_no="later")
    await api.post("/message/update", edit(later, "later"))
    await api.post("/message/pin", {**later, "login_uid": "a"})
    await api.post("/message/react", {**later, "login_uid": "a", "emoji": "later"})


def routes_with_later(answers: dict[str, str]) -> list[str]:
    return [path for path, answer in answers.items() if "later" in answer or '"message_seq": 2' in answer]


@pytest.mark.parametrize("channel_type", [2, 4])
@pytest.mark.parametrize("steps", ["remove send", "forget send", "remove send forget", "remove send forget forget"])
async def test_the_history_ends_at_the_removal_in_every_route(api: Api, channel_type: int, steps: str) -> None:
    chat = {**GROUP, "channel_type": channel_type}
    await create_group(api, "a", "b", **chat)
    await send(api, **chat)
    for step in steps.split():
        await (forget(api) if step == "forget" else {"remove": remove, "send": send_later}[step](api, chat))
    assert routes_with_later(await read_everywhere(api, "b", chat)) == []
    assert seqs((await history(api, **chat, login_uid="b", limit=1))["messages"]) == [1]
    as_member = await read_everywhere(api, "a", chat)
    assert routes_with_later(as_member) == list(as_member)
    await create_group(api, "b", **chat)
    assert seqs((await history(api, **chat, login_uid="b"))["messages"]) == [1, 2]


async def test_a_former_member_gets_no_later_edit_reaction_or_command_but_a_recall(api: Api) -> None:
    await create_group(api, "a", "b")
    edited, reacted, recalled = [await send_text(api) for _ in range(3)]
    await remove(api)
    await api.post("/message/update", edit(edited, "later"))
    await api.post("/message/react", {**reacted, "login_uid": "a", "emoji": "later"})
    await api.post("/message/revoke", recalled)
    await send(api, header={"sync_once": 1})
    answers = "".join((await read_everywhere(api, "b")).values())
    assert "later" not in answers and text("later") not in answers
    changes = await api.post("/message/extra/sync", {**GROUP, "login_uid": "b"})
    assert [each["message_id_str"] for each in changes] == [recalled["message_id"]]
    commands = [(await history(api, channel_id="g____cmd", login_uid=uid))["messages"] for uid in "ab"]
    assert [len(each) for each in commands] == [1, 0]


async def test_a_stranger_reads_a_group_unless_the_request_asks_for_the_check(api: Api) -> None:
    await create_group(api, "a")
    await send(api)
    for uid in ("reader", "forgotten"):
        await api.post("/conversations/clearUnread", {**GROUP, "uid": uid})
    await forget(api, "forgotten")
    await send_later(api)
    for uid, expected in (("stranger", [1, 2]), ("reader", [1, 2]), ("forgotten", [])):
        assert seqs((await history(api, login_uid=uid))["messages"]) == expected
        assert '"message_seq"' not in "".join((await read_everywhere(api, uid, GROUP, **CHECKED)).values())


async def test_the_sdk_reads_only_for_members_and_the_system_account_but_changes_for_anybody(api: Api) -> None:
    await create_group(api, "a", "b")
    message_id = (await send(api, from_uid="b"))["message_id"]
    await remove(api)
    await send(api)
    async with AdminClient(api.url(""), api.own_token) as admin:
        counts = [len((await admin.sync_messages(uid, "g", 2)).messages) for uid in ("a", "b", SYSTEM_UID)]
        assert counts == [2, 1, 2]
        with pytest.raises(ApiRefused) as refusal:
            await admin.sync_messages("z", "g", 2)
        assert refusal.value.code == "channel_not_accessible"
        await admin.clear_unread("z", "g", 2)
        assert await admin.conversations("z") == []
        assert [(await admin.edit_message(uid, "g", 2, message_id, b"{}")).version for uid in "bbz"] == [1, 2, 3]
