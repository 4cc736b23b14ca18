"""Servers into which the tests import an export of WuKongIM v3."""

import asyncio
import json
import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import Result

from tests.cli.conftest import RunWukong
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess


def serve(directory: Path) -> Iterator[ServerProcess]:
    process = ServerProcess(directory, {"tokenAuthOn": True, "wukong": {"apiVersion": 3}})
    process.start()
    yield process
    assert process.stop() == 0 and process.complaints() == []


@pytest.fixture(scope="module")
def unused(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A server for the runs that must write nothing."""
    yield from serve(tmp_path_factory.mktemp("unused"))


@pytest.fixture
def fresh(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    yield from serve(tmp_path_factory.mktemp("fresh"))


def doubts_of(report: Any) -> dict[str, dict[str, int]]:
    """Return the counts of each cause by chat, or under "" if it names no chats."""
    return {
        each["cause"]: {chat["channel_id"]: chat["count"] for chat in each["chats"]} or {"": each["count"]}
        for each in report["doubts"]
    }


def make_state_of_0_15(directory: Path) -> None:
    """Delete from an import's saved progress what version 0.15 did not write."""
    with closing(sqlite3.connect(directory / "import.db", isolation_level=None)) as db:
        db.execute("DELETE FROM facts WHERE name NOT IN ('source', 'pass', 'ended')")


class Target:
    """A server, and runs of the command that share a state directory."""

    def __init__(self, wukong: RunWukong, api: Api, directory: Path) -> None:
        self._wukong, self.api, self.state = wukong, api, directory / "state"

    async def run(self, *options: str) -> Result:
        common = "import", "--to", self.api.base_url(), "--resume", self.state
        result = await asyncio.to_thread(self._wukong, *common, *options)
        assert "sample-" not in result.output, "tokens are never printed"
        return result

    async def report(self, *options: str, differs: bool = False) -> Any:
        """Return the JSON of a run. Its status and its verdict must follow from its differences and doubts."""
        result = await self.run(*options, "--json")
        assert result.exit_code in (0, 1) and "doubts" in result.stdout, result.output
        report = json.loads(result.stdout)
        faults = [each for each in report.get("channels", ()) if each["fault"]]
        assert bool(report["differences"] or faults) == differs, result.output
        assert result.exit_code == (differs or bool(report["doubts"])), result.output
        assert "--dry-run" in options or report["equal"] == (not result.exit_code)
        return report

    async def refusal(self, *options: str) -> str:
        result = await self.run(*options)
        assert result.exit_code != 0 and not self.state.exists()
        assert not (await self.api.get("/cluster/channels"))["data"]
        return result.stderr

    async def seqs(self, uid: str, channel_id: str = "lunch", kind: int = 2) -> list[int]:
        return [each["message_seq"] for each in await self.api.history(uid, channel_id, kind=kind)]


@pytest.fixture
async def target(wukong: RunWukong, fresh: ServerProcess, tmp_path: Path) -> AsyncIterator[Target]:
    async with open_api(fresh.http_url) as api:
        yield Target(wukong, api, tmp_path)


@pytest.fixture
async def empty(wukong: RunWukong, unused: ServerProcess, tmp_path: Path) -> AsyncIterator[Target]:
    async with open_api(unused.http_url) as api:
        yield Target(wukong, api, tmp_path)
