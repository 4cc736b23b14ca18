"""The JavaScript package as its users install it: in Node and in a browser, against real servers."""

import asyncio
import contextlib
import gzip
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, Page, expect

from scripts.js_client import PACKAGE, generate
from tests.cli.cluster.dev_process import free_base_port
from tests.compat import js_client
from tests.support.browser import visiting
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.pages import NPM_OFFLINE, ROOT, blocks_of, ports_of, sandbox
from tests.support.ports import free_port

pytestmark = pytest.mark.timeout(300)
TOKEN = "a-back-end-s-token"


def run(project: Path, *command: str, **variables: str) -> None:
    environment = {**os.environ, **NPM_OFFLINE, **variables}
    done = subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A project that has installed the package from the checkout, with the scripts of js/ and the README's files."""
    js_client.install()
    parent = tmp_path_factory.mktemp("js")
    (parent / "node_modules").symlink_to(js_client.HERE / "node_modules")
    folder = Path(shutil.copytree(Path(__file__).parent / "js", parent / "project"))
    (folder / "package.json").write_text('{"type": "module"}')
    run(folder, "npm", "install", str(PACKAGE))
    for block in blocks_of((PACKAGE / "README.md").read_text()):
        if block.words:
            (folder / block.words[1]).write_text(block.text)
    return folder


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    settings = {"tokenAuthOn": True, "managerToken": TOKEN, "external": {"ip": "127.0.0.1"}, "wukong": {"slotCount": 3}}
    with running_cluster(tmp_path_factory.mktemp("cluster"), settings=settings, proxied=False) as cluster:
        yield cluster


def addresses(nodes: ClusterProcesses) -> dict[str, str]:
    return {
        "WUKONG_API": ",".join(node.http_url for node in nodes),
        "WUKONG_WS": ",".join(node.ws_url for node in nodes),
        "WUKONG_TOKEN": TOKEN,
    }


@contextlib.contextmanager
def started(project: Path, script: str, nodes: ClusterProcesses) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Run a script, and wait for its first line."""
    environment, pipe = {**os.environ, **addresses(nodes)}, subprocess.PIPE
    with subprocess.Popen(
        ["node", script], cwd=project, env=environment, stdin=pipe, stdout=pipe, text=True
    ) as process:
        try:
            assert process.stdout is not None
            yield process, process.stdout.readline().strip()
        finally:
            process.kill()


def test_the_generated_routes_types_and_version_are_up_to_date() -> None:
    stale = [file.name for file, text in generate().items() if file.read_text() != text]
    assert stale == [], "run scripts/generate-js-client"


def test_a_browser_loads_at_most_12_kb_even_without_a_minifier() -> None:
    source = (PACKAGE / "wukong-client.js").read_bytes()
    assert b"\nimport " not in source
    assert len(gzip.compress(source)) <= 12_000


def test_the_types_fit_the_examples_and_reject_wrong_calls(project: Path) -> None:
    (project / "login.ts").write_text("""
        import type { IncomingMessage, RequestListener } from "node:http";
        import { WukongApi } from "wukong-im-client/backend";
        import { chat } from "./server.js";
        export const userOf = (request: IncomingMessage) => request.headers.cookie;
        export const listener = (): RequestListener => chat;
        // @ts-expect-error: ids are strings
        new WukongApi().messages({ channel_id: "team", channel_type: 2, message_ids: [1] });
    """)
    options = ["--strict", "--noEmit", "--module", "nodenext", "--jsx", "react-jsx", "--types", "node"]
    run(project, "../node_modules/.bin/tsc", *options, *(file.name for file in project.glob("*.ts*")))


def test_the_clients_and_the_handler_work_in_node(project: Path, nodes: ClusterProcesses) -> None:
    run(project, "node", "package.test.mjs", **addresses(nodes), UNUSED_ADDRESS=f"127.0.0.1:{free_port()}")


async def talk(alice: Page, bob: Page, lines: str, name: str = "alice") -> None:
    """Send from both pages and check that both show the messages, also after a reload. lines: their selector."""
    for page, words in ((alice, "noon?"), (bob, "<b>yes</b>")):
        await page.get_by_role("textbox").fill(words)
        await page.keyboard.press("Enter")
        for each in (alice, bob):
            await expect(each.locator(lines)).to_contain_text(words)
    await bob.reload()
    for each in (alice, bob):
        await expect(each.locator(lines)).to_have_text(f"{name}: noon? bob: <b>yes</b>", use_inner_text=True)


async def test_the_examples_for_react_and_vue_chat_with_each_other(
    project: Path, nodes: ClusterProcesses, browser: Browser
) -> None:
    with started(project, "frameworks.mjs", nodes) as (_, url):
        async with visiting(browser) as alice, visiting(browser) as bob:
            await alice.page.goto(f"{url}/alice")
            await bob.page.goto(f"{url}/bob")
            await talk(alice.page, bob.page, "form")
            await alice.page.get_by_role("textbox").fill("and")
            await expect(bob.page.get_by_text("alice is typing")).to_be_visible()
            assert alice.complaints == bob.complaints == []


def test_members_who_are_added_while_nodes_are_killed_miss_no_message(project: Path, nodes: ClusterProcesses) -> None:
    with started(project, "misses.mjs", nodes) as (process, _):
        for node in list(nodes)[:2]:
            node.kill()
            nodes.wait_leaders()
            nodes.start()
        output, _ = process.communicate()
    assert process.returncode == 0
    print(output)
    assert json.loads(output)["logins"] >= 6, "the clients of both nodes have reconnected"


async def test_the_quick_start_lets_two_people_chat_with_15_lines(tmp_path: Path, browser: Browser) -> None:
    page = (ROOT / "docs/quickstart.md").read_text().partition("## Send from a back end")[0]
    blocks = blocks_of(page)
    assert sum(block.text.count("\n") for block in blocks if "save" in block.words) <= 15
    with sandbox(tmp_path, free_base_port(1, ports_of(page))) as place:
        for block in blocks:
            await asyncio.to_thread(place.do, block)
        async with visiting(browser) as alice, visiting(browser) as bob:
            await alice.page.goto(place.moved("http://127.0.0.1:5480/?me=小明&to=bob"))
            await bob.page.goto(place.moved("http://127.0.0.1:5480/?me=bob&to=小明"))
            await talk(alice.page, bob.page, "pre", "小明")
            assert alice.complaints == bob.complaints == []
