"""The calls of moderators, and calls under the rules of a chat."""

import asyncio
from typing import Any

import pytest

from tests.api.calls import GROUP, OK, Api, create_group, send
from tests.api.user_calls.users import User, code_of, send_many
from wukong.channel.commands import Command
from wukong.channel.schema.ids import ChannelId
from wukong.constants import ALL_GRANTS

ROOM = {"channel_id": "g", "channel_type": 9}


async def may_send(api: Api, uid: str = "a") -> bool:
    return (await api.stack.client_sends(ChannelId(2, "g"), uid)).reason == 1


async def test_a_moderator_recalls_the_messages_of_members_but_not_of_moderators(api: Api, moderator: User) -> None:
    of_a, of_n = [(await send(api, from_uid=uid))["message_idstr"] for uid in "an"]
    assert await code_of(User(api, grants=ALL_GRANTS), "recall", message_id=of_a) == "not_author"
    assert await code_of(moderator, "recall", message_id=of_n) == "target_is_moderator"
    assert await code_of(User(api, "m"), "recall", message_id=of_a) == "not_granted"
    assert (await User(api, "m", grants=["moderate"], dry_run=True).in_group("recall", message_id=of_a))["message"]
    await User(api, "m", grants=["moderate"]).in_group("recall", message_id=of_a)
    assert (await User(api).in_group("history"))["messages"][0]["revoker"] == "m"


async def test_a_moderator_recalls_a_locked_message_unless_it_is_their_own(api: Api, moderator: User) -> None:
    of_a, of_m = [(await send(api, from_uid=uid, locked=1))["message_idstr"] for uid in "am"]
    await moderator.in_group("recall", message_id=of_a)
    for user in (moderator, User(api, "m", grants=["moderate"])):
        assert await code_of(user, "recall", message_id=of_m) == "message_locked"


async def test_the_grant_moderate_gives_an_ordinary_member_nothing(api: Api, moderator: User) -> None:
    [own], member = await send_many(api, 1), User(api, "a", grants=["moderate"])
    for name in ("recall", "pin", "unpin"):
        assert await code_of(member, name, message_id=own) == "not_granted"
    assert await code_of(member, "mute", uid="b", seconds=1) == "not_moderator"


async def test_only_moderators_pin_under_the_rule_and_need_one_of_two_grants(api: Api, moderator: User) -> None:
    [message_id] = await send_many(api, 1)
    await api.post("/channel/rules", {**GROUP, "pin": "moderators", "post": "moderators"})
    assert await code_of(User(api), "pin", message_id=message_id) == "not_moderator"
    assert await User(api).in_group("react", message_id=message_id, emoji="👍") == OK
    assert await code_of(User(api, "m", grants=["write"]), "pin", message_id=message_id) == "not_granted"
    for name, grant in (("pin", "pin"), ("unpin", "moderate")):
        assert await User(api, "m", grants=[grant]).in_group(name, message_id=message_id) == OK


async def test_a_moderator_of_a_live_room_learns_the_role_and_pins_over_the_connection(api: Api) -> None:
    await create_group(api, "a", "m", **ROOM)
    await api.post("/channel/moderator_add", {**ROOM, "uids": ["m"]})
    [message_id] = await send_many(api, 1, **ROOM)
    assert [(await User(api, uid).call("members", **ROOM)).get("moderators") for uid in "am"] == [None, ["m"]]
    answers = [await User(api, uid).over_connection("pin", **ROOM, message_id=message_id) for uid in "am"]
    assert [status for status, _ in answers] == [403, 200]


async def test_time_limits_pass_in_an_idle_chat_and_bind_moderators_only_in_edits(api: Api, moderator: User) -> None:
    await api.post("/channel/rules", {**GROUP, "edit_seconds": 5, "recall_seconds": 5})
    of_a, of_m = [(await send(api, from_uid=uid))["message_idstr"] for uid in "am"]
    api.stack.clock.ms += 5_000
    edit = {"payload": "e30=", "version": "0", "epoch": "0", "request_id": "1"}
    assert await code_of(User(api, "a", dry_run=True), "recall", message_id=of_a) == "too_late"
    assert await code_of(moderator, "edit", message_id=of_m, **edit) == "too_late"
    await moderator.in_group("recall", message_id=of_m)


async def test_a_mute_ends_by_itself_or_when_any_moderator_lifts_it(api: Api, moderator: User) -> None:
    await moderator.in_group("mute", uid="a", seconds=5)
    [listed] = await api.get("/user/restricted?channel_id=g")
    assert (listed["uid"], listed["by"], listed["until"] - listed["since"]) == ("a", "m", 5)
    assert not await may_send(api)
    api.stack.clock.ms += 5_000
    assert await may_send(api)
    await moderator.in_group("mute", uid="a", seconds=5)
    await User(api, "n", grants=["moderate"]).in_group("unmute", uid="a")
    assert await may_send(api)


@pytest.mark.parametrize("dry_run", [False, True])
async def test_a_moderator_mutes_only_ordinary_members_for_a_time(api: Api, moderator: User, dry_run: bool) -> None:
    moderator = User(api, "m", grants=ALL_GRANTS, dry_run=dry_run)
    for body, code in (
        ({"uid": "n", "seconds": 5}, "target_is_moderator"),
        ({"uid": "m", "seconds": 5}, "target_is_moderator"),
        ({"uid": "stranger", "seconds": 5}, "member_not_found"),
        ({"uid": "", "seconds": 5}, "invalid_request"),
        ({"uid": "a", "seconds": 0}, "invalid_request"),
        ({"uid": "a", "seconds": 31 * 86_400}, "invalid_request"),
    ):
        assert await code_of(moderator, "mute", **body) == code
    assert await code_of(User(api, "m"), "mute", uid="a", seconds=5) == "not_granted"


async def test_extending_an_operators_mute_is_no_way_to_lift_it(api: Api, moderator: User) -> None:
    await api.post("/user/mute", {**GROUP, "uid": "b"})
    assert await code_of(moderator, "mute", uid="b", seconds=99) == "muted_by_operator"
    await api.post("/user/mute", {**GROUP, "uid": "a", "seconds": 10})
    for _ in range(2):
        assert await code_of(moderator, "mute", uid="a", seconds=9) == "muted_by_operator"
        assert await code_of(moderator, "unmute", uid="a") == "muted_by_operator"
        await moderator.in_group("mute", uid="a", seconds=99)
    api.stack.clock.ms += 10_000
    assert not await may_send(api)
    await moderator.in_group("unmute", uid="a")
    assert await may_send(api)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["recall", "pin", "mute", "dismiss", "react"])
async def test_a_call_that_was_let_through_stores_nothing_after_the_role_was_taken_away(
    api: Api, moderator: User, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    await api.post("/channel/rules", {**GROUP, "reports": "moderators", "post": "moderators"})
    [message_id], slots = await send_many(api, 1), api.stack.use_cases.slots
    execute, is_checked, may_go_on = slots.execute, asyncio.Event(), asyncio.Event()

    async def execute_later(key: str, command: Command, submit: None = None) -> Any:
        monkeypatch.undo()
        is_checked.set()
        await may_go_on.wait()
        return await execute(key, command)

    monkeypatch.setattr(slots, "execute", execute_later)
    moderator = User(api, "m", grants=["moderate", "react"])
    call = asyncio.create_task(code_of(moderator, name, message_id=message_id, uid="a", seconds=60, emoji="words"))
    await is_checked.wait()
    assert await api.post("/channel/moderator_remove", {**GROUP, "uids": ["m"]}) == OK
    may_go_on.set()
    assert await call == "not_moderator"
    [message] = (await User(api).in_group("history", counts=0))["messages"]
    assert not message.keys() & {"revoke", "message_extra", "reactions"}
    assert await api.get("/user/restricted") == []


async def test_members_who_may_not_post_react_only_with_emoji(api: Api, moderator: User) -> None:
    [message_id] = await send_many(api, 1)
    await api.post("/channel/rules", {**GROUP, "post": "moderators"})
    for user in (User(api), User(api, dry_run=True)):
        assert await code_of(user, "react", message_id=message_id, emoji="pay.example") == "not_moderator"
    for user, emoji in ((User(api), "👍"), (User(api), ""), (moderator, "thanks")):
        assert await user.in_group("react", message_id=message_id, emoji=emoji) == OK


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "path", "restriction", "code"),
    [
        ("edit", "/channel/rules", {"edit_seconds": 0}, "too_late"),
        ("edit", "/user/mute", {"uid": "a"}, "muted"),
        ("react", "/channel/blacklist_add", {"uids": ["a"]}, "blocked"),
        ("pin", "/channel/rules", {"pin": "moderators"}, "not_moderator"),
    ],
)
async def test_a_stored_change_gets_its_first_answer_after_the_user_has_lost_the_right_to_it(
    api: Api, moderator: User, name: str, path: str, restriction: dict[str, Any], code: str
) -> None:
    (changed, other), author = await send_many(api, 2), User(api, "a")
    fields = {"payload": "eA==", "version": "0", "epoch": "0", "request_id": "r", "emoji": "👍", "may_be_repeat": 1}
    first = await author.in_group(name, message_id=changed, **fields)
    await api.post(path, GROUP | restriction)
    api.stack.effects.clear()
    await User(api, "a", dry_run=True).in_group(name, message_id=changed, **fields)
    assert (await author.in_group(name, message_id=changed, **fields), api.stack.effects) == (first, [])
    assert await code_of(author, name, message_id=other, **fields) == code
