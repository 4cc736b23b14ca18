"""Rows for the reads of a backend: history, chat lists, commands and online status."""

import asyncio
import itertools
import random
from collections.abc import Sequence
from functools import partial
from typing import Any

from benchmarks.in_turns.checks import check
from benchmarks.in_turns.measuring import CALLERS_COUNT, Load
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import Site, for_each, text
from wukong.constants import GROUP, PERSON

HISTORY_LENGTH = 1_000
FIRST_PAGE_COUNT = 20


@scenario("/channel/messagesync, 20 messages", "/channel/messagesync, 500 messages")
async def history(site: Site) -> Rows:
    reader = site.new_id()
    groups = await for_each(range(4), lambda _: site.create_history([site.new_id(), reader], HISTORY_LENGTH))

    async def read(limit: int, _: int) -> None:
        last = random.randint(limit, HISTORY_LENGTH)
        page = await site.history(reader, random.choice(groups), last, limit)
        check([message["message_seq"] for message in page] == [*range(last - limit + 1, last + 1)], "a page is wrong")

    yield Load(partial(read, 20))
    yield Load(partial(read, 500))


async def create_chats(site: Site, uids: Sequence[str], count: int) -> list[tuple[str, int]]:
    """Give each user this many chats with one unread message, half of them groups. Return their ids and types."""
    peers = site.new_uids(count // 2)
    groups = await for_each(peers, lambda peer: site.create_group([peer, *uids]))
    sends = [(peer, group, GROUP) for peer, group in zip(peers, groups, strict=True)]
    sends += [(peer, uid, PERSON) for peer in peers for uid in uids]
    newest_count = FIRST_PAGE_COUNT * len(uids)
    await for_each(sends[:-newest_count], lambda send: site.api_send(*send, text()))
    if count > FIRST_PAGE_COUNT:
        await asyncio.sleep(1)  # As in real lists, the first page is newer than the rest.
    await for_each(sends[-newest_count:], lambda send: site.api_send(*send, text()))
    await asyncio.sleep(1)  # WuKongIM v3 updates its lists in the background.
    return [*((group, GROUP) for group in groups), *((peer, PERSON) for peer in peers)]


@scenario(
    "/conversation/list, all of {chats:,} chats",
    "/conversation/list, first page of {chats:,} chats",
    "/conversation/sync, {chats:,} chats",
    "/message/sync, no commands in {chats:,} chats",
    "Clear an unread count, among {chats:,} chats",
    inputs=[{"users": 16, "chats": 20}, {"users": 2, "chats": 1_000}],
)
async def conversations(site: Site, users: int, chats: int) -> Rows:
    uids = site.new_uids(users)
    unread = list(itertools.product(await create_chats(site, uids, chats), uids))

    def check_list(found: list[Any], content: str) -> None:
        right = {chat["channel_id"] for chat in found if chat["unread"] == 1 and chat[content]}
        check(len(right) == len(found) == chats, f"{len(right)} of {chats} chats are listed correctly")

    async def read_list(uid: str) -> list[Any]:
        found, page = [], {"done": False}
        while not page["done"]:
            page = await site.post("/conversation/list", uid=uid, limit=200, cursor=page.get("next_cursor", ""))
            found += page["conversations"]
        return found

    async def list_all(caller: int) -> None:
        check_list(await read_list(uids[caller]), "last_message")

    async def list_first_page(caller: int) -> None:
        page = await site.post("/conversation/list", uid=uids[caller], limit=FIRST_PAGE_COUNT)
        check(len(page["conversations"]) == FIRST_PAGE_COUNT, "the first page isn't full")

    async def sync(caller: int) -> None:
        check_list(await site.post("/conversation/sync", uid=uids[caller], msg_count=1), "recents")

    async def sync_commands(caller: int) -> None:
        check(not await site.post("/message/sync", uid=uids[caller], limit=100), "there is a command that nobody sent")

    async def clear(_: int) -> None:
        (channel, channel_type), uid = unread.pop()
        await site.post("/conversations/clearUnread", uid=uid, channel_id=channel, channel_type=channel_type)

    async def verify_unread() -> None:
        count = sum(chat["unread"] for found in await for_each(uids, read_list) for chat in found)
        check(count == len(unread), f"{count} messages are unread instead of {len(unread)}")

    for operation in (list_all, list_first_page, sync, sync_commands):
        yield Load(operation, callers_count=users)
    yield Load(clear, callers_count=64, count=min(500, len(unread) // site.rounds_count), verify=verify_unread)


@scenario(
    "/message/sync, {each} commands",
    "/message/syncack, {each} commands",
    "Command message, {each} to each of {users} users",
    inputs=[{"users": 50, "each": 5}, {"users": 5, "each": 200}],
)
async def commands(site: Site, users: int, each: int) -> Rows:
    sender, *uids = site.new_uids(1 + users)
    groups = await for_each(uids, lambda uid: site.create_group([sender, uid]))
    bindings = [{"uid": uid, "channel_id": id_, "channel_type": GROUP} for uid, id_ in zip(uids, groups, strict=True)]
    await for_each(bindings, partial(site.post, "/message/cmd/bind"))
    targets = itertools.cycle(groups)
    # WuKongIM v3 only accepts an acknowledgment on the node that has returned the commands.
    nodes = {uid: at for at, uid in enumerate(uids)}
    # Apps don't ask twice for the same commands, so a user's pages differ.
    pages = itertools.cycle([(uid, limit) for limit in (each, each - 1) for uid in uids])
    unacknowledged: dict[str, int] = {}
    """The last seq that each user has fetched."""

    async def send(_: int) -> None:
        await site.api_send(sender, next(targets), GROUP, text(), header={"sync_once": 1})

    async def sync(uid: str, limit: int = each) -> None:
        found = await site.post_to(nodes[uid], "/message/sync", {"uid": uid, "limit": limit})
        check(len(found) == limit, f"/message/sync has returned {len(found)} of {limit} commands")
        unacknowledged[uid] = found[-1]["message_seq"]

    async def acknowledge(_: int) -> None:
        uid, seq = unacknowledged.popitem()
        await site.post_to(nodes[uid], "/message/syncack", {"uid": uid, "last_message_seq": seq})

    async def fill() -> None:
        """Let each user fetch a full page of commands."""
        if not unacknowledged:
            await for_each(range(users * each), send)
        await for_each(uids, sync)

    async def verify_empty() -> None:
        left = await for_each(uids, lambda uid: site.post("/message/sync", uid=uid, limit=each))
        check(not any(left), "/message/sync returns acknowledged commands")

    await fill()
    yield Load(lambda _: sync(*next(pages)), callers_count=min(users, CALLERS_COUNT))
    yield Load(acknowledge, callers_count=1, count=users, prepare=fill, verify=verify_empty)
    yield Load(send, count=users * each, verify=partial(for_each, uids, sync))


@scenario("/user/onlinestatus, list of 1", "/user/onlinestatus, list of 1,000")
async def online_status(site: Site) -> Rows:
    uids = site.new_uids(1_000)
    await site.connect(uids[::5])

    async def ask(asked: list[str], _: int) -> None:
        found = await site.post("/user/onlinestatus", asked)
        check({entry["uid"] for entry in found if entry["online"]} == set(asked[::5]), "the wrong users are online")

    yield Load(partial(ask, uids[:1]))
    yield Load(partial(ask, uids))
