"""The parts of benchmarks/in_turns that its figures depend on. test_benchmarks.py runs all its rows."""

import argparse
from collections.abc import AsyncIterator
from contextlib import closing

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from benchmarks.in_turns.checks import check
from benchmarks.in_turns.light_http import LightClient
from benchmarks.in_turns.measuring import RATE, Load, Result
from benchmarks.in_turns.report import Report
from benchmarks.in_turns.rows import SCENARIOS
from benchmarks.in_turns.scenarios import GROUPS, Rows, Scenario
from benchmarks.in_turns.site import Site
from benchmarks.in_turns.stages import SHARED
from benchmarks.in_turns.turns import Turns
from benchmarks.servers import ROOT, SERVE, Server

OURS = Server("ours", SERVE, ROOT)
THEIRS = Server("theirs", ["false"], None, is_v3=True)


def cells_by_title(report: Report) -> dict[str, list[str]]:
    lines = (line[2:-2].split(" | ") for line in report.format().splitlines() if line.startswith("|"))
    return {title: cells for title, *cells in lines}


def test_a_ratio_is_the_median_of_the_rounds_and_is_above_1_if_ours_is_better() -> None:
    report = Report([OURS, THEIRS], {"group": ["rate", "latency", "only ours"]})
    for our, their in ((1_040, 1_000), (3_000, 500), (4_000, 2_000)):
        report.add("rate", OURS, Result(our, RATE, cpu_us=100, is_generator_bound=our == 4_000))
        report.add("rate", THEIRS, Result(their, RATE, cpu_us=300))
    report.add("latency", OURS, Result(2, "ms", cpu_us=400))
    report.add("latency", THEIRS, Result(8, "ms", cpu_us=100))
    report.add("only ours", OURS, Result(5, RATE))
    rows = cells_by_title(report)
    rates = ["3,000 /s\\* (1,040 to 4,000)", "1,000 /s (500 to 2,000)"]
    assert rows["rate"] == [*rates, "2 (1.04 to 6)", "100 µs", "300 µs", "3"]
    assert rows["latency"] == ["2 ms", "8 ms", "4", "400 µs", "100 µs", "0.25"]
    assert rows["only ours"] == ["5 /s", ""]


def test_a_word_selects_a_group_or_else_the_titles_that_contain_it() -> None:
    def select(*words: str) -> list[str]:
        return [title for scenario in SCENARIOS for title in scenario.select(words)]

    assert select("Logins", "API sends, 16") == ["API sends, 16 at a time", *select("Logins, 5")]
    assert "Edit, 64 bytes" in select("messages")
    assert "/channel/messagesync, 20 messages" not in select("messages")
    titles = select(*GROUPS)
    assert len(set(titles)) == len(titles) == sum(len(scenario.titles) for scenario in SCENARIOS)


@pytest.mark.slow
async def test_a_failure_costs_only_the_rows_that_depend_on_it() -> None:
    async def run(site: Site) -> Rows:
        async def fail() -> None:
            check(False, "the result is wrong")

        send = await site.connect_pairs(1)
        yield Load(send, verify=fail)
        yield Load(send)
        await site.post("/absent")
        yield Load(send)

    titles = ["wrong", "right", "unprepared"]
    report = Report([OURS, THEIRS], {"reads": titles})
    options = argparse.Namespace(only=["reads"], nodes=1, workers=None, rounds=2, seconds=0.05)
    await Turns(report, options).run([Scenario(titles, run, "reads", SHARED, needs_wukong=False)], [OURS, THEIRS])
    rows = cells_by_title(report)
    assert [rows[title][0] == "failed" for title in titles] == [True, False, True]
    assert [rows[title][1] for title in titles] == ["failed"] * 3
    assert report.failures["wrong", "ours"] == "WrongResult: the result is wrong"


@pytest.fixture
async def echo_url() -> AsyncIterator[str]:
    """A server that responds with the request's body many times, in chunks. After /last, it closes the connection."""

    async def echo(request: web.BaseRequest) -> web.StreamResponse:
        body, response = await request.read(), web.StreamResponse(status=201)
        if request.path == "/last":
            response.force_close()
        await response.prepare(request)
        for _ in range(3):
            await response.write(body * 100_000)
        return response

    async with RawTestServer(echo) as server:
        yield str(server.make_url(""))


async def test_the_light_client_reads_chunked_responses_and_replaces_closed_connections(echo_url: str) -> None:
    with closing(LightClient(echo_url)) as client:
        for path, body in (("/", b"one"), ("/last", b"two"), ("/", b"three")):
            assert await client.post(path, body) == (201, body * 300_000)
