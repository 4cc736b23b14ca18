"""`as_member` of /channel/messagesync."""

from random import Random

import pytest

from tests.api.calls import GROUP, Api, create_group, history, send, seqs
from tests.support.seeds import few_quick, seeds
from wukong.client import AdminClient
from wukong.limits import MAX_ENDED_PERIODS

AS_MEMBER = {"login_uid": "b", "pull_mode": 1, "as_member": 1}


async def member_seqs(api: Api, **fields) -> list[int]:
    return seqs((await history(api, **AS_MEMBER | fields))["messages"])


async def change_membership(api: Api, route: str, **fields) -> None:
    uids = [] if route == "remove_all" else ["b"]
    await api.post(f"/channel/subscriber_{route}", GROUP | {"subscribers": uids} | fields)


@pytest.mark.parametrize("seed", few_quick(4, seeds(range(30))))
async def test_a_user_gets_the_current_membership_and_unread_messages_but_no_absence(api: Api, seed: int) -> None:
    random, is_member = Random(seed), False
    allowed, current, unread = set(), set(), set()
    await create_group(api, "a")
    for _ in range(50):
        step = random.choice(["send"] * 4 + ["add", "add", "remove", "remove_all", "command", "clearUnread", "delete"])
        print(step)
        if step == "send":
            seq = (await send(api))["message_seq"]
            for each in (allowed, current, unread) if is_member else ():
                each.add(seq)
        elif step == "command":
            # The server keeps the period of a membership with an unacknowledged command message.
            await send(api, header={"sync_once": 1})
        elif step in ("add", "remove", "remove_all"):
            await change_membership(api, step)
            is_member = step == "add"
            current = current if is_member else set()
        elif allowed:
            await api.post(f"/conversations/{step}", GROUP | {"uid": "b"})
            unread.clear()
        found = await member_seqs(api)
        assert current | unread <= set(found) <= allowed
    for start in range(max(found, default=0) + 2):
        end, limit = start + random.randint(1, 9), random.randint(1, 4)
        page = await member_seqs(api, start_message_seq=start, end_message_seq=end, limit=limit)
        assert page == [seq for seq in found if start <= seq < end][:limit]


async def test_a_page_continues_after_an_absence_also_in_a_batch(api: Api) -> None:
    for route in ("add", "remove") * 3:
        await change_membership(api, route)
        await send(api)
    page = await history(api, **AS_MEMBER, limit=2)
    assert (seqs(page["messages"]), page["more"]) == ([1, 3], 1)
    [page] = (await api.post("/channel/messagesyncbatch", {"login_uid": "b", "items": [GROUP | AS_MEMBER]}))["items"]
    assert (seqs(page["messages"]), page["more"]) == ([1, 3, 5], 0)


@pytest.mark.parametrize("channel_type", [2, 3, 4, 7, 9, 10])
async def test_strangers_and_former_members_get_no_later_message(api: Api, channel_type: int) -> None:
    await create_group(api, "a", "b", channel_type=channel_type)
    await change_membership(api, "remove", channel_type=channel_type)
    await send(api, channel_type=channel_type)
    assert [await member_seqs(api, login_uid=uid, channel_type=channel_type) for uid in "abc"] == [[1], [], []]


@pytest.mark.parametrize(("sent_to", "read_from", "channel_type"), [("b", "a", 1), ("b|x", "b|x", 3), ("b", "b", 10)])
async def test_a_member_by_the_channels_id_needs_no_subscription(api: Api, sent_to, read_from, channel_type) -> None:
    await send(api, channel_id=sent_to, channel_type=channel_type)
    assert await member_seqs(api, channel_id=read_from, channel_type=channel_type) == [1]


async def test_a_former_member_does_not_get_a_text_that_was_edited_in_later(api: Api) -> None:
    await create_group(api, "a", "b")
    message_id = (await send(api))["message_id"]
    await change_membership(api, "remove")
    async with AdminClient(api.url("")) as admin:
        await admin.edit_message("a", "g", 2, message_id, "secret")
        pages = [await admin.sync_messages(uid, "g", 2, newer=True, as_member=True) for uid in "ab"]
    assert [page.messages[0].payload for page in pages] == [b"secret", b'{"type":0}']


@pytest.mark.slow
@pytest.mark.parametrize(("absences_count", "first_seq"), [(MAX_ENDED_PERIODS, 1), (MAX_ENDED_PERIODS + 1, 3)])
async def test_the_server_remembers_a_limited_number_of_memberships(api: Api, absences_count, first_seq) -> None:
    for route in ("add", *("remove", "add") * absences_count):
        await change_membership(api, route)
        await send(api)
    assert await member_seqs(api) == list(range(first_seq, 2 * absences_count + 2, 2))


async def test_as_member_is_rejected_where_it_would_have_no_effect(api: Api) -> None:
    for fields, text in (({"pull_mode": 0}, "`pull_mode` 1"), ({"channel_id": "g____cmd"}, "command messages")):
        assert text in await api.refused("/channel/messagesync", GROUP | AS_MEMBER | fields)
