"""The random test of the JavaScript client, js/random/main.mjs, in real time with a server of its own for each seed.

SEEDS chooses the seeds, such as `7` or `1-100,205`. WUKONG_PACKAGE names the folder sdk/js of another client.
"""

import json
import os
import random
import shutil
import subprocess
from importlib.resources import files
from pathlib import Path

import pytest

from tests.scenarios.backups import started
from tests.scenarios.js_client.test_js_package import SECRET, SETTINGS, TOKEN, addresses, project  # noqa: F401
from tests.support.browser import CHROMIUM_OPTIONS, chromium_path
from tests.support.forkserver import run_wukong
from tests.support.ports import free_port
from tests.support.seeds import seeds
from tests.support.server import FixedPorts, changed, short_chat_pages
from wukong.constants import ALL_GRANTS

pytestmark = pytest.mark.timeout(300)
BROWSER_INTERVAL = 10
"""Seeds that are multiples of this number run in Chromium."""
MINI_PROGRAM_DIGIT = 6
"""Seeds that end in this digit run in the stand-in for WeChat."""


class Operator:
    """The operator of the server. The script prints the name of a method, and waits for a line."""

    def __init__(self, server: FixedPorts) -> None:
        self._server = server
        self._backups = server.directory / "backups"
        self._snapshot = server.directory / "snapshot"

    def back_up(self) -> None:
        shutil.rmtree(self._backups, ignore_errors=True)
        self._run("backup", self._backups, "--api", self._server.http_url, "--token", TOKEN)

    def restore(self) -> None:
        self._delete_data()
        self._run("restore", self._backups, "--data-dir", self._server.data_dir)
        self._server.start()

    def take_snapshot(self) -> None:
        shutil.rmtree(self._snapshot, ignore_errors=True)
        self._server.kill()
        shutil.copytree(self._server.data_dir, self._snapshot, ignore=shutil.ignore_patterns("*.sock"))
        self._server.start()

    def roll_back(self) -> None:
        self._delete_data()
        self._snapshot.rename(self._server.data_dir)
        self._server.start()

    def install(self) -> None:
        self._delete_data()
        self._server.start()

    def _delete_data(self) -> None:
        self._server.kill()
        shutil.rmtree(self._server.data_dir)

    def _run(self, *arguments: object) -> None:
        code, out, errors = run_wukong(*arguments)
        assert code == 0, out + errors


def create_server(directory: Path, hook_port: int, seed: int) -> FixedPorts:
    hook = {"url": f"http://127.0.0.1:{hook_port}/", "timeout": "10s", "onFailure": "refuse"}
    own = {"slotCount": 2, "tokenSecret": SECRET, "userCalls": list(ALL_GRANTS), "beforeSend": [hook]}
    server = FixedPorts(directory, {**SETTINGS, "wukong": own})
    # The checks read each user's chats many times a second, and would mostly wait for the rate limit.
    server.before = changed("wukong.limits.CALL_UNITS_AT_ONCE", 100_000)
    page_count = random.Random(seed).randint(1, 5)
    server.before += short_chat_pages(page_count)
    return server


def describe_browser() -> str:
    """Return how the script starts Chromium. Python's Playwright contains the package for Node."""
    package = files("playwright") / "driver/package/index.mjs"
    return json.dumps({"playwright": str(package), "executablePath": chromium_path(), "args": CHROMIUM_OPTIONS})


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds([1, 2, 3, 4, 6, 10]))
def test_screens_and_storages_equal_a_new_device(project: Path, tmp_path: Path, seed: int) -> None:  # noqa: F811
    hook_port = free_port()
    server = create_server(tmp_path, hook_port, seed)
    variables = {**os.environ, "SEED": str(seed), "HOOK_PORT": str(hook_port)}
    if seed % BROWSER_INTERVAL == 0:
        variables["WUKONG_BROWSER"] = describe_browser()
    if seed % 10 == MINI_PROGRAM_DIGIT:
        variables["MINI_PROGRAM"] = "1"
    errors = tmp_path / "errors.txt"
    with (
        started(server),
        errors.open("w") as stderr,
        subprocess.Popen(
            # Optimizing compilers cost more than they save in contexts that live for a moment.
            ["node", "--no-opt", "--no-maglev", "random/main.mjs"],
            cwd=project,
            env=variables | addresses([server]),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        ) as script,
    ):
        try:
            assert script.stdout is not None
            while (request := script.stdout.readline().strip()).isidentifier():
                getattr(Operator(server), request)()
                print("done", file=script.stdin, flush=True)
            if script.wait() != 0:
                pytest.fail(errors.read_text(), pytrace=False)
        finally:
            script.kill()
