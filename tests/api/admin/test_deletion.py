"""Erasure, retention and restore together with reactions, pins, streams and the feeds."""

import json
from base64 import b64encode

import msgspec
import pytest

from tests.api.calls import Api
from tests.api.edit_calls import GROUP, read_messages, send_text
from tests.api.messages.test_reactions import react, summary
from wukong.api.admin import erasing
from wukong.channel.commands import PostEvent, RestoreMessages
from wukong.channel.messages.deletion import restoring
from wukong.channel.messages.streams import has_message_stream
from wukong.channel.schema.effects import ExtraChanged, FanOut
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part

pytestmark = pytest.mark.slow


CHANNEL, WHERE = ChannelId(2, "g"), {"channel_id": "g", "channel_type": 2}


def sent_commands(api: Api) -> list[str]:
    sent = [each.message for each in api.stack.effects if isinstance(each, FanOut) and each.is_cmd]
    return [json.loads(each.payload)["cmd"] for each in sent]


def enable_app_commands(api: Api) -> None:
    api.stack.use_cases.retention._app_commands._is_enabled = True


@pytest.mark.parametrize("path", ["/message/revoke", "/message/erase", "/erase", "/retention/run"])
async def test_every_end_of_a_pin_is_announced_like_an_unpin(api: Api, path: str) -> None:
    message = await send_text(api)
    await send_text(api, from_uid="b")
    await api.post("/message/pin", message)
    await api.post("/retention/set", WHERE | {"count": 1})
    enable_app_commands(api)
    api.stack.effects.clear()
    bodies = {"/message/revoke": message, "/message/erase": WHERE | {"message_seq": 1}, "/erase": {"uid": "a"}}
    for _ in range(2):
        await api.post(path, bodies.get(path, WHERE))
    assert await api.post("/message/pinned", GROUP) == []
    assert [each.extra for each in api.stack.effects if isinstance(each, ExtraChanged)] == ["pin"]
    assert sent_commands(api).count("syncPinnedMessage") == 1


@pytest.mark.parametrize("where", [WHERE, {}])
async def test_an_erasure_takes_back_reactions_on_request_and_deletes_streams_without_a_message(
    api: Api, where: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasing, "RUN_LIMIT_S", 0)
    monkeypatch.setattr(erasing, "_ROWS_PER_PAGE", 2)
    for number in range(3):
        message = await send_text(api)
        for uid in ("b", "bb"):
            await react(api, message, uid, f"text of {uid}")
            event = PostEvent(
                CHANNEL, f"{uid}{number}", "main", "e", "stream.delta", 2, "g", uid, text=f"text of {uid}"
            )
            await api.stack.execute("g", event)
    await api.post("/message/erase", WHERE | {"message_seq": 3})
    await api.post("/channel/delete", WHERE)
    state = api.stack.node.state_of("g")
    for reactions, taken_back in (False, []), (True, [(7, "b", "", 1), (8, "b", "", 1)]):
        body = {"uid": "b", "reactions": reactions, "cursor": "", **where}
        while cursor := (await api.post("/erase", body))["cursor"]:
            body["cursor"] = cursor
        assert summary(await api.post("/reaction/sync", GROUP | {"seq": 6})) == taken_back
        assert not has_message_stream(state, channel_part(CHANNEL), "b2")
    rows = b"".join(value for _, value in state.scan(b""))
    assert rows.count(b"text of b") == rows.count(b"text of bb") == 6


async def test_the_feeds_report_restored_messages_and_their_reactions(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restoring, "REACTION_ROWS_PER_COMMAND", 1)
    messages = [await send_text(api) for _ in range(3)]
    backup = b64encode(msgspec.msgpack.encode(api.stack.messages(CHANNEL))).decode()
    await api.post("/message/pin", messages[0])
    for message in messages[1:]:
        await react(api, message, "b", "x")
    await api.post("/retention/set", WHERE | {"count": 2})
    await api.post("/retention/run", WHERE)
    await api.post("/erase", {"uid": "a"})
    await react(api, await send_text(api), "c", "y")
    assert summary(await api.post("/reaction/sync", GROUP)) == [(3, "c", "y", 0)]
    enable_app_commands(api)
    assert await api.post("/restore/messages", WHERE | {"messages": backup}) == {"restored": 3, "unerased_uids": ["a"]}
    assert api.stack.commands(RestoreMessages) == 2, "a command stops after many reactions"
    history = await read_messages(api)
    assert await api.post("/reaction/sync", GROUP | {"seq": 3}) == history[1]["reactions"] + history[2]["reactions"]
    extras = await api.post("/message/extra/sync", GROUP | {"extra_version": 3})
    assert [each["message_id_str"] for each in extras] == [each["message_id"] for each in messages]
    assert not any("is_pinned" in each or "revoke" in each for each in extras) and "version" not in history[0]
    assert sent_commands(api) == ["syncMessageExtra", "syncMessageReaction"]


@pytest.mark.parametrize("kept_count", [1, 3])
async def test_a_restore_and_its_repetition_name_the_users_whose_erasure_is_undone(api: Api, kept_count: int) -> None:
    recalled, *_ = [await send_text(api, from_uid=uid) for uid in ("c", "a", "b")]
    backup = b64encode(msgspec.msgpack.encode(api.stack.messages(CHANNEL))).decode()
    await api.post("/message/revoke", recalled)
    for uid in ("a", "c"):
        await api.post("/erase", {"uid": uid})
    await api.post("/retention/set", WHERE | {"count": kept_count})
    await api.post("/retention/run", WHERE)
    for _ in range(2):
        assert (await api.post("/restore/messages", WHERE | {"messages": backup})).get("unerased_uids") == ["a"]


async def test_a_repeated_restore_names_an_erasure_without_a_record_until_the_message_is_recalled(api: Api) -> None:
    erased, _ = [await send_text(api, from_uid=uid) for uid in ("a", "b")]
    restore = WHERE | {"messages": b64encode(msgspec.msgpack.encode(api.stack.messages(CHANNEL))).decode()}
    await api.post("/message/erase", WHERE | {"message_seq": 1})
    for count in (1, 0):
        assert await api.post("/restore/messages", restore) == {"restored": count, "unerased_uids": ["a"]}
    await api.post("/message/revoke", erased)
    assert await api.post("/restore/messages", restore) == {"restored": 0, "recalled_seqs": [1]}


async def test_a_restore_leaves_no_gap_where_retention_has_deleted_recalled_messages(api: Api) -> None:
    messages = [await send_text(api) for _ in range(4)]
    restore = WHERE | {"messages": b64encode(msgspec.msgpack.encode(api.stack.messages(CHANNEL))).decode()}
    for message in messages[1:3]:
        await api.post("/message/revoke", message)
    await api.post("/retention/set", WHERE | {"count": 1})
    await api.post("/retention/run", WHERE)
    answers = [await api.post("/restore/messages", restore) for _ in range(2)]
    assert answers == [{"restored": count, "recalled_seqs": [2, 3]} for count in (3, 0)]
    history = [(each["message_seq"], each.get("revoke")) for each in await read_messages(api)]
    assert history == [(1, None), (2, 1), (3, 1), (4, None)]
