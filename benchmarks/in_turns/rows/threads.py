"""Rows for threads: replies, summaries, and opening chats and threads of different sizes."""

import random
from functools import partial

from benchmarks.in_turns.checks import check
from benchmarks.in_turns.measuring import Load
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import Site, for_each, text
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import GROUP, THREAD

MEMBERS_COUNT = 20
PAGE_COUNT = 20


async def create_roots(site: Site, uid: str, group: str, count: int) -> list[int]:
    sent = await for_each(range(count), lambda _: site.api_send(uid, group, GROUP, text()))
    return sorted(each["message_id"] for each in sent)


def thread_id(group: str, root_id: int) -> str:
    return Thread(ChannelId(GROUP, group), root_id).id


@scenario(
    f"Message in a group of {MEMBERS_COUNT}, for comparison", f"Reply in one of {PAGE_COUNT} threads of that group"
)
async def replies(site: Site) -> Rows:
    members = site.new_uids(MEMBERS_COUNT)
    group, clients = await site.create_group(members), await site.connect(members)
    threads = [thread_id(group, each) for each in await create_roots(site, members[0], group, PAGE_COUNT)]

    async def send(channel_ids: list[str], channel_type: int, caller: int) -> None:
        sender = clients[caller % MEMBERS_COUNT]
        await site.deliver(sender, random.choice(channel_ids), channel_type, set(members) - {sender.uid}, text())

    yield Load(partial(send, [group], GROUP))
    yield Load(partial(send, threads, THREAD))


async def create_threads(site: Site, count: int) -> tuple[str, str, list[int]]:
    """Create a group with this many threads of one reply, but `count` replies in the newest.

    Returns the author of the roots, the group, and the ids of the roots."""
    author, replier = site.new_uids(2)
    group = await site.create_group([author, replier])
    roots = await create_roots(site, author, group, count)
    for targets in (roots[:-1], roots[-1:] * count):
        await for_each(targets, lambda root: site.api_send(replier, thread_id(group, root), THREAD, text()))
    return author, group, roots


@scenario(
    f"/channel/thread/summaries, {PAGE_COUNT} of {{count:,}} threads",
    f"/channel/messagesync, {PAGE_COUNT} of {{count:,}} replies",
    inputs=[{"count": PAGE_COUNT}, {"count": 10_000}],
)
async def routes(site: Site, count: int) -> Rows:
    reader, group, roots = await create_threads(site, count)
    chat = {"login_uid": reader, "channel_id": group, "channel_type": GROUP}

    async def summarize(_: int) -> None:
        ids = list(map(str, random.sample(roots, PAGE_COUNT)))
        found = await site.post("/channel/thread/summaries", **chat, root_message_ids=ids, include_last_reply=1)
        check([each["root_message_id"] for each in found["summaries"]] == ids, "the summaries are wrong")

    async def read(_: int) -> None:
        thread = {"channel_id": thread_id(group, roots[-1]), "channel_type": THREAD}
        page = (await site.post("/channel/messagesync", **chat | thread, limit=PAGE_COUNT))["messages"]
        check(len(page) == PAGE_COUNT and page[-1]["message_seq"] == count, "a page is wrong")

    yield Load(summarize)
    yield Load(read)


@scenario(
    "Forwarded call `history`, a chat with {count:,} threads",
    "Forwarded call `history`, a thread with {count:,} replies",
    "Forwarded call `threads`, unread ones among {count:,}",
    inputs=[{"count": PAGE_COUNT}, {"count": 10_000}],
    needs_wukong=True,
)
async def calls(site: Site, count: int) -> Rows:
    reader, group, roots = await create_threads(site, count)

    async def call(name: str, items: str, _: int, **fields: object) -> None:
        body = {"channel_id": group, "channel_type": GROUP, "limit": PAGE_COUNT, **fields}
        page = await site.post("/user/call", uid=reader, call=name, body=body)
        check(len(page[items]) == PAGE_COUNT, "a page isn't full")

    yield Load(partial(call, "history", "threads"))
    yield Load(partial(call, "history", "messages", thread_root_message_id=str(roots[-1])))
    yield Load(partial(call, "threads", "threads", unread=True))
