"""A request about one user or chat reads as many rows on a site with ten times as many strangers."""

import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.api.strangers.exempt import GROWING, NOT_GROWING
from tests.api.strangers.requests import OPERATIONS, client_packets, endpoints, user_calls
from tests.api.strangers.site import TOKEN, Circle, CountingStore, FakeIndex, Site, running_site
from tests.support.waiting import run_pending
from wukong.api.user_calls.table import CALLS

Reads = dict[tuple[str, int, str], Counter[str]]
"""The state of the caches, and the number and name of a request -> its reads."""


def has_data(response: Any) -> bool:
    """Whether a response has more than a status or empty lists."""
    if not isinstance(response, dict):
        return bool(response)
    lists = [value for value in response.values() if isinstance(value, list)]
    return any(lists) if lists else any(value for name, value in response.items() if name != "status")


async def count_requests(site: Site, own: Circle, strangers: list[Circle], caches: str) -> Reads:
    for circle in (*strangers, own):
        await site.stack.log_in(circle.alice, TOKEN)
    await run_pending()
    reads, entries = {}, site.stack.log.entries
    requests = (*user_calls(site, own), *client_packets(site, own), *endpoints(site, own))
    for number, (name, request) in enumerate(requests):
        if caches == "cold":
            site.drop_caches()
        site.store.reads, entry_count = Counter(), len(entries)
        response = await request()
        # Some of the work follows the response, such as copies to other slots.
        await run_pending()
        assert len(entries) > entry_count or has_data(response), f"{name} has neither changed nor found anything"
        reads[caches, number, name] = site.store.reads.copy()
    return reads


async def count_site(stranger_count: int, directory: Path) -> Reads:
    """Count the reads of all requests on a running site, and on a copy that has just started."""
    store, index = CountingStore(), FakeIndex()
    own, strangers = Circle(0), [Circle(number + 1) for number in range(stranger_count)]
    async with running_site(store, index, directory / "files") as site:
        # Strangers have both older and newer data.
        for circle in (*strangers[::2], own, *strangers[1::2]):
            await circle.add_data(site)
        copied_store = CountingStore(dict(store.scan(b"", b"\xff")))
        copied_files = shutil.copytree(directory / "files", directory / "copy")
        reads = await count_requests(site, own, strangers, "warm")
    async with running_site(copied_store, index, copied_files) as site:
        return reads | await count_requests(site, own, strangers, "cold")


@pytest.mark.slow
async def test_no_request_reads_more_on_a_site_with_ten_times_as_many_strangers(tmp_path: Path) -> None:
    small, large = await count_site(2, tmp_path / "small"), await count_site(20, tmp_path / "large")
    changes = [f"{key}: {dict(reads)} -> {dict(large[key])}" for key, reads in small.items() if reads != large[key]]
    assert not changes, "\n".join(changes)
    assert not CALLS.keys() - {name for _, _, name in small}, "add an example of each new call to user_calls"


def test_each_exempt_endpoint_exists_and_has_one_reason() -> None:
    assert not (GROWING | NOT_GROWING) - OPERATIONS.keys()
    assert not GROWING & NOT_GROWING
