"""Runs the scenarios of a stage on several servers, which take turns in each row."""

import argparse
import asyncio
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager

from benchmarks.in_turns.back_end import EventBackEnd
from benchmarks.in_turns.measuring import Load, Result
from benchmarks.in_turns.report import Report
from benchmarks.in_turns.scenarios import Measurement, Scenario
from benchmarks.in_turns.site import Site
from benchmarks.in_turns.stages import Stage
from benchmarks.servers import Installation, Server


class Turns:
    """Measures the selected rows into a report. A failure only costs the rows that depend on it, on that server."""

    def __init__(self, report: Report, options: argparse.Namespace) -> None:
        self._report = report
        self._options = options

    async def run(self, scenarios: Sequence[Scenario], servers: Sequence[Server]) -> None:
        for stage in dict.fromkeys(scenario.stage for scenario in scenarios):
            staged = [scenario for scenario in scenarios if scenario.stage == stage]
            suitable = [server for server in servers if any(scenario.supports(server) for scenario in staged)]
            if stage.is_exclusive:
                for server in suitable * self._options.rounds:
                    await self._run_stage(stage, staged, [server], rounds_count=1)
            else:
                await self._run_stage(stage, staged, suitable, self._options.rounds)

    async def _run_stage(
        self, stage: Stage, scenarios: Sequence[Scenario], servers: Sequence[Server], rounds_count: int
    ) -> None:
        sites: list[Site] = []

        async def start(server: Server) -> None:
            titles = [title for each in scenarios if each.supports(server) for title in self._selected(each)]
            with self._failing(server, titles):
                back_end = stack.enter_context(EventBackEnd())
                config, workers = stage.config(server, back_end.url), self._options.workers
                installation = Installation(
                    server, self._options.nodes, config, workers=workers if server.is_wukong else None
                )
                stack.callback(installation.close)
                await asyncio.to_thread(installation.start)
                await asyncio.to_thread(installation.settle)
                site = Site(installation, stage, back_end, self._options.seconds, rounds_count)
                await site.meter.calibrate()
                sites.append(site)

        async with AsyncExitStack() as stack:
            await asyncio.gather(*map(start, servers))
            sites.sort(key=lambda site: servers.index(site.installation.server))
            for scenario in scenarios:
                suitable = [site for site in sites if scenario.supports(site.installation.server)]
                await self._run_scenario(scenario, suitable, rounds_count)

    async def _run_scenario(self, scenario: Scenario, sites: Sequence[Site], rounds_count: int) -> None:
        runs = {site: scenario.run(site) for site in sites}
        remaining = self._selected(scenario)
        measurements: dict[Site, Measurement] = {}

        async def prepare_next_row(site: Site) -> None:
            with self._failing(site.installation.server, remaining):
                measurement = await anext(runs[site])
                if not isinstance(measurement, Result):
                    await site.meter.wait_until_quiet()
                measurements[site] = measurement

        try:
            prepared = list(sites)
            for title in scenario.titles:
                measurements.clear()
                await asyncio.gather(*map(prepare_next_row, prepared))
                prepared = [site for site in prepared if site in measurements]
                if title in remaining:
                    for site in prepared * rounds_count:
                        await self._measure(title, site, measurements[site])
                    remaining.remove(title)
                if not remaining:
                    break
        finally:
            for site, run in runs.items():
                await run.aclose()
                await site.disconnect()

    async def _measure(self, title: str, site: Site, measurement: Measurement) -> None:
        server = site.installation.server
        if self._report.has_failed(title, server):
            return
        with self._failing(server, [title]):
            if isinstance(measurement, Load):
                result = await site.meter.measure(measurement, site.seconds)
            else:
                result = measurement if isinstance(measurement, Result) else await measurement()
            self._report.add(title, server, result)
            print(f"{server.name}: {title}: {result.value:,.2f} {result.unit}", file=sys.stderr, flush=True)

    def _selected(self, scenario: Scenario) -> list[str]:
        return scenario.select(self._options.only)

    @contextmanager
    def _failing(self, server: Server, titles: Iterable[str]) -> Iterator[None]:
        """Record an error as the result of these rows. servers.py raises SystemExit."""
        try:
            yield
        except (Exception, SystemExit) as error:
            while isinstance(error, ExceptionGroup):
                error = error.exceptions[0]
            for title in titles:
                self._report.add_failure(title, server, f"{type(error).__name__}: {error}")
                print(f"{server.name}: {title}: failed with {error!r}", file=sys.stderr, flush=True)
