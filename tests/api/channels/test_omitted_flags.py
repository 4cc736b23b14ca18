"""Flags that a request to /channel or /channel/info omits."""

from typing import Any

import pytest

from tests.api.calls import Api
from wukong.channel.schema.ids import ChannelId
from wukong.client import AdminClient

USER = {"channel_id": "troll", "channel_type": 1}


async def restrictions(api: Api) -> list[tuple[str, int, str]]:
    async with AdminClient(api.url(""), api.own_token) as admin:
        return [(each.kind, each.until, each.by) for each in await admin.restricted()]


@pytest.mark.parametrize("path", ["/channel", "/channel/info"])
@pytest.mark.parametrize("terms", [{}, {"seconds": 60, "by": "carol"}])
async def test_only_an_explicit_flag_lifts_a_ban_or_mute(api: Api, path: str, terms: dict[str, Any]) -> None:
    for route in ("/user/ban", "/user/mute"):
        await api.post(route, {"uid": "troll", **terms})
    ban, mute = await restrictions(api)
    assert ban[2] == terms.get("by", "")
    await api.post(path, {**USER, "allow_stranger": 1, "ban": 2})
    assert await restrictions(api) == [ban, mute]
    await api.post(path, {**USER, "send_ban": 0})
    assert await restrictions(api) == [ban]
    await api.post(path, {**USER, "ban": 0})
    assert await restrictions(api) == []


async def test_an_omitted_flag_lifts_what_a_flag_has_set_as_in_wukongim(api: Api) -> None:
    await api.post("/channel/info", {**USER, "ban": 1, "send_ban": 1})
    assert len(await restrictions(api)) == 2
    await api.post("/channel/info", USER)
    assert await restrictions(api) == []


async def test_the_sdk_keeps_omitted_flags(api: Api) -> None:
    def flags() -> tuple[bool, bool, bool]:
        head = api.stack.use_cases.slots.local_head(ChannelId(2, "g"))
        assert head is not None
        return head.ban, head.disband, head.send_ban

    async with AdminClient(api.url(""), api.own_token) as admin:
        await admin.create_channel("g", ban=True)
        await admin.delete_channel("g")
        await admin.create_channel("g", subscribers=["a"])
        await admin.set_channel_info("g", 2, send_ban=True)
        assert flags() == (True, True, True)
        await admin.create_channel("g", disband=False)
        assert flags() == (True, False, True)
