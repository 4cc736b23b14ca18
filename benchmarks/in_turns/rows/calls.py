"""User calls, over the connection and forwarded by a backend. Many users take turns, because each has a rate limit."""

import itertools
import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from benchmarks.in_turns.checks import check
from benchmarks.in_turns.clients import JsonRpcClient
from benchmarks.in_turns.measuring import CALLERS_COUNT, Load
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import Site, for_each, retrying, text
from wukong.constants import GROUP

HISTORY_LENGTH = 1_000

type Call = Callable[..., Awaitable[Any]]
"""Makes a call with a name and fields for one user."""


async def connect_callers(site: Site, uids: list[str]) -> Callable[[int], Call]:
    """Connect users, and share them out among the callers. The result picks the next user of a caller."""
    clients = await site.connect(uids, JsonRpcClient)
    turns = [itertools.cycle(clients[caller::CALLERS_COUNT]) for caller in range(CALLERS_COUNT)]

    def call(client: JsonRpcClient, name: str, **body: object) -> Awaitable[Any]:
        return retrying(partial(client.call, name, **body))

    return lambda caller: partial(call, next(turns[caller]))


def forwarding_callers(site: Site, uids: list[str]) -> Callable[[int], Call]:
    """Like `connect_callers`, for calls that the backend forwards."""

    def call(uid: str, name: str, **body: object) -> Awaitable[Any]:
        return site.post("/user/call", uid=uid, call=name, body=body)

    return lambda _: partial(call, random.choice(uids))


@scenario(
    "Call `sync`, all of {chats:,} chats",
    "Call `sync`, no change in {chats:,} chats",
    "Forwarded call `sync`, all of {chats:,} chats",
    inputs=[{"users": 64, "chats": 20}, {"users": 16, "chats": 1_000}],
    needs_wukong=True,
)
async def chat_lists(site: Site, users: int, chats: int) -> Rows:
    writer, *uids = site.new_uids(1 + users)
    groups = await for_each(range(chats), lambda _: site.create_group([writer, *uids]))
    await for_each(groups, lambda group: site.api_send(writer, group, GROUP, text()))
    connected = await connect_callers(site, uids)

    async def read_tags(call: Call) -> str:
        found, page = [], {"more": True}
        while page["more"]:
            page = await call("sync", have="".join(chat["tag"] for chat in found))
            found += page["chats"]
        right = {chat["channel_id"] for chat in found if chat["unread"] == 1 and chat["message"]}
        check(len(right) == len(found) == chats, f"{len(right)} of {chats} chats are listed correctly")
        return "".join(chat["tag"] for chat in found)

    async def read_changes(caller: int) -> None:
        call, tags = next(turns[caller])
        page = await call("sync", have=tags)
        check(not page["chats"] and not page["gone"], "an unchanged list has changes")

    yield Load(lambda caller: read_tags(connected(caller)))
    calls = [connected(at % CALLERS_COUNT) for at in range(users)]
    known = list(zip(calls, await for_each(calls, read_tags, CALLERS_COUNT), strict=True))
    turns = [itertools.cycle(known[caller::CALLERS_COUNT]) for caller in range(CALLERS_COUNT)]
    yield Load(read_changes)
    forwarded = forwarding_callers(site, uids)
    yield Load(lambda caller: read_tags(forwarded(caller)))


@scenario(
    "Call `history`, 20 messages",
    "Call `history`, 100 messages",
    "Forwarded call `history`, 20 messages",
    "Forwarded call `history`, 100 messages",
    "Call `read`",
    "Call `react`",
    needs_wukong=True,
)
async def one_chat(site: Site) -> Rows:
    writer, *uids = site.new_uids(1 + 16 * CALLERS_COUNT)
    chat = {"channel_id": await site.create_history([writer, *uids], HISTORY_LENGTH), "channel_type": GROUP}
    connected = await connect_callers(site, uids)
    messages = await site.history(writer, chat["channel_id"], 0, 100)
    numbers = itertools.count()
    last_reads: dict[int, tuple[Call, int]] = {}

    async def read_page(callers: Callable[[int], Call], limit: int, caller: int) -> None:
        last = random.randint(limit, HISTORY_LENGTH)
        page = await callers(caller)("history", **chat, below=last + 1, limit=limit, counts=0)
        seqs = [message["message_seq"] for message in page["messages"]]
        check(seqs == [*range(last - limit + 1, last + 1)], "a page is wrong")

    async def mark_read(caller: int) -> None:
        # Each user's position moves forward with nearly every call.
        call, seq = connected(caller), min(1 + 2 * next(numbers) // len(uids), HISTORY_LENGTH)
        await call("read", **chat, seq=seq)
        last_reads[caller] = call, seq

    async def verify_read() -> None:
        for call, seq in last_reads.values():
            [entry] = (await call("sync"))["chats"]
            check(entry["read_seq"] == seq, f"a read position is {entry['read_seq']} instead of {seq}")

    async def react(caller: int) -> None:
        message_id = str(random.choice(messages)["message_id"])
        await connected(caller)("react", **chat, message_id=message_id, emoji=str(next(numbers) % 7), may_be_repeat=1)

    async def verify_reactions() -> None:
        page = await connected(0)("history", **chat, limit=len(messages), counts=0)
        check(any(message.get("reactions") for message in page["messages"]), "no message has a reaction")

    for callers, limit in itertools.product((connected, forwarding_callers(site, uids)), (20, 100)):
        yield Load(partial(read_page, callers, limit))
    yield Load(mark_read, verify=verify_read)
    yield Load(react, verify=verify_reactions)
