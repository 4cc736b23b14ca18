"""The call `mutes`, and what a moderator's mute keeps and refuses."""

from math import ceil

import pytest

from tests.api.calls import GROUP, Api
from tests.api.user_calls.users import User, code_of
from wukong.api.user_calls.people import mutes
from wukong.constants import ALL_GRANTS


async def test_a_moderator_lists_the_present_mutes_of_members_in_pages(
    api: Api, moderator: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mutes, "MUTES_LIMIT_COUNT", 1)
    monkeypatch.setattr(mutes, "_ROWS_PER_READ", 1)
    await moderator.in_group("mute", uid="a", seconds=60)
    until = ceil(api.stack.clock.ms / 1000) + 60
    for uid, seconds in (("a stranger", 0), ("b", 0), ("n", 1)):
        await api.post("/user/mute", {**GROUP, "uid": uid, "seconds": seconds, "why": "private"})
    api.stack.clock.ms += 1_000
    assert [await moderator.in_group("mutes", cursor=cursor) for cursor in ("", "a")] == [
        {"mutes": [{"uid": "a", "until": until, "by_operator": False}], "next": "a"},
        {"mutes": [{"uid": "b", "until": 0, "by_operator": True}], "next": ""},
    ]
    assert await code_of(User(api, grants=ALL_GRANTS), "mutes") == "not_moderator"


async def test_an_extension_keeps_the_operators_terms_until_the_mute_has_ended(api: Api, moderator: User) -> None:
    await api.post("/user/mute", {**GROUP, "uid": "a", "seconds": 5, "by": "carol", "why": "spam"})
    for passed_ms, terms in ((0, ("carol", "spam")), (30_000, ("carol", "spam")), (60_000, ("m", ""))):
        api.stack.clock.ms += passed_ms
        await moderator.in_group("mute", uid="a", seconds=60)
        assert [(each["by"], each["why"]) for each in await api.get("/user/restricted")] == [terms]


async def test_a_system_account_cannot_be_muted_in_a_chat(api: Api, moderator: User) -> None:
    await api.post("/user/systemuids_add", {"uids": ["a"]})
    assert await code_of(moderator, "mute", uid="a", seconds=60) == "not_allowed"
    assert "system account" in (await api.call("POST", "/user/mute", {**GROUP, "uid": "a"})).body["msg"]
