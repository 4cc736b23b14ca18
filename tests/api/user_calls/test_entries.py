"""Entries follow mutes and blocks, which are not in the rows of their chat."""

import json
from base64 import b64encode
from math import ceil
from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.user_calls.users import User, ids, tags
from tests.support.devices import Device, compare_lists
from wukong.channel.schema.effects import ChatChanged
from wukong.channel.schema.ids import ChannelId
from wukong.constants import ALL_GRANTS


async def synced_entry(device: Device, user: User) -> Any:
    """The group's entry after a sync, which must leave the device with what a new one has."""
    await compare_lists(device, user.call)
    return (await user.in_group("sync"))["chats"][0]


async def mention(api: Api, sender: str, **whom: Any) -> None:
    await send(api, from_uid=sender, payload=b64encode(json.dumps({"mention": whom}).encode()).decode())


@pytest.mark.slow
@pytest.mark.parametrize("where", [GROUP, {}], ids=["in the chat", "everywhere"])
async def test_devices_agree_on_a_mute_its_change_and_its_end(api: Api, where: dict[str, Any]) -> None:
    await create_group(api, "a", "b")
    device = Device((user := User(api)).call)
    assert "muted_until" not in await synced_entry(device, user)
    for seconds in (0, 90, 60):
        api.stack.effects.clear()
        await api.post("/user/mute", {**where, "uid": "b", "seconds": seconds})
        assert api.stack.effects_of(ChatChanged) == [ChatChanged(ChannelId(2, "g"), ["b"])]
        until = ceil(api.stack.clock.ms / 1000) + seconds if seconds else 0
        assert (await synced_entry(device, user))["muted_until"] == until
    assert "muted_until" not in (await User(api, "a").call("sync"))["chats"][0]
    api.stack.clock.ms += 60_000
    assert "muted_until" not in await synced_entry(device, user)


async def test_the_entry_has_the_last_end_of_all_that_mutes_the_user(api: Api) -> None:
    await create_group(api, "a", "b")
    device = Device((user := User(api)).call)
    await api.post("/user/mute", {"uid": "b", "seconds": 90})
    await api.post("/user/mute", {**GROUP, "uid": "b", "seconds": 60})
    assert (await synced_entry(device, user))["muted_until"] == ceil(api.stack.clock.ms / 1000) + 90
    await api.post("/channel/info", {**GROUP, "send_ban": 1})
    assert api.stack.effects_of(ChatChanged)[-1] == ChatChanged(ChannelId(2, "g"), None)
    assert (await synced_entry(device, user))["muted_until"] == 0


async def test_devices_agree_that_the_mentions_of_blocked_users_mark_no_chat(api: Api) -> None:
    await create_group(api, "a", "b", "troll")
    await mention(api, "a", uids=["b"])
    await mention(api, "troll", uids=["b"])
    await mention(api, "troll", all=1)
    device = Device((user := User(api, grants=ALL_GRANTS)).call)
    for blocked, seq in ((["x"], 3), (["troll"], 1), (["a"], 3), (["a", "troll"], 0), (["troll"], 1)):
        await api.post("/channel/blacklist_set", {"channel_id": "b", "channel_type": 1, "uids": blocked})
        assert (await synced_entry(device, user))["mention_seq"] == seq
        assert (await user.call("conversations"))[0].get("mention_seq", 0) == seq
    await user.call("unblock", uid="troll")
    assert (await synced_entry(device, user))["mention_seq"] == 3


async def test_a_block_keeps_the_tags_of_chats_without_messages(api: Api) -> None:
    for name in ("g", "quiet"):
        await create_group(api, "a", "b", channel_id=name)
    await mention(api, "a", all=1)
    user = User(api, grants=ALL_GRANTS)
    have = tags((await user.call("sync"))["chats"])
    await user.call("block", uid="a")
    assert ids((await user.call("sync", have=have))["chats"]) == ["g"]
