"""The home page, the chat page of the quick start, and the app of the guide, as a reader follows them."""

import asyncio
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import Browser, expect

from tests.cli.cluster.dev_process import free_base_port
from tests.compat import js_client
from tests.scenarios.demo_page import choose, line, open_chat, say, window
from tests.scenarios.guide_app import BUILDING, chat_in_lunch_club
from tests.support.binary_client import connect
from tests.support.browser import visiting
from tests.support.pages import DOCS, Sandbox, blocks_of, ports_of, sandbox
from tests.support.waiting import until
from wukong.client import LoginRefused
from wukong.webhook.signature import signed_headers

pytestmark = pytest.mark.timeout(300)
HOME = (DOCS / "index.md").read_text()
QUICK_START = (DOCS / "quickstart.md").read_text().partition("\n## Send a message from a backend")[0]
[PAGE] = [block for block in blocks_of(QUICK_START) if block.language == "html"]
JAVA = (DOCS / "connecting.md").read_text().partition("## Store tokens")[0]


@contextmanager
def serving_folder(folder: Path) -> Iterator[str]:
    """Serve files as `python3 -m http.server` does. Yields the URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


async def chat_in_two_browsers(browser: Browser, url: str, forgiven: tuple[str, ...] = ()) -> None:
    async with visiting(browser, forgiven=forgiven) as alice, visiting(browser, forgiven=forgiven) as bob:
        await alice.page.goto(url)
        await bob.page.goto(url)
        await bob.page.get_by_role("link", name="Bob").click()
        await bob.page.wait_for_url(re.compile("uid=bob"))
        for sender, words in ((alice, "noon?"), (bob, "<b>好</b>")):
            await sender.page.get_by_role("textbox").fill(words)
            await sender.page.keyboard.press("Enter")
            for each in (alice, bob):
                await expect(each.page.get_by_role("log")).to_contain_text(words)
        await bob.page.reload()
        for each in (alice, bob):
            await expect(each.page.locator(".words")).to_have_text(["noon?", "<b>好</b>"])
        await choose(line(bob.page.locator("wukong-inbox"), "noon?"), "👍")
        await expect(alice.page.locator(".reactions")).to_contain_text("👍")
        assert alice.complaints == bob.complaints == []


async def test_the_client_of_the_home_page_chats_with_alice_in_the_demo(tmp_path: Path, browser: Browser) -> None:
    js_client.install()
    server, client = blocks_of(HOME)
    assert len(client.text.splitlines()) == 10
    with sandbox(tmp_path, free_base_port(1, ports_of(HOME))) as place:
        await asyncio.to_thread(place.do, server)
        async with visiting(browser) as visit:
            await visit.page.goto(place.moved("http://127.0.0.1:5172/chatdemo/"))
            alice = window(visit, "alice")
            await open_chat(alice, "Carol")
            await asyncio.to_thread(place.do, client)
            await expect(line(alice, "Hello from Node")).to_be_visible()
            await say(alice, "Hello from the demo")
            await until(lambda: "Hello from the demo" in place.logs())


async def test_two_people_chat_with_only_a_server_and_a_page_of_ten_lines(tmp_path: Path, browser: Browser) -> None:
    assert len(PAGE.text.partition("</style>")[2].strip().splitlines()) <= 10
    with sandbox(tmp_path, free_base_port(1, ports_of(QUICK_START))) as place:
        for block in blocks_of(QUICK_START):
            await asyncio.to_thread(place.do, block)
        with serving_folder(tmp_path / "chat") as url:
            await chat_in_two_browsers(browser, url)


@pytest.fixture(scope="module")
def app(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    """The running server and back end of building.md."""
    with sandbox(tmp_path_factory.mktemp("app"), free_base_port(1, ports_of(BUILDING))) as place:
        for block in blocks_of(BUILDING):
            place.do(block)
        yield place


async def test_two_people_chat_with_tokens_of_the_guides_back_end(app: Sandbox, browser: Browser) -> None:
    await chat_in_two_browsers(browser, app.moved("http://127.0.0.1:5480/"))


async def test_the_guides_app_has_names_a_group_pictures_a_bot_and_a_webhook(app: Sandbox, browser: Browser) -> None:
    await chat_in_lunch_club(browser, app.moved("http://127.0.0.1:5480/"), app.logs)


async def test_the_guides_page_fits_a_phone_keeps_unsent_messages_and_counts_unread_ones(
    app: Sandbox, browser: Browser
) -> None:
    async with visiting(browser) as alice, visiting(browser) as bob:
        await alice.page.set_viewport_size({"width": 375, "height": 553})
        await alice.page.goto(app.moved("http://127.0.0.1:5480/"))
        await expect(alice.page.locator("textarea")).to_be_in_viewport(ratio=1)
        inbox = alice.page.locator("wukong-inbox")
        await inbox.evaluate("(inbox) => inbox.client.pause()")
        await say(inbox, "see you at six")
        await expect(line(inbox, "see you at six")).to_be_visible()
        # This read waits for the outbox's write.
        await alice.page.evaluate("import('/indexeddb.js').then((db) => db.createIndexedDbStorage().getAllKeys())")
        await alice.page.reload()
        await bob.page.goto(app.moved("http://127.0.0.1:5480/?uid=bob&to=helper"))
        await expect(bob.page.get_by_text("see you at six")).to_be_visible()
        await expect(bob.page).to_have_title(re.compile(r"\(\d+\) Chat"))


def test_the_request_on_the_page_about_the_api_works_in_the_guides_app(app: Sandbox) -> None:
    request, *_ = blocks_of((DOCS / "api.md").read_text())
    app.do(request._replace(words=("run",), output=('{"status":200}',)))


async def test_the_guides_app_refuses_strangers_and_forged_requests(app: Sandbox) -> None:
    with pytest.raises(LoginRefused):
        async with connect(app.moved("127.0.0.1:5100"), "alice", token="any"):
            pass
    body = b'[{"from_uid": "mallory", "payload": ""}]'
    async with aiohttp.ClientSession(app.moved("http://127.0.0.1:5480")) as session:
        for secret in ("", "another server's secret"):
            headers = signed_headers(secret, int(time.time()), "abc", body)
            for path in ("/webhook?event=msg.notify", "/answer", "/token?me=mallory", "/profiles?me=mallory"):
                async with session.post(path, data=body, headers=headers) as response:
                    assert response.status == 401
        async with session.get("/backend.env") as response:
            assert response.status == 404


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("javac"), reason="needs a JDK")
async def test_a_token_of_the_java_class_logs_in_only_its_user(tmp_path: Path) -> None:
    uid = 'a "quoted\\ name'
    with sandbox(tmp_path, free_base_port(1, ports_of(JAVA))) as place:
        for block in blocks_of(JAVA):
            await asyncio.to_thread(place.do, block)
        command = ["bash", "-c", 'set -a; source backend.env; java Token.java "$0"', uid]
        token = (
            await asyncio.to_thread(subprocess.check_output, command, cwd=tmp_path, text=True, timeout=120)
        ).strip()
        address = place.moved("127.0.0.1:5100")
        async with connect(address, uid, token=token):
            with pytest.raises(LoginRefused):
                async with connect(address, "bob", token=token):
                    pass
