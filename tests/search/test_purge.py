"""A purge removes deleted text from the files of the index. Uses a real search process."""

import asyncio
import json
from unittest.mock import Mock

import pytest

from tests.search.environment import SearchEnvironment
from tests.search.test_indexer import GROUPS, env  # noqa: F401 - a fixture
from tests.support.waiting import TIMEOUT_S
from wukong.channel.commands import EraseMessages, PutChannel, TrimMessages
from wukong.search import indexer, purge
from wukong.search.messages import DeleteMessages, RewriteRequest, SearchQuery
from wukong.search.process_client import SearchProcess
from wukong.util import supervisor

pytestmark = pytest.mark.slow

GROUP = GROUPS[0]
WORDS = ["trimmed", "edited", "recalled", "erased", "kept"]
REBUILT = "so it is deleted and built again"


@pytest.fixture
async def site(env: SearchEnvironment, monkeypatch: pytest.MonkeyPatch) -> SearchEnvironment:  # noqa: F811
    """An index that contains all words, each in the name of a file."""
    monkeypatch.setattr(supervisor, "RESTART_DELAYS_S", (0.0,))
    monkeypatch.setattr(indexer, "_RETRY_DELAY_S", 0.01)
    await env.stack.execute(GROUP.id, PutChannel(GROUP, None, ["u0"]))
    await env.until_complete()
    for word in WORDS:
        await env.send(GROUP, "u0", "", type=8, name=f"invoice {word}.pdf")
    await env.checkpoint_much_later()
    assert env.words_on_disk(WORDS) == WORDS
    return env


async def delete_words(site: SearchEnvironment) -> None:
    await site.change(GROUP, 2, "no file")
    await site.change(GROUP, 3, None)
    await site.stack.execute(GROUP.id, EraseMessages(GROUP, False, "u0", [4]))
    await site.stack.execute(GROUP.id, TrimMessages(GROUP, False, 1))


async def check_purged(site: SearchEnvironment) -> None:
    await site.until_found([(GROUP.id, 5)], "invoice")
    await site.commit()
    assert site.words_on_disk(WORDS) == ["kept"]


async def test_a_word_leaves_the_files_after_an_edit_a_recall_an_erasure_and_retention(site: SearchEnvironment) -> None:
    process = site.process
    await delete_words(site)
    await site.commit()
    assert [hit.seq for hit in (await site.feed.search(SearchQuery("invoice"))).hits] == [5]
    assert site.words_on_disk(WORDS) == WORDS

    await site.feed.purge(TIMEOUT_S)
    await check_purged(site)
    assert site.process is process


@pytest.mark.parametrize("cause", ["outage", "snapshot", "outage long ago"])
async def test_a_purge_covers_the_deletions_that_the_index_missed(
    site: SearchEnvironment, cause: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    if cause == "snapshot":
        with monkeypatch.context() as patch:
            patch.setattr(site.feed, "_feed", None)
            await delete_words(site)
        site.feed.handle_snapshot(site.stack.node.slot(GROUP.id))
    else:
        async with site.outage():
            await delete_words(site)
    if cause == "outage long ago":
        await site.checkpoint_much_later()

    await site.feed.purge(TIMEOUT_S)
    await check_purged(site)
    assert REBUILT not in caplog.text


async def test_a_purge_checks_only_the_channels_that_retention_has_trimmed_since_the_last_one(
    site: SearchEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    await delete_words(site)
    await site.checkpoint_much_later()
    counts = []
    for _ in range(2):
        monkeypatch.setattr(site.process, "send", send := Mock(wraps=site.process.send))
        await site.feed.purge(TIMEOUT_S)
        counts.append(sum(type(call.args[0]) is DeleteMessages for call in send.call_args_list))
        await site.checkpoint_much_later()
        async with site.outage():
            pass
        await site.until_complete()
    assert counts == [1, 0]


async def test_searches_find_all_messages_during_a_purge(site: SearchEnvironment) -> None:
    await delete_words(site)
    purging, count = asyncio.create_task(site.feed.purge(TIMEOUT_S)), 0
    while not purging.done():
        await site.send(GROUP, "u0", "noon")
        count += 1
        assert len(await site.find("noon")) == count
    await purging
    await check_purged(site)
    assert len(await site.find("noon")) == count


async def test_a_result_that_fails_its_verification_makes_the_node_build_a_new_index(
    site: SearchEnvironment, caplog: pytest.LogCaptureFixture
) -> None:
    await site.stack.execute(GROUP.id, EraseMessages(GROUP, False, "u0", [1, 2, 3, 4]))
    await site.checkpoint_much_later()
    async with site.outage():
        # tantivy takes the deleted documents from another file, so the copy differs from this description.
        meta = json.loads((site.folder / "meta.json").read_text())
        next(each for each in meta["segments"] if each["deletes"])["deletes"]["num_deleted_docs"] -= 1
        (site.folder / "meta.json").write_text(json.dumps(meta))
        old_files = {path.name for path in site.folder.glob("*.term")}

    await site.feed.purge(TIMEOUT_S)
    assert not old_files & {path.name for path in site.folder.iterdir()}
    assert "does not have the expected" in caplog.text
    assert REBUILT in caplog.text
    await check_purged(site)


@pytest.mark.usefixtures("idle_time")
@pytest.mark.parametrize(("crashes", "is_rebuilt"), [(1, False), (indexer.PURGE_ATTEMPTS_COUNT, True)])
async def test_a_purge_survives_a_crash_of_the_search_process_and_deletes_the_index_after_several(
    site: SearchEnvironment,
    crashes: int,
    is_rebuilt: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    ended, request = [], SearchProcess.request

    async def request_or_crash(process, make_request, timeout_s):
        if type(make_request(0)) is RewriteRequest and len(ended) < crashes:
            ended.append(process)
            process.child.end("the test ends it")
        return await request(process, make_request, timeout_s)

    monkeypatch.setattr(SearchProcess, "request", request_or_crash)
    await delete_words(site)
    await site.feed.purge(TIMEOUT_S)
    await check_purged(site)
    assert (len(set(ended)), REBUILT in caplog.text) == (crashes, is_rebuilt)


async def test_the_index_is_deleted_if_a_purge_would_miss_its_deadline(
    site: SearchEnvironment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(purge, "_rewrite", lambda *_: asyncio.Event().wait())
    await delete_words(site)
    await site.feed.purge(0.05)
    assert "(it took too long)" in caplog.text
    await check_purged(site)


async def test_the_index_is_deleted_if_no_search_process_starts(
    site: SearchEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(indexer, "PURGE_OPEN_TIMEOUT_S", 0.01)
    async with site.outage():
        await delete_words(site)
        await site.feed.purge(TIMEOUT_S)
        assert not list(site.folder.iterdir())
    await check_purged(site)
