"""Listing and discarding the queues of the webhook, bots and plugins, and what retention leaves for them."""

from collections.abc import AsyncIterator

import pytest

from tests.api.calls import Api
from tests.api.retention_calls import OTHER, G, keep, run
from tests.support.stack import Stack
from wukong.api.admin import backlogs
from wukong.channel.commands import (
    OP_SET,
    AddDeadLetter,
    AdvanceWebhooks,
    BindBot,
    CountDroppedEvents,
    PutChannel,
    SendMessage,
    SetFollowers,
)
from wukong.channel.integrations.webhooks import NOTIFY, OFFLINE
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings

ALL = {"webhook": 600, "refused": 1, "dropped": 4, "bot:helper": 300, "plugin:index": 600}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """An API with 300 messages in each of two groups, of which the first has a bot. Nothing is delivered."""
    stack = await Stack().start(Settings(webhook_on=True, format=NEWEST_FORMAT))
    async with Api(stack) as opened:
        await stack.use_cases.slots.execute_in_slot(0, BindBot("helper", OP_SET, url="http://127.0.0.1/unused"))
        for slot in range(stack.node.slot_count):
            await stack.node.execute(slot, SetFollowers(1, ["1 index", "2 index"]))
        for group, members in ((G, ["alice", "helper"]), (OTHER, ["alice", "bob"])):
            await stack.execute(group.id, PutChannel(group, None, members))
            for _ in range(300):
                await stack.execute(group.id, SendMessage(group, False, "alice", b"hi"))
        await stack.execute(G.id, AddDeadLetter(NOTIFY, 1, 5, "HTTP 400", None))
        await stack.execute(G.id, CountDroppedEvents(4))
        stack.clock.ms += 60_000
        yield opened


async def entries(api: Api) -> dict[str, int]:
    return {each["queue"]: each["entries"] for each in (await api.get("/backlog"))["backlogs"]}


async def discard(api: Api, queue: str) -> list[int]:
    """Returns the count of each request."""
    answers = [await api.post("/backlog/discard", {"queue": queue})]
    while answers[-1]["more"]:
        answers.append(await api.post("/backlog/discard", {"queue": queue}))
    return [each["entries"] for each in answers]


async def test_each_queue_is_listed_and_discarded_on_its_own_while_all_other_changes_are_refused(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlogs, "RUN_LIMIT_S", 0)
    api.stack.node.backpressure.refuse_growth("the disk is full", only_deletions=True)
    ages_s = {each["queue"]: each["oldest_s"] for each in (await api.get("/backlog"))["backlogs"]}
    assert ages_s == {"webhook": 60, "refused": 0, "dropped": 0, "bot:helper": 60, "plugin:index": 60}
    left = dict(ALL)
    for queue, count in ALL.items():
        assert await entries(api) == left
        counts = await discard(api, queue)
        assert sum(counts) == left.pop(queue)
        assert len(counts) > 1 or count < 300
    assert await entries(api) == {}
    assert len(api.stack.messages(G)) == 300


async def test_a_misspelled_queue_is_rejected(api: Api) -> None:
    for queue in ("", "webhooks", "webhook:a", "bot", "plugin:"):
        assert (await api.call("POST", "/backlog/discard", {"queue": queue})).status == 400
    assert await entries(api) == ALL


@pytest.mark.parametrize("last", ["webhook", "plugin:index", "bot:helper"])
async def test_retention_in_the_background_keeps_the_messages_that_wait_in_a_queue(api: Api, last: str) -> None:
    async def kept(*channels: ChannelId) -> list[int]:
        await api.stack.use_cases.retention._run_pass()
        return [len(api.stack.messages(channel)) for channel in channels]

    for channel in (G, OTHER):
        await keep(api, channel, count=290)
    for queue in sorted(ALL.keys() - {last}):
        await discard(api, queue)
    assert await kept(G, OTHER) == [300, 290 if last == "bot:helper" else 300]
    await run(api, OTHER)
    assert await kept(OTHER) == [290], "an operator's request does not wait"
    await discard(api, last)
    assert await kept(G) == [290]


@pytest.mark.parametrize("delivered", [NOTIFY, OFFLINE])
async def test_background_retention_waits_for_both_events_of_a_message(api: Api, delivered: int) -> None:
    await keep(api, OTHER, count=290)
    await discard(api, "plugin:index")
    await api.stack.execute(OTHER.id, AdvanceWebhooks(delivered, 1_000))
    await api.stack.use_cases.retention._run_pass()
    assert len(api.stack.messages(OTHER)) == 300
