"""Hooks, webhooks, /conversation/sync and the operator's commands identify every kind of chat."""

import asyncio
from base64 import b64decode
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output, made_once, wukong  # noqa: F401
from tests.scenarios.chats import table
from tests.scenarios.chats.conftest import User, log_in, serving
from tests.scenarios.chats.table import Chat
from tests.support.hook_endpoint import HookEndpoint, hook_endpoint
from tests.support.http import open_api
from tests.support.server import ServerProcess
from tests.support.waiting import until
from tests.support.webhooks import WebhookReceiver
from wukong.client import text_payload
from wukong.constants import AGENT, PERSON, SYSTEM_UID
from wukong.protocol.reasons import ReasonCode

BOTH_VERSIONS = pytest.mark.parametrize("version", [pytest.param(2, marks=pytest.mark.smoke), 3])


@pytest.fixture
async def hook() -> AsyncIterator[HookEndpoint]:
    async with hook_endpoint() as endpoint:
        yield endpoint


@pytest.fixture
def webhook() -> Iterator[WebhookReceiver]:
    with closing(WebhookReceiver()) as receiver:
        yield receiver


@pytest.fixture
def site(
    starts_server: None, tmp_path: Path, hook: HookEndpoint, webhook: WebhookReceiver, version: int
) -> Iterator[ServerProcess]:
    own = {"apiVersion": version, "beforeSend": [{"url": hook.url, "timeout": "10s", "from": "all"}]}
    with serving(tmp_path, own, webhook={"httpAddr": webhook.address}) as server:
        yield server


def stored_ids(chat: Chat, uid: str) -> list[str]:
    """The ids of a chat for someone who is not in it."""
    if chat.type == PERSON:
        return [f"{uid}@{chat.sender}", f"{chat.sender}@{uid}"]
    return [chat.sent_to if chat.type == AGENT and not chat.is_of_agent else chat.request_id]


@BOTH_VERSIONS
async def test_a_reply_to_any_name_of_a_chat_reaches_it_and_the_hook_sees_one_name(
    user: User, hook: HookEndpoint
) -> None:
    client = await log_in(user.server, user.uid)
    await user.write_to_all("first")
    await until(lambda: len(client.received) == len(user.chats))
    pushed_ids = {message.payload: message.channel_id for message in client.received}

    def find_checked(text: str) -> list[tuple[str, str, int]]:
        bodies = (request.body for request in hook.requests if request.payload == text_payload(text))
        return [(body["from_uid"], body["channel_id"], body["channel_type"]) for body in bodies]

    async def reply(row: str, chat: Chat) -> list[str]:
        names = [pushed_ids[text_payload(f"first {row}")], chat.request_id, *stored_ids(chat, user.uid)]
        payload = text_payload(f"reply {row}")
        reasons = [(await client.send(name, payload, kind=chat.type)).reason_code for name in names]
        if chat.is_of_agent:
            assert reasons.pop(0) == ReasonCode.CHANNEL_ID_ERROR, table.AGENT_NAMES_USER
        assert set(reasons) == {ReasonCode.SUCCESS}, row
        assert find_checked(f"first {row}") == [(chat.sender, chat.sent_to, chat.type)]
        assert find_checked(f"reply {row}") == [(user.uid, chat.request_id, chat.type)] * len(reasons)
        return ["first", *["reply"] * len(reasons)]

    expected = await user.in_each_chat(reply)
    assert await user.read_histories() == expected
    await client.close()


@pytest.mark.parametrize("version", [2, 3])
async def test_msg_notify_identifies_each_chat(user: User, webhook: WebhookReceiver, version: int) -> None:
    await user.write_to_all("first")
    # The order of the uids in a stored id depends on their checksums, so these notices have both orders.
    for uid in table.ODD_IDS:
        await user.admin.send_message(uid, PERSON, text_payload(f"notice {uid}"))
    await until(lambda: len(webhook.first_items("msg.notify")) == len(user.chats) + len(table.ODD_IDS))
    events = {b64decode(event["payload"]): event for event in webhook.first_items("msg.notify")}
    sent = [(f"first {row}", chat, user.uid) for row, chat in user.chats.items()]
    sent += [(f"notice {uid}", table.chats_of(uid)["system account"], uid) for uid in table.ODD_IDS]
    for text, chat, uid in sent:
        event, names_recipient = events[text_payload(text)], version == 2 and chat.type == PERSON and chat.sender != uid
        assert (event["from_uid"] or SYSTEM_UID, event["channel_type"]) == (chat.sender, chat.type), text
        assert event["channel_id"] in ([uid] if names_recipient else stored_ids(chat, uid)), text


@BOTH_VERSIONS
async def test_conversation_sync_returns_what_a_client_lacks_in_each_chat(user: User, version: int) -> None:
    for word in ("first", "second", "third"):
        await user.write_to_all(word)
    await user.mark_all_read()
    chats = [chat for chat in user.chats.values() if chat.unlisted in (None, table.LISTED_ONCE_READ)]
    chats += [user.chats["type 9"]] if version == 3 else []
    # Neighbors have different positions, and the phone also has the system account's chat.
    seqs = {(chat.id, chat.type): 1 + number % 2 for number, chat in enumerate(chats)}
    text = "|".join([":1:3", *(f"{name}:{kind}:{seq}" for (name, kind), seq in seqs.items())])

    async def sync() -> dict[tuple[str, int], object]:
        body = {"uid": user.uid, "version": 1, "last_msg_seqs": text, "msg_count": 10, "include_deleted": 1}
        async with open_api(user.server.http_url) as api:
            rows = await api.post("/conversation/sync", body)
        return {
            (row["channel_id"], row["channel_type"]): "deleted" if row.get("deleted") else len(row["recents"])
            for row in rows
        }

    assert await sync() == {key: 3 - seq for key, seq in seqs.items()}
    for chat in chats:
        await user.admin.delete_conversation(user.uid, chat.id, chat.type)
    assert await sync() == dict.fromkeys(seqs, "deleted")


@pytest.mark.parametrize("version", [2, 3])
async def test_history_and_retention_set_act_on_each_chat(user: User, wukong: RunWukong) -> None:  # noqa: F811
    token = next(user.server.directory.rglob("operator.token")).read_text().strip()

    async def run(*arguments: object) -> list[dict[str, object]]:
        options = "--api", user.server.http_url, "--token", token, "--json"
        return json_output(await asyncio.to_thread(wukong, *arguments, *options))

    words = ["first", "second", "third"]
    for word in words:
        await user.write_to_all(word)
    kept = {}
    for number, (row, chat) in enumerate(user.chats.items()):
        names = stored_ids(chat, user.uid)
        for selection in ([chat.request_id, "--uid", user.uid], *([name] for name in names)):
            shown = await run("history", *selection, "--type", chat.type)
            assert [message["text"] for message in shown] == [f"{word} {row}" for word in words], selection
        kept[row] = words[1 + number % 2 :]
        await run("retention", "set", names[0], "--type", chat.type, "--count", len(kept[row]), "--yes")
    await run("retention", "run")
    assert await user.read_histories() == kept
