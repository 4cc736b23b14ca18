"""The order and the pages of a user's list of chats, and the views that its entries are built from."""

import random
from itertools import batched
from unittest.mock import Mock

import pytest

from tests.api.calls import Api
from tests.support.seeds import seeds
from tests.support.stack import Stack
from wukong.api.data import chat_views
from wukong.api.data.chat_order import newest_chats, time_if_listed
from wukong.api.data.chat_views import ChatViews
from wukong.channel.commands import PutChannel, RemoveMembers
from wukong.channel.messages.views.chat_view import ChatView, view_of
from wukong.channel.messages.views.dialects import V2
from wukong.channel.schema.ids import ChannelId

GROUPS = [ChannelId(2, f"g{number}") for number in range(40)]


async def start_with_groups(slot_count: int = 1) -> Stack:
    stack = await Stack(slot_count=slot_count).start()
    for group in GROUPS:
        await stack.execute(group.id, PutChannel(group, None, ["ann", "bob"]))
    return stack


async def take_random_steps(api: Api, rng: random.Random) -> None:
    """Afterwards, many of Ann's chats have the same second, and some are empty, deleted, opened or left."""
    for _ in range(90):
        group, step = rng.choice(GROUPS), rng.choice(["send"] * 6 + ["wait", "leave", "activate", "delete"])
        if step == "send":
            await api.stack.client_sends(group, "bob")
        elif step == "wait":
            api.stack.clock.ms += 700
        elif step == "leave":
            await api.stack.execute(group.id, RemoveMembers(group, ["ann"]))
        else:
            await api.call("POST", f"/conversations/{step}", {"uid": "ann", "channel_id": group.id, "channel_type": 2})


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(4)))
async def test_every_page_is_a_slice_of_the_whole_list(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(chat_views, "_KEPT_VIEWS_COUNT", rng.choice([5, 100]))
    async with Api(await start_with_groups(rng.choice([1, 3]))) as api:
        await take_random_steps(api, rng)
        slots = api.stack.use_cases.slots
        views = [view_of(slots.local_state(group.id), group, "ann", V2) for group in GROUPS]
        views.sort(key=lambda view: (-view.activity_s, -getattr(view.last_message, "message_id", 0), view.part))
        expected = [slots.chat_of(view.channel) for view in views if view.is_listed]
        for count in (1, 3, 11, len(GROUPS)):
            for number, page in enumerate([*batched(expected, count), ()]):
                assert await newest_chats(ChatViews(slots, "ann", V2), start=number * count, count=count) == list(page)

        whole = (await api.post("/conversation/list", {"uid": "ann"}))["conversations"]
        for limit in range(1, len(whole)):
            first = await api.post("/conversation/list", {"uid": "ann", "limit": limit})
            assert (first["conversations"], first["done"]) == (whole[:limit], False)


async def test_a_first_page_opens_few_more_chats_than_it_has() -> None:
    stack = await start_with_groups()
    for group in GROUPS:
        await stack.client_sends(group, "bob")
        stack.clock.ms += 1_000
    opened = []

    def time_of(view: ChatView) -> int | None:
        opened.append(view.channel)
        return time_if_listed(view)

    slots = stack.use_cases.slots
    assert await newest_chats(ChatViews(slots, "ann", V2), time_of, count=2) == [*map(slots.chat_of, GROUPS[:-3:-1])]
    assert len(opened) <= 10


async def test_a_first_page_does_not_open_all_chats_of_the_second_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    async with Api(await start_with_groups()) as api:
        for group in GROUPS:
            api.stack.clock.ms += 1_000 if group == GROUPS[-2] else 0
            await api.stack.client_sends(group, "bob")
        monkeypatch.setattr(chat_views, "decode_user", decode_user := Mock(wraps=chat_views.decode_user))
        page = await api.post("/conversation/list", {"uid": "ann", "limit": 2})
        assert ([each["channel_id"] for each in page["conversations"]], page["done"]) == (["g39", "g38"], False)
        assert 2 < decode_user.call_count <= 10


async def test_a_view_has_the_changes_from_the_pause_before_it() -> None:
    stack = await start_with_groups()
    views = ChatViews(stack.use_cases.slots, "ann", V2)
    chats = await newest_chats(views, count=len(GROUPS))
    assert len(chats) == len(GROUPS)
    await stack.client_sends(GROUPS[0], "ann")
    for view, following in zip(views.with_last_messages(chats), [*GROUPS[1:], GROUPS[0]], strict=True):
        assert (view.last_message, view.read_seq) == (stack.messages(view.channel)[-1], 1)
        await stack.client_sends(following, "ann")


async def test_a_request_keeps_no_large_messages() -> None:
    stack = await start_with_groups()
    await stack.client_sends(GROUPS[0], "bob", b"x" * 2_000)
    await stack.client_sends(GROUPS[1], "bob", b"x")
    views = ChatViews(stack.use_cases.slots, "ann", V2)
    small, large = views.with_last_messages(await newest_chats(views, count=2))
    assert small.loaded_message and not large.loaded_message
