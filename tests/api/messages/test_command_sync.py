"""Synchronization of command messages: none is skipped, and none is repeated after its acknowledgement."""

import asyncio
from base64 import b64decode, b64encode
from typing import Any

import pytest

from tests.api.calls import GROUP, OK, Api, create_group
from tests.support.stack import Stack
from wukong.api.chats import command_pages
from wukong.api.use_cases import UseCases
from wukong.channel.commands import AcknowledgeCommands, AcknowledgeSync, PutChannel, SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.command_messages import pending_commands
from wukong.util.work_queue import TimeSlice

GROUPS = ["g", "h", "i"]
ALL = [f"{group}{n}" for group in GROUPS for n in (1, 2, 3)]


@pytest.mark.parametrize(
    ("path", "body", "text"),
    [
        ("/message/sync", {"limit": -1}, "用户uid不能为空！"),
        ("/message/sync", {"uid": "a", "limit": -1}, "limit不能为负数！"),
        ("/message/syncack", {}, "用户UID不能为空！"),
        ("/message/syncack", {"uid": "a"}, "最后一次messageSeq不能为0！"),
    ],
)
async def test_checks_come_in_the_documented_order(api: Api, path: str, body: dict[str, object], text: str) -> None:
    assert await api.refused(path, body) == text
    assert await api.refused(path, raw=b"{") == "unexpected EOF"


async def send(api: Api, channel_id: str, payload: str, **header: int) -> None:
    text = b64encode(payload.encode()).decode()
    body = {"channel_id": channel_id, "channel_type": 2, "from_uid": "a", "payload": text}
    await api.post("/message/send", {**body, "header": {"sync_once": 1, **header}})
    api.stack.clock.ms += 1


async def send_commands(api: Api, count: int = 3, *groups: str) -> None:
    """Send `count` commands to each group, whose members are a and b."""
    for channel_id in groups or GROUPS:
        await api.post("/channel", {"channel_id": channel_id, "channel_type": 2, "subscribers": ["a", "b"]})
        for n in range(count):
            await send(api, channel_id, f"{channel_id}{n + 1}")


async def sync(api: Api, uid: str = "b", limit: int = 0) -> list[str]:
    found = await api.post("/message/sync", {"uid": uid, "limit": limit, "message_seq": 99})
    assert {each["header"]["sync_once"] for each in found} <= {1}
    return [b64decode(each["payload"]).decode() for each in found]


async def acknowledge(api: Api) -> None:
    assert await api.post("/message/syncack", {"uid": "b", "last_message_seq": 77}) == OK


async def test_commands_come_in_order_and_again_until_acknowledged(api: Api) -> None:
    await send_commands(api)
    for group in GROUPS:
        await send(api, group, f"{group}4")
    first = await sync(api)
    assert first == [*ALL, "g4", "h4", "i4"]
    assert await sync(api) == first
    await acknowledge(api)
    assert await sync(api) == []
    assert len(await sync(api, "a")) == 12


async def test_an_acknowledgement_covers_only_the_last_sync(api: Api) -> None:
    await send_commands(api)
    await acknowledge(api)
    assert len(await sync(api)) == 9, "there was no sync before"
    for payload in ("g4", "g5"):
        await send(api, "g", payload)
        await acknowledge(api)
        assert await sync(api) == [payload]
    await acknowledge(api)
    await send(api, "g", "new")
    await acknowledge(api)
    assert await sync(api) == ["new"], "a second acknowledgement does nothing"


@pytest.mark.slow
@pytest.mark.parametrize("limit", range(1, 10))
async def test_repeated_syncs_return_every_command_once_with_any_limit(api: Api, limit: int) -> None:
    await send_commands(api)
    found: list[str] = []
    while page := await sync(api, limit=limit):
        assert len(page) <= limit
        found += page
        await acknowledge(api)
    assert sorted(found) == ALL


async def test_an_empty_sync_clears_the_positions_of_the_previous_one(api: Api) -> None:
    before = len(api.stack.log.entries)
    assert await sync(api) == []
    assert len(api.stack.log.entries) == before, "nothing to forget"
    await send_commands(api, 1, "g")
    await sync(api)
    # The effect of a RECVACK from the user's main device.
    await api.stack.execute("g", AcknowledgeCommands(ChannelId(2, "g"), "b", 1))
    assert await sync(api) == []
    assert (await api.stack.execute("b", AcknowledgeSync("b"))).positions == []


async def test_a_user_gets_the_commands_sent_while_they_were_a_member(api: Api) -> None:
    await send_commands(api, 2, "g")
    group = {"channel_id": "g", "channel_type": 2}
    await api.post("/channel/subscriber_add", {**group, "subscribers": ["c"]})
    await api.post("/channel/subscriber_remove", {**group, "subscribers": ["b"]})
    await send(api, "g", "new")
    await send(api, "g", "unstored", no_persist=1)
    await send(api, "g", "ordinary", sync_once=0)
    assert [await sync(api, uid) for uid in ("a", "b", "c")] == [["g1", "g2", "new"], ["g1", "g2"], ["new"]]


@pytest.mark.slow
async def test_the_default_limit_is_200(api: Api) -> None:
    await send_commands(api, 210, "g")
    assert len(await sync(api)) == 200


async def test_a_response_ends_at_its_size_limit_and_the_next_one_continues(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wukong.api.chats.command_pages.RESPONSE_PAYLOAD_BYTES", 1)
    await send_commands(api, 1, *(f"g{n}" for n in range(20)))
    found: list[str] = []
    while page := await sync(api):
        found += page
        await acknowledge(api)
    assert len(found) == len(set(found)) == 20


@pytest.mark.parametrize("recipients", [None, ["b"]])
async def test_other_tasks_run_while_the_commands_of_many_channels_in_one_slot_are_read(
    recipients: list[str] | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    stack = await Stack(slot_count=1).start()
    channels = [ChannelId(2, f"g{number:03}") for number in range(100)]
    for channel in channels:
        await stack.execute(0, PutChannel(channel, None, ["a", "b"]))
        await stack.execute(0, SendMessage(channel, True, "a", b"hi", "", 0, recipients=recipients))
    counts = [0]  # of the channels that were read in each turn of the event loop

    def read_and_count(*arguments: Any, **options: Any) -> object:
        found = pending_commands(*arguments, **options)
        counts[-1] += len(found)
        return found

    monkeypatch.setattr(command_pages, "pending_commands", read_and_count)
    monkeypatch.setattr(command_pages, "TimeSlice", lambda: TimeSlice(slice_s=-1.0))
    page = asyncio.create_task(command_pages.CommandPages(stack.use_cases.slots).read_page("b", 200))
    while not page.done():
        await asyncio.sleep(0)
        counts.append(0)
    assert [channel for _, channel in page.result()] == channels
    assert 0 < max(counts) < len(channels) // 2


async def test_command_sync_can_be_switched_off(stack: Stack) -> None:
    stack.use_cases = UseCases(stack.node, stack.use_cases.local_connections, is_command_sync_on=False)
    async with Api(stack) as api:
        assert await api.post("/user/call", {"uid": "bob", "call": "commands"}) == []
        assert await api.post("/message/sync", raw=b"{") == []
        assert await api.post("/message/syncack", raw=b"") == OK


async def test_members_receive_commands_and_others_do_not_whatever_is_bound(api: Api) -> None:
    await create_group(api, "a", "member")
    assert await api.post("/message/cmd/bind", {**GROUP, "uid": "stranger"}) == OK
    assert await api.post("/message/cmd/unbind", {**GROUP, "uid": "member"}) == OK
    await send(api, "g", "hello")
    assert [len(await api.post("/message/sync", {"uid": uid})) for uid in ("member", "stranger")] == [1, 0]
