"""Read receipts, mentions and marks on conversations, through their routes."""

import json
from base64 import b64encode

import pytest

from tests.api.calls import Api
from tests.api.edit_calls import CHAT, GROUP, edit, outcome, read_messages, send_text
from wukong.api.messages import extras
from wukong.channel.schema.effects import ExtraChanged

USERS = ["a", "b", "c", "d"]


async def conversation(api, uid="b", **fields):
    found = await api.post("/conversation/sync", {"uid": uid, "msg_count": 1, **fields})
    return found[0] if found else None


def payload(content):
    return b64encode(content if isinstance(content, bytes) else json.dumps(content).encode()).decode()


async def test_in_a_chat_of_two_the_peer_has_read_or_not_and_clients_get_a_hint_on_request(api: Api) -> None:
    message, reader = await send_text(api, CHAT), {"uid": "b", "channel_id": "a", "channel_type": 1}

    async def counts():
        extra = (await read_messages(api, CHAT | {"extras": 1}))[-1]["message_extra"]
        return extra["readed_count"], extra["unread_count"]

    assert await counts() == (0, 1) and "message_extra" not in (await read_messages(api, CHAT))[0]
    await api.post("/conversations/clearUnread", reader)
    assert await counts() == (1, 0) and (await api.post("/message/readers", message))["uids"] == ["b"]
    await send_text(api, CHAT)
    for _ in range(2):
        await api.post("/conversations/clearUnread", reader | {"notify": 1})
    hints = [(each.extra, each.message.message_seq) for each in api.stack.effects if isinstance(each, ExtraChanged)]
    assert hints == [("read", 2)]


async def test_readers_come_in_pages_and_large_channels_get_no_counts(api: Api, monkeypatch) -> None:
    monkeypatch.setattr("wukong.api.data.members._USERS_PER_READ", 2)
    await api.post("/channel", GROUP | {"subscribers": list("abcdefg")})
    message = await send_text(api)
    for uid in "abdefg":
        await api.post("/conversations/clearUnread", GROUP | {"uid": uid})
    pages = [await api.post("/message/readers", message | {"limit": 2, "cursor": cursor}) for cursor in ("", "d", "f")]
    assert [tuple(page.values()) for page in pages] == [(["b", "d"], "d"), (["e", "f"], "f"), (["g"], "")]
    assert (await read_messages(api, GROUP | {"extras": 1}))[0]["message_extra"]["readed_count"] == 5
    monkeypatch.setattr(extras, "MAX_COUNTED_MEMBERS", 6)
    assert "message_extra" not in (await read_messages(api, GROUP | {"extras": 1}))[0]
    assert await outcome(api, "/message/readers", GROUP) == (400, "invalid_request")
    for seq in (2, (1 << 64) - 1):
        assert await outcome(api, "/message/readers", GROUP | {"message_seq": seq}) == (404, "message_not_found")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("content", "is_mention"),
    [
        ({"mention": {"uids": ["c", "b"]}}, True),
        ({"mention": {"all": 1}}, True),
        ({"mention": {"all": True, "uids": None}}, True),
        (b'{ "mention" : {\n"uids" : [ "\\u0062" ] , "all" : 0 } }', True),
        ({"mention": {"uids": ["bb", "c"], "all": 0}}, False),
        ({"mention": {"all": 10}}, False),
        ({"reply": {"payload": {"mention": {"uids": ["b"]}}}}, False),
        ({"content": '"mention": {"uids": ["b"]}'}, False),
        (b'"mention": {"all": 1, "uids": ["\\ud800", "\xff", "b"', False),
    ],
)
async def test_a_sync_names_the_newest_message_that_mentions_the_user(api: Api, content, is_mention) -> None:
    await api.post("/channel", GROUP | {"subscribers": USERS})
    for each in ({"mention": {"uids": ["b"]}}, content, {"type": 1}):
        await send_text(api, payload=payload(each))
    assert (await conversation(api))["mention_seq"] == (2 if is_mention else 1)
    assert "mention_seq" not in await conversation(api, "a")


async def test_mentions_follow_edits_and_recalls_and_end_with_a_deleted_conversation(api: Api) -> None:
    await api.post("/channel", GROUP | {"subscribers": ["a", "b"]})
    everybody = payload({"mention": {"all": 1}})
    first, second = await send_text(api), await send_text(api, payload=everybody)
    await api.post("/channel/subscriber_add", GROUP | {"subscribers": ["c"]})
    await send_text(api)
    assert (await conversation(api))["mention_seq"] == 2 and "mention_seq" not in await conversation(api, "c")
    await api.post("/message/revoke", second)
    assert "mention_seq" not in await conversation(api)
    await api.post("/message/update", edit(first, payload=everybody))
    assert (await conversation(api))["mention_seq"] == 1
    await api.post("/conversations/delete", GROUP | {"uid": "b"})
    await send_text(api)
    assert "mention_seq" not in await conversation(api)


@pytest.mark.parametrize("ending", ["clearUnread", "delete"])
async def test_a_chat_marked_as_unread_is_in_every_sync_and_keeps_what_was_read(api: Api, ending) -> None:
    await api.post("/channel", GROUP | {"subscribers": USERS})
    message, chat = await send_text(api), GROUP | {"uid": "b"}
    await api.post("/conversations/clearUnread", chat)
    before = await conversation(api)
    await api.post("/conversations/markUnread", chat)
    for fields in ({}, {"only_unread": 1}, {"version": before["version"]}):
        assert await conversation(api, **fields) == before | {"marked_unread": 1}
    assert await conversation(api, last_msg_seqs="g:2:1") == before | {"marked_unread": 1, "recents": []}
    assert (await api.post("/message/readers", message))["uids"] == ["b"]
    await api.post(f"/conversations/{ending}", chat)
    await send_text(api)
    assert "marked_unread" not in await conversation(api)


async def test_an_activated_conversation_is_first_in_the_list_until_another_gets_a_message(api: Api) -> None:
    async def first():
        [found] = (await api.post("/conversation/list", {"uid": "b", "limit": 1}))["conversations"]
        return found["channel_id"], found["active_at"]

    await api.post("/channel", GROUP | {"subscribers": USERS})
    for step, name in (
        (send_text(api), "g"),
        (send_text(api, CHAT), "a"),
        (api.post("/conversations/activate", GROUP | {"uid": "b"}), "g"),
        (send_text(api, CHAT), "a"),
    ):
        api.stack.clock.ms += 2_000 - api.stack.clock.ms % 1_000
        await step
        assert await first() == (name, api.stack.clock.ms * 1_000_000)
