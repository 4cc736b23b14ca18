"""No crowd of accounts, and nothing that has ended or is hidden, uses up a limit for others."""

import pytest

from tests.api.calls import GROUP, OK, Api, create_group, send
from tests.api.user_calls.users import User, code_of, send_many
from tests.support.devices import Chat, Device, compare_with_new_device
from wukong.channel.commands import MuteInChannel
from wukong.channel.legacy import shared_limits
from wukong.channel.messages import pins, reactions
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import ALL_GRANTS

CHANNEL = ChannelId(2, "g")


@pytest.mark.slow
async def test_after_a_raid_members_report_and_moderators_mute_and_pin(api: Api, moderator: User) -> None:
    raiders = [f"raider{number}" for number in range(shared_limits.REPORTS_PER_SLOT // 2 + 10)]
    await api.post("/channel/subscriber_add", {**GROUP, "subscribers": raiders})
    posts = [str((await api.stack.client_sends(CHANNEL, uid)).message_id) for uid in raiders]
    for uid, post in zip(raiders, reversed(posts), strict=True):
        for message_id in (posts[0], post):
            assert await User(api, uid).over_connection("report", **GROUP, message_id=message_id) == (200, OK)
        assert await moderator.over_connection("mute", **GROUP, uid=uid, seconds=600) == (200, OK)
    [threat] = await send_many(api, 1)
    await User(api, grants=ALL_GRANTS).in_group("report", message_id=threat)
    await moderator.in_group("mute", uid="a", seconds=60)
    await moderator.in_group("pin", message_id=threat)
    assert (await api.get("/message/reported"))["messages"][0]["count"] == len(raiders)
    await api.post("/message/erase", {**GROUP, "message_seq": 1})
    assert (await api.get("/message/reported"))["messages"][0]["count"] == 1


async def test_ended_mutes_stop_no_new_one_and_are_deleted_in_passing(
    api: Api, moderator: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shared_limits, "MUTES_PER_CHANNEL", 50)
    for number in range(100, 200):
        until_ms = api.stack.clock.ms + 1_000 if number >= 130 else 0
        assert (await api.stack.execute("g", MuteInChannel(CHANNEL, str(number), True, until_ms))).reason == 1
    api.stack.clock.ms += 1_000
    for _ in range(12):
        await moderator.in_group("mute", uid="a", seconds=60)
    assert api.stack.node.state_of("g").head(channel_part(CHANNEL)).muted == 31


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["joined later", "deleted the chat"])
async def test_at_the_limit_a_new_pin_replaces_the_first_one_that_its_user_cannot_see(
    api: Api, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    monkeypatch.setattr(pins, "MAX_PINS_PER_CHANNEL", 2)
    await create_group(api, "a")
    old, new = User(api, "a"), User(api)
    for message_id in await send_many(api, 2):
        await old.in_group("pin", message_id=message_id)
    await api.post("/channel/subscriber_add", {**GROUP, "subscribers": ["b"]})
    if cause == "joined later":
        await api.post("/channel/rules", {**GROUP, "history": "joined"})
    else:
        await new.in_group("set_chat", deleted=True)
    later = await send_many(api, 3)
    assert await code_of(old, "pin", message_id=later[0]) == "limit_reached"
    for message_id, seqs in zip(later, ([2, 3], [3, 4]), strict=False):
        await new.in_group("pin", message_id=message_id)
        assert [each["message_seq"] for each in (await old.in_group("pins"))["messages"]] == seqs
    assert await code_of(new, "pin", message_id=later[2]) == "limit_reached"


async def test_only_a_moderator_pushes_out_the_hidden_pin_of_a_moderator(
    api: Api, moderator: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pins, "MAX_PINS_PER_CHANNEL", 1)
    await moderator.in_group("pin", message_id=(await send(api))["message_idstr"])
    await api.post("/channel/rules", {**GROUP, "history": "joined"})
    await api.post("/channel/subscriber_add", {**GROUP, "subscribers": ["new"]})
    [message_id], new = await send_many(api, 1), User(api, "new")
    assert await code_of(new, "pin", message_id=message_id) == "limit_reached"
    await api.post("/channel/moderator_add", {**GROUP, "uids": ["new"]})
    assert await new.in_group("pin", message_id=message_id) == OK


async def test_reactions_that_were_taken_back_make_room_and_no_device_keeps_them(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reactions, "MAX_REACTIONS_PER_MESSAGE", 2)
    monkeypatch.setattr(reactions, "SPARE_REACTION_ROWS", 1)
    await create_group(api, *"abcdefg")
    [message_id], user = await send_many(api, 1), User(api)
    await User(api, "c").in_group("react", message_id=message_id, emoji="👍")
    await (device := Device(user.call)).open(Chat("g", 2)).refresh()
    for uid in "cdefg":
        for emoji in ("👍", ""):
            await User(api, uid).in_group("react", message_id=message_id, emoji=emoji)
    for uid in "ab":
        await User(api, uid).in_group("react", message_id=message_id, emoji="👍")
    assert await code_of(User(api, "g"), "react", message_id=message_id, emoji="👍") == "limit_reached"
    await compare_with_new_device(device, user.call, "b")
