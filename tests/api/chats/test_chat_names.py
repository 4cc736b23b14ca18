"""Endpoints accept the names under which a caller has got a chat, and lists omit the stray chat of old replies."""

from typing import Any

import pytest

from tests.api.calls import PAYLOAD, Api, create_group, history, send, seqs
from tests.api.edit_calls import send_text
from tests.api.user_calls.users import User, ids, tags
from tests.support.stack import Stack
from wukong.api.http.route import HINT_HEADER
from wukong.api.user_calls.lists import entries
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, stray_channel
from wukong.channel.schema.rows import Settings


@pytest.mark.parametrize("version", [2, 3])
async def test_no_list_has_the_stray_chat(version: int) -> None:
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=version))) as api:
        await send(api, channel_id="b", channel_type=1)
        assert (await api.stack.client_sends(stray_channel("b"), "b")).message_seq == 1
        lists = [
            await api.post("/conversation/sync", {"uid": "b", "msg_count": 1}),
            await api.post("/conversation/sync", {"uid": "b", "msg_count": 1, "last_msg_seqs": ":1:0"}),
            (await api.post("/conversation/list", {"uid": "b"}))["conversations"],
            (await User(api).call("sync"))["chats"],
            await User(api).call("conversations"),
        ]
        assert [ids(each) for each in lists] == [["a"]] * len(lists)
        assert ids(await api.post("/conversation/channels", {"uid": "b"})) == ["a@b"]


async def test_a_client_that_has_the_stray_chat_learns_that_it_is_gone(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await api.stack.client_sends(stray_channel("b"), "b")
    with monkeypatch.context() as older_server:
        older_server.setattr(entries, "stray_channel", lambda uid: ChannelId(1, "@"))
        tag = tags((await User(api).call("sync"))["chats"])
    assert (await User(api).call("sync", have=tag))["gone"] == [tag]


@pytest.mark.parametrize("before", ["", "|", "null|", "x:2|", "x:2:null|", "a|b|" * 20])
@pytest.mark.parametrize("name", ["77", "auth0|77", "team:42", "org:1:ann|sales", "|a||b|", "a:1:2"])
async def test_a_malformed_position_does_not_spoil_the_next(api: Api, before: str, name: str) -> None:
    for channel_id in {name, "77"}:
        await create_group(api, "a", "b", channel_id=channel_id)
        for _ in range(2):
            await send(api, channel_id=channel_id)
    rows = await api.post("/conversation/sync", {"uid": "b", "msg_count": 5, "last_msg_seqs": f"{before}{name}:2:1"})
    assert {row["channel_id"]: seqs(row["recents"]) for row in rows} == {"77": [2, 1], name: [2]}


@pytest.mark.parametrize(("version", "sender"), [(3, "a"), (3, "____system"), (2, "b")])
@pytest.mark.parametrize("path", ["/message/react", "/message/pin", "/message/unpin", "/message/revoke"])
async def test_a_message_can_be_read_and_changed_by_the_id_in_msg_notify(version: int, sender: str, path: str) -> None:
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=version))) as api:
        message = await send_text(api, {"channel_id": "b", "channel_type": 1}, from_uid=sender)
        named: dict[str, Any] = {"channel_id": f"{sender}@b", "channel_type": 1, "login_uid": sender}
        assert seqs((await history(api, **named))["messages"]) == [1]
        assert (await api.call("POST", path, message | named | {"emoji": "👍"})).status == 200


async def test_finding_messages_with_only_one_user_of_a_chat_is_refused(api: Api) -> None:
    await send(api, channel_id="b", channel_type=1)
    body = {"channel_id": "b", "channel_type": 1, "message_seqs": [1]}
    assert "`login_uid`" in (await api.call("POST", "/messages", body)).body["hint"]
    assert HINT_HEADER.lower() not in (await api.call("POST", "/messages", body | {"login_uid": "a"})).headers


async def test_the_api_refuses_an_agents_reply_to_its_own_uid(api: Api) -> None:
    body = {"channel_id": "agent", "channel_type": 11, "from_uid": "agent", "payload": PAYLOAD}
    response = await api.call("POST", "/message/send", body)
    assert response.status == 400
    assert "USER@AGENT" in response.body["hint"]


@pytest.mark.parametrize("version", [2, 3])
async def test_a_chat_with_oneself_is_read_by_its_stored_id(version: int) -> None:
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=version))) as api:
        await send(api, channel_id="a", channel_type=1, from_uid="a", client_msg_no="note")
        query = "channel_id=a@a&channel_type=1&login_uid=a&client_msg_no=note"
        for path in ("/message/byclientmsgno", "/channel/max_message_seq", "/channel/last_message"):
            assert (await api.get(f"{path}?{query}")).get("message_seq") == 1, path
