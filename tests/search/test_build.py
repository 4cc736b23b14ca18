"""A new index gets the newest messages first, and says which period it covers. Uses a real search process."""

import asyncio
import json
import os
import random
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.search.environment import DAY_S, SearchEnvironment
from tests.support.waiting import TIMEOUT_S, run_pending, until
from wukong.api.data.text_search import TextQuery
from wukong.channel.commands import PutChannel
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.errors import SearchIncomplete
from wukong.search import build, indexer
from wukong.search.index import FORMAT
from wukong.search.messages import SearchQuery
from wukong.store.own_files import INDEX_STATE_FILE
from wukong.util import supervisor
from wukong.util.tasks import cancel_and_wait
from wukong.util.work_queue import TimeSlice

pytestmark = pytest.mark.slow

GROUPS = [ChannelId(2, f"g{number}") for number in range(6)]
AGES_DAYS = [600, 100, 20, 3, 0.5]
"""One message for each pass."""


class Gate:
    """Holds the build before its pass number `passes`."""

    def __init__(self) -> None:
        self.passes = 0
        self.index_next_page = build.index_next_page

    async def __call__(self, node, feed, at, pace):
        if at.passes_done < self.passes:
            return await self.index_next_page(node, feed, at, pace)
        await asyncio.sleep(0.01)
        return at


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch) -> Gate:
    monkeypatch.setattr(build, "index_next_page", gate := Gate())
    monkeypatch.setattr(indexer, "SMALL_BUILD_S", 0)
    monkeypatch.setattr(indexer, "BUILD_CHECKPOINT_INTERVAL_S", 0.02)
    monkeypatch.setattr(supervisor, "RESTART_DELAYS_S", (0.0,))
    return gate


@pytest.fixture
async def env(tmp_path: Path) -> AsyncIterator[SearchEnvironment]:
    """A node without an index."""
    env = SearchEnvironment(tmp_path / "search")
    await env.stack.start(Settings(format=NEWEST_FORMAT))
    for group in GROUPS:
        await env.stack.execute(group.id, PutChannel(group, None, ["u0"]))
    yield env
    await cancel_and_wait([env.life])


async def build_passes(env: SearchEnvironment, gate: Gate, passes: int) -> None:
    gate.passes = passes
    env.feed._is_needed.set()
    await until(lambda: env.feed._is_open.is_set() and env.feed.complete_ratio >= passes / len(AGES_DAYS))


async def test_each_pass_makes_older_messages_searchable_and_no_page_looks_complete_before_the_last(
    env: SearchEnvironment, gate: Gate
) -> None:
    await env.import_texts(GROUPS[0], [(days, "noon") for days in AGES_DAYS])
    await build_passes(env, gate, 0)
    with pytest.raises(SearchIncomplete):
        await env.texts.find_page(TextQuery("noon", "u0"))

    for passes in range(1, 5):
        await build_passes(env, gate, passes)
        page = await env.texts.find_page(TextQuery("noon", "u0"))
        assert [hit.message.message_seq for hit in page.hits] == [5, 4, 3, 2][:passes]
        assert (page.is_incomplete, page.next_order) == (True, page.hits[-1].order)
        for query in (TextQuery("noon", "u0", before_order=page.next_order), TextQuery("lunch")):
            with pytest.raises(SearchIncomplete):
                await env.texts.find_page(query)

    await build_passes(env, gate, 5)
    rest = await env.texts.find_page(TextQuery("noon", "u0", before_order=page.next_order))
    assert ([hit.message.message_seq for hit in rest.hits], rest.next_order, rest.is_incomplete) == ([1], 0, False)
    assert len((await env.feed.search(SearchQuery("noon"))).hits) == 5, "no message is indexed twice"


async def test_a_search_within_the_indexed_period_is_complete_during_the_build(
    env: SearchEnvironment, gate: Gate
) -> None:
    await env.import_texts(GROUPS[0], [(days, "noon") for days in AGES_DAYS])
    await build_passes(env, gate, 2)
    await env.send(GROUPS[0], "u0", "noon")
    since = env.stack.clock.ms // 1000 - 7 * DAY_S
    assert await env.find("noon", "u0", since=since) == [("g0", 6), ("g0", 5), ("g0", 4)]


async def test_a_message_is_indexed_once_although_later_ones_have_older_timestamps(
    env: SearchEnvironment, gate: Gate
) -> None:
    ages = [0.5, 600, 3, 100, 0.5, 20, 0.5]
    await env.import_texts(GROUPS[0], [(days, "noon") for days in ages])
    await build_passes(env, gate, 5)
    assert sorted(hit.seq for hit in (await env.feed.search(SearchQuery("noon"))).hits) == [*range(1, 8)]


async def test_text_that_is_recalled_while_the_build_reads_a_channel_that_is_behind_leaves_the_index(
    env: SearchEnvironment, gate: Gate
) -> None:
    await build_passes(env, gate, 0)
    feed, pace = env.feed._feed, TimeSlice()
    # With the lock, only this test builds and catches up.
    async with env.feed._working:
        await env.import_texts(GROUPS[0], [(0.5, "secret"), (0.5, "noon")])
        # A search asks for the highest indexed seq, and gets the response only after the build and the recall.
        os.kill(feed.process.child.pid, signal.SIGSTOP)
        try:
            search = asyncio.ensure_future(feed.complete_channels([GROUPS[0]]))
            await run_pending()
            position = replace(env.feed._checkpoint.build, slot=env.stack.node.slot(GROUPS[0].id))
            page = asyncio.ensure_future(gate.index_next_page(env.stack.node, feed, position, pace))
            await run_pending()
            await env.change(GROUPS[0], 1, None)
        finally:
            os.kill(feed.process.child.pid, signal.SIGCONT)
        await asyncio.gather(search, page)
    await build_passes(env, gate, 5)
    await env.feed.purge(TIMEOUT_S)
    assert env.words_on_disk(["secret", "noon"]) == ["noon"]


async def test_an_unfinished_index_has_a_format_that_version_0_9_rejects(env: SearchEnvironment, gate: Gate) -> None:
    await env.import_texts(GROUPS[0], [(days, "noon") for days in AGES_DAYS])

    def stored() -> dict:
        return json.loads((env.folder / INDEX_STATE_FILE).read_text())

    await build_passes(env, gate, 2)
    await until(lambda: stored()["since"])
    assert stored()["format"] != FORMAT
    await build_passes(env, gate, 5)
    await until(lambda: stored()["format"] == FORMAT)


async def test_a_build_finds_everything_despite_crashes_imports_edits_and_timestamps_that_go_backwards(
    env: SearchEnvironment, gate: Gate, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(build, "CHANNELS_PER_PAGE", 1)
    monkeypatch.setattr(build, "_MESSAGES_PER_READ", 2)
    texts: dict[ChannelId, list[str]] = {group: [] for group in GROUPS}

    async def import_some(group: ChannelId, count: int) -> None:
        ages = sorted((random.choice(AGES_DAYS) * random.uniform(0.9, 1.1) for _ in range(count)), reverse=True)
        ages[random.randrange(count)] = random.choice(AGES_DAYS) * random.uniform(0.9, 1.1)
        await env.import_texts(group, [(days, "lunch") for days in ages])
        texts[group] += ["lunch"] * count

    async def act() -> None:
        group, step = random.choice(GROUPS), random.random()
        # A channel accepts imports only until its first own message.
        if step < 0.6 and group in GROUPS[:3]:
            await import_some(group, 3)
        elif step < 0.6:
            await env.send(group, "u0", "lunch")
            texts[group].append("lunch")
        else:
            at = random.randrange(len(texts[group]))
            await env.change(group, at + 1, "noon")
            texts[group][at] = "noon"

    for group in GROUPS:
        await import_some(group, 12)
    for passes in range(1, 5):
        await build_passes(env, gate, passes)
        gate.passes += 1
        for _ in range(5):
            await act()
        async with env.outage():
            for _ in range(5):
                await act()
    await env.until_complete()

    for word in ("lunch", "noon"):
        expected = [(group.id, seq) for group in GROUPS for seq, text in enumerate(texts[group], 1) if text == word]
        assert sorted(await env.find(word, "u0")) == expected
