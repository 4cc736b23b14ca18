"""What all routes show to the next holder of a forgotten uid, to former members, and of channels without a list."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec
import pytest

from tests.api.calls import GROUP, Api, all_operations, create_group, history, seqs
from tests.api.edit_calls import edit, outcome, text
from tests.search.environment import SearchEnvironment
from wukong.api.data import members
from wukong.api.http.route import Operation
from wukong.api.messages import extras, receipts
from wukong.channel.commands import RestoreMessages, TrimMessages
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.console import members as console_members
from wukong.console.extras import ExtrasRoutes, MessageKey

UID = "phone"
SECRET = "diagnosis"
CHATS = [("doctor", 1), (f"{UID}|shop", 3), (UID, 10), ("doctor", 11)]
CHANGES = ("/message/update", "/message/react", "/message/pin", "/message/unpin", "/message/revoke")
OTHER_CHANGES = ("/message/send", "/message/event", "/conversations/delete")
OPERATOR_VIEWS = ("/message/explain", "/cluster/messages", "/plugins/wk.plugin.search/search")


def field_names(operation: Operation) -> set[str]:
    kind = operation.body or operation.query
    return set(kind.__struct_fields__) if isinstance(kind, type) and issubclass(kind, msgspec.Struct) else set()


USER_ROUTES = [
    each
    for each in all_operations()
    if field_names(each) & {"uid", "login_uid"}
    and not (each.for_operators and each.method == "POST")
    and each.path not in (*CHANGES, *OTHER_CHANGES, *OPERATOR_VIEWS)
]
"""Routes that name a user, except those that would change the messages of a test."""


class Server(Api):
    """A server with search, whose clock advances with each POST."""

    search: SearchEnvironment

    async def post(self, path: str, body: Any = None, *, raw: bytes | None = None) -> Any:
        self.stack.clock.ms += 5
        return await super().post(path, body, raw=raw)

    async def write(self, chat: dict[str, Any], content: str, **fields: Any) -> dict[str, Any]:
        """Send a message in the user's name. Returns the fields that name it in a change."""
        sent = await self.post("/message/send", {**chat, "from_uid": UID, "payload": text(content), **fields})
        return {**chat, "login_uid": UID, "message_id": sent["data"]["message_idstr"]}

    async def stream(self, chat: dict[str, Any], number: str, kind: str, delta: str = "") -> None:
        event = {"event_id": "1", "event_type": f"stream.{kind}", "payload": {"kind": "text", "delta": delta}}
        await self.post("/message/event", {**chat, **event, "from_uid": UID, "client_msg_no": number})

    async def leaks(self, chat: dict[str, Any], message: dict[str, Any], routes: list[Operation]) -> set[str]:
        """The routes that return the secret to the user."""
        stored = chat | {"channel_id": stored_channel(chat["channel_id"], chat["channel_type"], UID).id}
        common = {"uid": UID, "login_uid": UID, "limit": 50, "msg_count": 50, "items": [chat], "message_seq": 1}
        common |= {"message_seqs": [1, 2], "message_ids": [int(message["message_id"])], "client_msg_nos": ["first"]}
        variants = [
            {**chat, "channels": [chat], "client_msg_no": "first", "update_cursor": "0"},
            {**stored, "channels": [stored], "client_msg_no": "first"},
            {**chat, "from_uid": UID, "client_msg_no": "stream", "start_message_seq": 1, "pull_mode": 1},
            {"text": SECRET, "payload": {"content": SECRET}},
            {},
        ]
        found = set()
        for route in routes:
            for variant in variants:
                fields = {name: value for name, value in (common | variant).items() if name in field_names(route)}
                query, body = (urlencode(fields), None) if route.query else ("", fields)
                answer = json.dumps((await self.call(route.method, f"{route.path}?{query}", body)).body)
                if SECRET in answer or text(SECRET) in answer:
                    found.add(route.path)
        return found


@pytest.fixture
async def server(starts_server: None, tmp_path: Path) -> AsyncIterator[Server]:
    search = SearchEnvironment(tmp_path)
    await search.stack.start()
    await search.until_complete()
    search.stack.use_cases.text_search._indexer = search.feed
    async with Server(search.stack) as api:
        api.search = search
        yield api
    search.life.cancel()
    await asyncio.wait([search.life])


@pytest.mark.parametrize(("name", "kind"), CHATS)
async def test_no_route_gives_the_next_holder_of_a_uid_an_earlier_message(server: Server, name: str, kind: int) -> None:
    chat, channel = {"channel_id": name, "channel_type": kind}, stored_channel(name, kind, UID)
    message = await server.write(chat, "draft", client_msg_no="first")
    await server.write(chat, SECRET, client_msg_no="stream", is_stream=1)
    await server.write(chat, SECRET, header={"sync_once": 1})
    await server.stream(chat, "stream", "delta", SECRET)
    await server.stream(chat, "stream", "close")
    await server.post("/message/update", edit(message, SECRET))
    await server.post("/message/react", message | {"emoji": SECRET})
    await server.post("/message/pin", message)
    await server.search.until_found([(channel.id, 2), (channel.id, 1)], SECRET)
    assert await server.leaks(chat, message, USER_ROUTES) >= {
        *("/messages", "/message", "/channel/messagesync", "/channel/messagesyncbatch", "/channel/last_message"),
        *("/conversation/syncByChannels", "/conversation/syncMessages", "/message/sync", "/message/eventsync"),
        *("/channel/messageupdates", "/message/extra/sync", "/reaction/sync", "/message/pinned"),
        *("/message/byclientmsgno", "/message/search", "/plugins/wk.plugin.search/usersearch"),
    }
    backup = server.stack.use_cases.slots.local_messages(channel, 2, 2, limit=1)

    await server.post("/user/forget", {"uid": UID})
    assert await server.leaks(chat, message, USER_ROUTES) == set()
    if kind in (3, 10):
        await server.post("/channel/subscriber_add", {**chat, "subscribers": [UID]})
    await server.write(chat, "I am new here")
    assert await server.leaks(chat, message, USER_ROUTES) == set()
    assert seqs((await history(server, **chat, login_uid=UID))["messages"]) == [3]
    for path in (*CHANGES, "/message/readers"):
        assert await outcome(server, path, edit(message, version=1)) == (404, "message_not_found"), path
    report = {"channel_id": channel.id, "channel_type": kind, "message_seq": 1, "uid": UID}
    assert "no message" in await server.refused("/message/report", report)

    other = {"channel_id": UID if kind == 1 else channel.id, "channel_type": kind, "login_uid": "doctor"}
    assert seqs((await history(server, **other))["messages"]) == [1, 2, 3]
    console = ExtrasRoutes(server.stack.use_cases)
    key = MessageKey(channel_id=channel.id, channel_type=kind, message_seq=1)
    await console.unpin(key)
    assert (await console.details(key))["is_pinned"] is False

    await server.stack.execute(channel.id, TrimMessages(channel, False, 2))
    assert (await server.stack.execute(channel.id, RestoreMessages(channel, backup))).count == 1
    assert await server.leaks(chat, message, USER_ROUTES) == set()


@pytest.mark.parametrize("sender", [UID, "doctor"])
async def test_the_next_holder_of_a_uid_gets_no_earlier_stream_by_using_its_number(server: Server, sender: str) -> None:
    chat, channel = {"channel_id": "doctor", "channel_type": 1}, stored_channel("doctor", 1, UID)
    first = chat | {"channel_id": "doctor" if sender == UID else UID}
    await server.write(first, "first", from_uid=sender, client_msg_no="stream", is_stream=1)
    await server.stream(chat, "stream", "delta", SECRET)
    await server.stream(chat, "stream", "close")
    # The index finds a stream's message by its number, which the next messages take over.
    await server.search.until_found([(channel.id, 1)], SECRET)
    await server.post("/user/forget", {"uid": UID})
    for is_stream in (0, 1):
        message = await server.write(chat, f"new {is_stream}", client_msg_no="stream", is_stream=is_stream)
        await server.post("/message/pin", message)
        assert await server.leaks(chat, message, USER_ROUTES) == set()
    await server.search.until_found([(channel.id, 3), (channel.id, 1)], SECRET)
    event = {"event_id": "2", "event_type": "stream.close", "message_id": int(message["message_id"])}
    await server.post("/message/event", {**chat, **event, "from_uid": UID, "client_msg_no": "stream"})
    assert await server.leaks(chat, message, USER_ROUTES) == set()
    found = await server.post("/plugins/wk.plugin.search/usersearch", {"uid": UID, "payload": {"content": "new"}})
    assert "new" in str(found) and SECRET not in str(found)
    assert SECRET in str(await history(server, channel_id=UID, channel_type=1, login_uid="doctor"))

    await server.write(chat, "own", client_msg_no="own", is_stream=1)
    await server.stream(chat, "own", "delta", "my own text")
    assert "my own text" in str(await history(server, **chat, login_uid=UID))


async def test_a_former_member_gets_no_text_that_was_edited_or_streamed_in_after_they_left(server: Server) -> None:
    await create_group(server, UID, "a")
    message, earlier = [await server.write(GROUP, "draft", client_msg_no=number) for number in ("first", "second")]
    await server.post("/message/update", edit(earlier, "corrected"))
    for number in ("done", "stream"):
        await server.write(GROUP, "…", client_msg_no=number, is_stream=1)
        await server.stream(GROUP, number, "delta", f"words of {number}")
    await server.stream(GROUP, "done", "close")
    await server.post("/channel", {**GROUP, "subscribers": ["a"], "reset": 1})
    await server.write(GROUP, "later")
    await server.post("/message/update", edit(message, SECRET))
    await server.stream(GROUP, "stream", "delta", SECRET)
    limited = [each for each in USER_ROUTES if each.path.startswith(("/conversation", "/message/search"))]
    assert await server.leaks(GROUP, message, limited) == set()
    await server.stream(GROUP, "stream", "close")
    await server.post("/conversations/clearUnread", {**GROUP, "uid": UID})
    assert await server.leaks(GROUP, message, limited) == set()
    (chat,) = await server.post("/conversation/sync", {"uid": UID, "msg_count": 9})
    assert seqs(chat["recents"]) == [4, 3, 2, 1]
    assert "words of done" in json.dumps(chat) and text("corrected") in json.dumps(chat)
    await create_group(server, UID)
    assert "/conversation/sync" in await server.leaks(GROUP, message, limited)


@pytest.mark.parametrize("kind", [8, 9])
async def test_live_and_temporary_channels_are_in_no_list(server: Server, kind: int) -> None:
    room = GROUP | {"channel_type": kind}
    await create_group(server, UID, channel_type=kind)
    await server.write(room, "welcome")
    await server.post("/conversations/clearUnread", {**room, "uid": UID})
    assert await server.post("/conversation/sync", {"uid": UID, "msg_count": 1}) == []
    assert await server.post("/conversation/channels", {"uid": UID}) == []
    assert (await server.post("/conversation/list", {"uid": UID}))["conversations"] == []


async def test_a_request_passes_over_a_limited_number_of_former_members(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    former = [f"gone{number:03}" for number in range(450)]
    await create_group(api, "a", "z", *former)
    await api.post("/message/send", {**GROUP, "from_uid": "a", "payload": "e30="})
    await api.post("/conversations/clearUnread", {**GROUP, "uid": "z"})
    await api.post("/channel/subscriber_remove", {**GROUP, "subscribers": former})
    assert (await history(api, extras=1))["messages"][0]["message_extra"]["readed_count"] == 1
    for module in (extras, receipts, members, console_members):
        monkeypatch.setattr(module, "MAX_FORMER_MEMBERS_READ", 250)
    assert "message_extra" not in (await history(api, extras=1))["messages"][0]
    readers = await api.post("/message/readers", {**GROUP, "message_seq": 1})
    rest = await api.post("/message/readers", {**GROUP, "message_seq": 1, "cursor": readers["next_cursor"]})
    assert (readers["uids"], rest) == ([], {"uids": ["z"], "next_cursor": ""})
    page = await api.get(path := f"/channel/subscribers?{urlencode(GROUP)}&limit=50")
    rest = await api.get(f"{path}&cursor={page['next']}")
    assert (page["subscribers"], rest) == (["a"], {"subscribers": ["z"], "next": ""})
    found, cursor = await console_members.members_since(api.stack.use_cases.slots, ChannelId(2, "g"))
    assert ([each.uid for each in found], cursor) == (["a"], "gone250")


@pytest.mark.parametrize(("name", "kind"), [("doctor", 1), ("team", 2)])
async def test_no_route_gives_a_user_a_message_that_an_import_has_hidden(server: Server, name: str, kind: int) -> None:
    chat, channel = {"channel_id": name, "channel_type": kind}, stored_channel(name, kind, UID)
    stored = chat | {"channel_id": channel.id}
    message = {"message_id": 7, "message_seq": 1, "from_uid": "doctor", "client_msg_no": "first", "version": 2}
    message |= {"payload": text(SECRET), "timestamp": server.stack.clock.ms // 1000}
    await server.post("/import/messages", {**stored, "messages": [message], "after_seq": 0})
    await server.post("/import/channel", {**stored, "members": [UID] * (kind == 2)})
    await server.search.until_found([(channel.id, 1)], SECRET)
    for hide in (False, True):
        await server.post("/import/chats", {**stored, "chats": [{"uid": UID, "deleted_seq": 1}], "hide_deleted": hide})
        assert bool(await server.leaks(chat, message, USER_ROUTES)) != hide
