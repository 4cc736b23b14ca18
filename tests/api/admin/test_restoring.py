"""The routes below /restore."""

from base64 import b64encode
from typing import Any

import msgspec
import pytest

from tests.api.calls import Api
from tests.channel.model_state import as_sent
from wukong.backup.channel_backup import event_batches
from wukong.channel.commands import (
    Command,
    PostEvent,
    RestoredLane,
    RestoreEvents,
    RestoreMessages,
    SendMessage,
    TrimMessages,
)
from wukong.channel.messages.streams import read_event_meta
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.schema.lanes import Lane, MessageStream
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.errors import Unavailable

GROUP, PART = ChannelId(2, "g"), channel_part(ChannelId(2, "g"))


async def test_an_interrupted_restore_is_completed_by_a_repeated_request(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    stack = api.stack
    await stack.execute("g", SendMessage(GROUP, False, "alice", b"question", "n", trusted=True))
    await stack.execute("g", PostEvent(GROUP, "n", "main", "e", "stream.delta", 2, "alice", text="a long answer"))
    state = stack.node.state_of("g")
    messages = stack.messages(GROUP)
    was = read_event_meta(state, PART, "n")
    events = list(event_batches(state, GROUP, "n"))
    await stack.execute("g", TrimMessages(GROUP, False, 9))
    body: dict[str, Any] = {
        "channel_id": "g",
        "channel_type": 2,
        "messages": b64encode(msgspec.msgpack.encode(messages)).decode(),
        "events": b64encode(msgspec.msgpack.encode(events)).decode(),
    }
    slots = stack.use_cases.slots
    change, done = slots.execute, 0

    async def breaks_off(routing_key: str, command: Command) -> Reply:
        nonlocal done
        done += 1
        if done > 1:
            raise Unavailable("no leader")
        return await change(routing_key, command)

    monkeypatch.setattr(slots, "execute", breaks_off)
    assert (await api.call("POST", "/restore/messages", body)).status == 503
    monkeypatch.undo()
    assert await api.post("/restore/messages", body) == {"restored": 1}
    assert ([*map(as_sent, stack.messages(GROUP))], read_event_meta(state, PART, "n")) == (messages, was)
    assert await api.post("/restore/messages", body) == {"restored": 0}
    assert stack.commands(RestoreMessages) == 1, "what is there costs the log nothing"


async def test_the_text_of_an_erased_user_does_not_enter_the_log_again(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    stack, proposed = api.stack, []
    await stack.execute("g", SendMessage(GROUP, False, "alice", b"secret", "n", trusted=True))
    await stack.execute("g", PostEvent(GROUP, "n", "main", "e", "stream.delta", 2, "alice", text="secret"))
    saved = {"messages": stack.messages(GROUP), "events": list(event_batches(stack.node.state_of("g"), GROUP, "n"))}
    batch = {name: b64encode(msgspec.msgpack.encode(value)).decode() for name, value in saved.items()}
    await stack.execute("g", TrimMessages(GROUP, False, 9))
    assert (await api.post("/erase", {"uid": "alice"}))["erased"] == 0
    execute = stack.use_cases.slots.execute

    async def record(routing_key: str, command: Command) -> Reply:
        proposed.append(command)
        return await execute(routing_key, command)

    monkeypatch.setattr(stack.use_cases.slots, "execute", record)
    for count in (0, 1):
        body = {"batches": [{"channel_id": "g", "channel_type": 2, "trim_count": count, **batch}]}
        (result,) = (await api.post("/restore/undelete", body))["batches"]
        assert result == {"restored": count, "empty": count, "is_outdated": not count}
    assert proposed and "secret" not in repr(proposed)


@pytest.mark.parametrize("fields", [b'{"a":' * 100_000, b"[]"], ids=["deep", "no object"])
async def test_a_request_with_an_unreadable_stream_restores_none_of_its_batches(api: Api, fields: bytes) -> None:
    await api.stack.execute("g", SendMessage(GROUP, False, "alice", b"question", "n", trusted=True))
    saved = b64encode(msgspec.msgpack.encode(api.stack.messages(GROUP))).decode()
    await api.stack.execute("g", TrimMessages(GROUP, False, 9))
    events = [RestoreEvents(GROUP, "n", MessageStream(), [RestoredLane("main", Lane(snapshot_fields=fields))])]
    batches = [
        {"channel_id": "g", "channel_type": 2, "trim_count": 1, "messages": saved},
        {"channel_id": "h", "channel_type": 2, "events": b64encode(msgspec.msgpack.encode(events)).decode()},
    ]
    assert "not in the backup format" in await api.refused("/restore/undelete", {"batches": batches})
    assert api.stack.messages(GROUP) == []


async def test_a_file_is_missing_only_for_the_message_that_names_it(api: Api) -> None:
    file_id = "wkfile" + "0" * 36
    for payload in (file_id.encode(), b"a text"):
        await api.stack.execute("g", SendMessage(GROUP, False, "alice", payload, "", trusted=True))
    files = [
        {"file": file_id, "channel_id": "g", "channel_type": 2, "message_seq": seq} for seq in (0, 1, 2, 2**64 - 1)
    ]
    assert await api.post("/restore/files", {"files": files}) == {"missing": [file_id]}
    assert (await api.call("POST", "/restore/files", {"files": files * 26})).status == 400


@pytest.mark.parametrize(
    "wrong",
    [
        {"message_seq": -1},
        {"message_seq": 2**64},
        {"channel_type": -1},
        {"channel_type": 256},
        {"channel_id": "g" * 2**16},
    ],
)
async def test_a_file_with_a_value_out_of_range_is_rejected(api: Api, wrong: dict[str, object]) -> None:
    file = {"file": "wkfile" + "0" * 36, "channel_id": "g", "channel_type": 2, "message_seq": 1}
    assert (await api.call("POST", "/restore/files", {"files": [file | wrong]})).status == 400


@pytest.mark.parametrize(
    "channel",
    [ChannelId(3, ""), ChannelId(6, " "), stored_channel("b" * 32_767, 1, "a")],
    ids=["empty", "blank", "long"],
)
async def test_a_chat_whose_id_only_a_client_can_use_is_restored(api: Api, channel: ChannelId) -> None:
    await api.stack.client_sends(channel, "a")
    saved = b64encode(msgspec.msgpack.encode(api.stack.messages(channel))).decode()
    await api.stack.execute(channel.id, TrimMessages(channel, False, 9))
    name = {"channel_id": channel.id, "channel_type": channel.type}
    answer = await api.post("/restore/undelete", {"batches": [{**name, "trim_count": 1, "messages": saved}]})
    assert answer["batches"][0]["restored"] == 1
    file = {**name, "file": "wkfile" + "0" * 36, "message_seq": 1}
    assert await api.post("/restore/files", {"files": [file]}) == {"missing": []}
