"""GET /user/search: users by a part of their uid."""

import asyncio
import time

import pytest

from tests.api.calls import OK, Api, create_group, read_pages
from wukong.api.users import search
from wukong.api.users.search import UserSearch


async def create_users(api: Api) -> None:
    """Create users with a device, with channels, and with both."""
    for uid in ("alice", "Natalie", "bob"):
        assert await api.post("/user/token", {"uid": uid, "token": "t", "device_flag": 1}) == OK
    for channel in ("lunch", "tea", "supper", "午餐"):
        await create_group(api, "alice", "ali", "alina", "阿里", channel_id=channel)


async def find(api: Api, text: str, **more: int) -> list[list[str]]:
    """Read all pages of a search. Returns the uids of each page."""
    query = "".join(f"&{name}={value}" for name, value in more.items())
    return [
        [each["uid"] for each in page["users"]] for page in await read_pages(api, f"/user/search?text={text}{query}")
    ]


async def test_users_are_found_once_by_a_part_of_their_uid_prefixes_first(api: Api) -> None:
    await create_users(api)
    assert await find(api, "ali") == [["ali", "alice", "alina"], ["Natalie"]]
    assert await find(api, "阿") == [["阿里"], []]
    assert await find(api, "里") == [["阿里"]]
    assert await find(api, "carol") == [[]]
    first, *others = await find(api, "ali", limit=1)
    assert first == ["ali"]
    assert sorted(uid for each in others for uid in each) == ["Natalie", "alice", "alina"]
    (alice,) = (await api.get("/user/search?text=alice"))["users"]
    assert alice == {"uid": "alice", "online": False, "devices": 1}


@pytest.mark.slow
async def test_a_long_search_continues_with_its_cursor(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await create_users(api)
    monkeypatch.setattr(search, "TIME_LIMIT_S", -1.0)
    monkeypatch.setattr(search, "_PAGE_ROWS", 1)
    found = await find(api, "LI")
    assert sorted(uid for each in found for uid in each) == ["Natalie", "ali", "alice", "alina"]
    assert len(found) > 10


async def test_a_search_with_many_results_does_not_block_the_event_loop(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    uids = [f"user-{number}" for number in range(100)]
    assert await api.post("/channel", {"channel_id": "all", "channel_type": 2, "subscribers": uids}) == OK
    turns_before: list[int] = []
    turns = 0

    async def count() -> None:
        nonlocal turns
        while True:
            await asyncio.sleep(0)
            turns += 1

    def slow(self: UserSearch, uid: str, slot: int) -> bool:
        turns_before.append(turns)
        time.sleep(0.001)
        return True

    monkeypatch.setattr(UserSearch, "_is_new", slow)
    counting = asyncio.ensure_future(count())
    await api.get("/user/search?text=er-&limit=100")
    counting.cancel()
    most = max(turns_before.count(each) for each in turns_before)
    assert len(turns_before) == 100 and most < 20, "at most 4 ms in one turn"


@pytest.mark.slow
@pytest.mark.parametrize("cursor", ["x", "1.2", "7.0..", "0.99999..", "0.0.zz.", "0.0..ff"])
async def test_an_invalid_cursor_is_refused(api: Api, cursor: str) -> None:
    assert "cursor" in await api.refused(f"/user/search?text=a&cursor={cursor}", method="GET")
