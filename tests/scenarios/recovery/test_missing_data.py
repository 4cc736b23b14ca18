"""A site whose data is missing waits for it, instead of acknowledging messages as an empty site."""

import asyncio
import json
import os
import shutil
import urllib.error
from collections.abc import Callable
from pathlib import Path

import pytest
from typer.testing import CliRunner

from tests.support.http import open_api, payload_of
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.cli.main import app
from wukong.cluster.founding_guard import START_EMPTY_FILE

pytestmark = pytest.mark.slow


def ask(server: ServerProcess, path: str) -> tuple[int, str]:
    try:
        with server.open(path, 3.0) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.reason
    except OSError:
        return 0, ""


async def history(server: ServerProcess) -> list[bytes]:
    async with open_api(server.http_url) as api:
        return [payload_of(each) for each in await api.history("bob", "alice", kind=1)]


async def test_a_site_waits_for_its_data_until_that_returns_or_the_operator_starts_over(
    own_server: Callable[..., ServerProcess], tmp_path: Path
) -> None:
    server = own_server("site")
    server.settings |= {"tokenAuthOn": True, "wukong": {"trustedProxies": ["127.0.0.1"]}}
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.send("alice", "bob", b"early", kind=1)
    await asyncio.to_thread(server.stop)
    disk = shutil.move(server.data_dir, tmp_path / "unmounted")

    async def launch_without_data() -> None:
        server.launch()
        await until(lambda: "has had data before" in ask(server, "/health")[1])

    await launch_without_data()
    assert "data is missing" in (ready := ask(server, "/readyz")[1]) and str(tmp_path) not in ready
    assert ask(server, "/message/send")[0] == 503
    (problem,) = json.loads(ask(server, "/cluster/status")[1])["troubles"]
    assert START_EMPTY_FILE in problem["text"] and "bring back its data" in problem["advice"]
    assert START_EMPTY_FILE in server.log_path.read_text()
    await asyncio.to_thread(server.stop)
    assert os.listdir(server.data_dir) == [], "a restore needs an empty directory"
    check = await asyncio.to_thread(CliRunner().invoke, app, ["config", "check", str(server.directory / "wk.yaml")])
    assert check.exit_code != 0 and "has had data before" in " ".join(check.output.split())

    server.data_dir.rmdir()
    shutil.move(disk, server.data_dir)
    await asyncio.to_thread(server.start)
    assert await history(server) == [b"early"]
    await asyncio.to_thread(server.stop)

    shutil.rmtree(server.data_dir)
    server.data_dir.mkdir()
    (server.data_dir / START_EMPTY_FILE).touch()
    await asyncio.to_thread(server.start)
    assert await history(server) == []
    assert not (server.data_dir / START_EMPTY_FILE).exists()
