"""Permission checks of senders with `wukong.apiVersion: 3`, and command messages to `subscribers`."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.calls import GROUP, PAYLOAD, Api, create_group
from tests.support.stack import Stack
from wukong.channel.commands import SendMessage
from wukong.channel.schema.effects import FanOut
from wukong.channel.schema.formats import NEWEST_FORMAT, V3_SENDERS_FORMAT
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.rows import Settings
from wukong.errors import Unavailable
from wukong.limits import LIST_SLICE_ROWS

DEVICE = {"device_id": "____device"}
SYSTEM = {"from_uid": "____system"}
COMMAND = {"sync_once": 1}
TO_B = {"channel_id": "b", "channel_type": 1}
TO_LIST = {"channel_id": "", "subscribers": ["b", "c"], **COMMAND}


async def serve(log_format: int = NEWEST_FORMAT, api_version: int = 3) -> Api:
    settings = Settings(format=log_format, api_version=api_version, whitelist_off_of_person=False)
    return Api(await Stack().start(settings))


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """A server with allowlists for one-to-one chats, and the group of a and b."""
    async with await serve() as api:
        await create_group(api, "a", "b")
        yield api


async def post(api: Api, **fields: Any) -> dict[str, Any]:
    answer: dict[str, Any] = await api.post("/message/send", {**GROUP, "from_uid": "a", "payload": PAYLOAD, **fields})
    return answer


async def reason(api: Api, **fields: Any) -> int:
    return int((await post(api, **fields))["reason"])


async def client_reason(api: Api, channel: ChannelId, *, is_cmd: bool = False) -> int:
    return (await api.stack.execute(channel.id, SendMessage(channel, is_cmd, "a", b"hi", session=1))).reason


def recipients(api: Api) -> list[str]:
    return [uid for effect in api.stack.effects_of(FanOut) for uid in effect.message.recipients or ()]


@pytest.mark.parametrize("channel_type", [2, 3, 6, 9, 10])
async def test_a_channels_send_ban_stops_every_sender_until_it_is_lifted(api: Api, channel_type: int) -> None:
    channel = GROUP | {"channel_type": channel_type}
    await create_group(api, "a", **channel)
    for ban, expected in ((1, 25), (0, 1)):
        await api.post("/channel/send_ban", channel | {"send_ban": ban})
        for fields in ({}, DEVICE, SYSTEM, COMMAND, DEVICE | COMMAND, {"no_persist": 1}):
            assert await reason(api, **channel, **fields) == expected, fields
        for is_cmd in (False, True):
            assert await client_reason(api, ChannelId(channel_type, GROUP["channel_id"]), is_cmd=is_cmd) == expected


async def test_requests_of_version_2_still_pass_a_send_ban(api: Api) -> None:
    await api.post("/channel/send_ban", GROUP | {"send_ban": 1})
    answer = await api.call(
        "POST", "/message/send", GROUP | {"payload": PAYLOAD}, headers={"X-Wukong-Api-Version": "2"}
    )
    assert answer.body["reason"] == 1


@pytest.mark.parametrize(
    ("flags", "of_members", "of_the_system"),
    [({"ban": 1}, 19, 1), ({"ban": 1, "send_ban": 1}, 25, 25), ({"ban": 1, "send_ban": 1, "disband": 1}, 24, 24)],
)
async def test_disbanding_counts_before_a_send_ban_and_that_before_a_ban(
    api: Api, flags: dict[str, int], of_members: int, of_the_system: int
) -> None:
    await api.post("/channel/info", GROUP | flags)
    assert [await reason(api, **fields) for fields in ({}, COMMAND)] == [of_members] * 2
    assert [await reason(api, **fields) for fields in (SYSTEM, DEVICE)] == [of_the_system] * 2


async def test_a_client_learns_that_a_group_does_not_exist(api: Api) -> None:
    await create_group(api, "b", channel_id="of-b")
    assert [await client_reason(api, ChannelId(2, name)) for name in ("missing", "of-b")] == [5, 3]


@pytest.mark.parametrize("log_format", [V3_SENDERS_FORMAT - 1, NEWEST_FORMAT])
@pytest.mark.parametrize("fields", [DEVICE, TO_LIST, TO_LIST | {"no_persist": 1}, {"channel_id": "missing"}])
async def test_a_users_send_ban_counts_first_and_in_every_kind_of_message(
    log_format: int, fields: dict[str, Any]
) -> None:
    async with await serve(log_format) as api:
        await api.post("/user/send_ban", {"uid": "a", "send_ban": 1})
        assert await reason(api, **fields) == 25
        assert not api.stack.effects_of(FanOut)


async def test_before_the_upgrade_the_system_device_sends_but_new_bans_and_flags_are_not_accepted() -> None:
    async with await serve(V3_SENDERS_FORMAT - 1) as api:
        assert [await reason(api, **fields) for fields in (DEVICE, TO_LIST)] == [1, 1]
        await create_group(api, channel_type=6)
        ban = await api.call("POST", "/channel/send_ban", GROUP | {"channel_type": 6, "send_ban": 1})
        flag = await api.call("POST", "/channel/info", TO_B | {"allow_stranger": 1})
        assert (ban.status, flag.status) == (503, 503)


@pytest.mark.parametrize("path", ["/channel", "/channel/info"])
async def test_a_send_ban_must_be_0_or_1(api: Api, path: str) -> None:
    assert "0 or 1" in await api.refused(path, GROUP | {"send_ban": 2})


async def test_strangers_write_to_a_user_while_the_user_allows_that_and_has_not_blocked_them(api: Api) -> None:
    strangers = [f"u{number}" for number in range(8)]

    async def reasons() -> set[int]:
        return {await reason(api, from_uid=uid, **TO_B) for uid in strangers}

    assert await reasons() == {13}
    await api.post("/channel/info", TO_B | {"allow_stranger": 1})
    assert await reasons() == {1}
    assert await reason(api, from_uid="b", channel_id="u0", channel_type=1) == 13
    await api.post("/channel/blacklist_add", TO_B | {"uids": ["a"]})
    assert await reason(api, **TO_B) == 4
    await api.post("/channel/info", TO_B)
    assert await reasons() == {13}


async def test_the_next_holder_of_a_forgotten_uid_does_not_allow_strangers(api: Api) -> None:
    await api.post("/channel/info", TO_B | {"allow_stranger": 1})
    await api.post("/user/forget", {"uid": "b"})
    assert await reason(api, **TO_B) == 13


async def test_allowing_strangers_has_no_effect_in_version_2() -> None:
    async with await serve(api_version=2) as api:
        await api.post("/channel/info", TO_B | {"allow_stranger": 1})
        assert await client_reason(api, ChannelId(1, person_id("a", "b"))) == 13


@pytest.mark.parametrize("no_persist", [0, 1])
@pytest.mark.parametrize("count", [2, 2 * LIST_SLICE_ROWS + 1])
async def test_a_repeated_command_reaches_each_subscriber_once_under_its_number(
    api: Api, count: int, no_persist: int
) -> None:
    uids = [f"u{number:04}" for number in range(count)]
    request = TO_LIST | {"subscribers": uids, "client_msg_no": "n", "no_persist": no_persist}
    first = await post(api, **request)
    assert await post(api, **request | {"subscribers": uids[::-1]}) == first
    assert (first["client_msg_no"], recipients(api)) == ("n", uids)
    assert {effect.message.client_msg_no for effect in api.stack.effects_of(FanOut)} == {"n"}
    await post(api, **request | {"subscribers": ["other"]})
    assert recipients(api) == [*uids, "other"]


async def test_the_retry_of_an_interrupted_command_reaches_only_the_remaining_subscribers(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    uids, slots = [f"u{number:04}" for number in range(2 * LIST_SLICE_ROWS + 1)], api.stack.use_cases.slots
    request = TO_LIST | {"subscribers": uids, "client_msg_no": "n", "payload": PAYLOAD}
    execute = slots.execute

    async def lose_second_reply(key: str, command: SendMessage) -> Any:
        reply = await execute(key, command)
        if command.recipients and command.recipients[0] != uids[0]:
            raise Unavailable("the leader has failed")
        return reply

    with monkeypatch.context() as patch:
        patch.setattr(slots, "execute", lose_second_reply)
        assert (await api.call("POST", "/message/send", request)).status == 503
    await api.post("/message/send", request)
    assert recipients(api) == uids
    assert [each["client_msg_no"] for each in await api.post("/message/sync", {"uid": uids[-1]})] == ["n"]


async def test_a_command_to_blank_subscribers_is_refused(api: Api) -> None:
    answer = await api.call("POST", "/message/send", TO_LIST | {"subscribers": [" "], "payload": PAYLOAD})
    assert (answer.status, answer.body["error"]) == (400, "request subscribers required")


async def test_the_command_suffix_after_a_uid_makes_a_command_unless_that_chat_exists(api: Api) -> None:
    old_chat = ChannelId(1, person_id("a", "c____cmd"))
    await api.stack.execute(old_chat.id, SendMessage(old_chat, False, "a", b"hi", trusted=True))
    for uid in "bc":
        assert await reason(api, channel_id=f"{uid}____cmd", channel_type=1, **DEVICE) == 1
    sent = [(effect.channel, effect.is_cmd) for effect in api.stack.effects_of(FanOut)[1:]]
    assert sent == [(ChannelId(1, person_id("a", "b")), True), (old_chat, False)]


async def test_only_its_two_users_send_to_the_stored_id_of_a_chat_with_an_agent(api: Api) -> None:
    chat = {"channel_id": "a@ai", "channel_type": 11}
    assert [await reason(api, from_uid=uid, **chat) for uid in ("a", "ai", "b")] == [1, 1, 3]
    assert [message.from_uid for message in api.stack.messages(ChannelId(11, "a@ai"))] == ["a", "ai"]
    for bad_id in ("a@", "a@b@c", "a@#"):
        assert (
            await api.call("POST", "/message/send", chat | {"channel_id": bad_id, "payload": PAYLOAD})
        ).status == 400


async def test_the_cache_of_system_accounts_is_their_list(api: Api) -> None:
    for change, expected in (("add_to", 1), ("remove_from", 3)):
        await api.post(f"/user/systemuids_{change}_cache", {"uids": ["z"]})
        assert await reason(api, from_uid="z") == expected
