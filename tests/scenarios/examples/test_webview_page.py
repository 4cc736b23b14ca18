"""The page in docs/phones.md for a WebView, in Chromium against a real server, with a stand-in for the native app."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

import jwt
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from playwright.async_api import Browser, Page, expect

from tests.scenarios.demo_page import chat, line, operator, say
from tests.scenarios.elements_site import SECRET, serving, unread_count, wait_for_frames
from tests.support.browser import PHONE, visiting
from tests.support.pages import DOCS, blocks_of
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import TIMEOUT_S
from tests.support.wire import GROUP, unique
from wukong.client import AdminClient, text_payload
from wukong.dispatch.signed_tokens import CLOCK_SKEW_S

pytestmark = pytest.mark.timeout(180)

[PAGE] = (each.text for each in blocks_of((DOCS / "phones.md").read_text()) if each.words == ("save", "phone.html"))
BRIDGES = {
    "android": "window.nativeApp = { postMessage: (text) => void sendToApp(text) }",
    "ios": "window.webkit = { messageHandlers: { nativeApp: { postMessage: (text) => void sendToApp(text) } } }",
}
STORED_TEXT = """async () => {
    const storage = (await import("./indexeddb.js")).createIndexedDbStorage();
    return (await Promise.all((await storage.getAllKeys()).map((key) => storage.getItem(key)))).join();
}"""


class NativeApp:
    """Ann's app, which has only the bridge and scripts to reach its page. Ben writes to her in a group."""

    def __init__(self, page: Page, admin: AdminClient) -> None:
        self.ann, self.ben, self.team = unique("ann"), unique("ben"), unique("team")
        self.page, self.admin = page, admin
        self.inbox = page.locator("wukong-inbox")
        self.received: asyncio.Queue[str] = asyncio.Queue()

    async def run(self, function: str, *arguments: object) -> Any:
        # The script returns no promise, because WKWebView can't pass one to the app.
        script = f"chatPage.{function}({', '.join(map(json.dumps, arguments))})"
        is_promise, result = await self.page.evaluate(f"((value) => [value instanceof Promise, value])({script})")
        assert not is_promise
        return result

    async def receive(self) -> str:
        return await asyncio.wait_for(self.received.get(), TIMEOUT_S)

    async def give_token(self, lifetime_s: int = 3_600) -> None:
        assert await self.receive() == "token"
        # The server accepts a token beyond its expiry, for clocks that differ.
        expiry_s = int(time.time()) - CLOCK_SKEW_S + lifetime_s
        claims = {"sub": self.ann, "exp": expiry_s, "device_flag": 0, "device_level": 2}
        await self.run("setToken", jwt.encode(claims, jwt.Key.load(SECRET, "HS256")))

    async def show(self) -> None:
        await self.run("show")
        await self.give_token()

    async def open_team(self) -> None:
        await self.show()
        await self.run("open", self.team, GROUP)
        await expect(line(self.inbox, "noon?")).to_be_visible()
        await self.wait_until_read()

    async def post(self, text: str) -> None:
        await self.admin.send_message(self.team, GROUP, text_payload(text), from_uid=self.ben)

    async def read_unread_count(self) -> int:
        [conversation] = await self.admin.conversations(self.ann)
        return conversation.unread

    async def wait_until_read(self) -> None:
        while await self.read_unread_count():
            await wait_for_frames(self.inbox)

    async def wait_until_offline(self) -> None:
        while await self.admin.online_status([self.ann]):
            await wait_for_frames(self.inbox)


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("webview")) as server:
        yield server


@contextlib.asynccontextmanager
async def open_app(node: ServerProcess, browser: Browser, system: str = "android") -> AsyncIterator[NativeApp]:
    """Load the page until it is ready. At the end, check that it has logged no error and sent nothing unexpected."""

    async def serve_page(_: web.Request) -> web.Response:
        return web.Response(text=PAGE.replace("wss://im.example.com/ws", node.ws_url), content_type="text/html")

    site = web.Application()
    site.router.add_get("/phone.html", serve_page)
    site.router.add_static("/", ROOT / "sdk/js")
    async with (
        operator(node) as admin,
        TestServer(site) as server,
        visiting(browser, size=PHONE, forgiven=["favicon"]) as visit,
    ):
        app = NativeApp(visit.page, admin)
        await admin.create_channel(app.team, subscribers=[app.ann, app.ben])
        await app.post("noon?")
        await visit.page.expose_function("sendToApp", app.received.put_nowait)
        await visit.page.add_init_script(BRIDGES[system])
        await visit.page.goto(str(server.make_url(f"/phone.html?uid={app.ann}")))
        assert await app.receive() == "ready"
        yield app
        assert not await visit.is_wider_than_the_screen()
        assert (visit.complaints, app.received.qsize()) == ([], 0)


@pytest.mark.parametrize("system", BRIDGES)
async def test_a_user_chats_and_goes_back_to_the_list_and_then_out(
    node: ServerProcess, browser: Browser, system: str
) -> None:
    async with open_app(node, browser, system) as app:
        await app.show()
        # The second round opens the chat again after the page has closed it.
        for text in ("yes", "at one"):
            await chat(app.inbox, app.team).click()
            await say(app.inbox, text)
            await expect(line(app.inbox, text)).to_contain_class("sent")
            assert await app.run("back") is True
            await expect(chat(app.inbox, app.team)).to_be_visible()
            assert await app.run("back") is False


async def test_the_page_asks_for_a_new_token_when_its_token_expires(node: ServerProcess, browser: Browser) -> None:
    async with open_app(node, browser) as app:
        await app.run("show")
        await app.give_token(lifetime_s=10)
        await app.give_token()
        await app.post("with the new token")
        await expect(chat(app.inbox, app.team)).to_contain_text("with the new token")


async def test_in_the_background_the_user_is_offline_and_catches_up_afterwards(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_app(node, browser) as app:
        await app.open_team()
        assert await app.admin.online_status([app.ann])
        await app.run("hide")
        await app.wait_until_offline()
        await app.post("are you there?")
        await app.show()
        await expect(line(app.inbox, "are you there?")).to_be_visible()
        await app.wait_until_read()


async def test_a_message_that_arrives_just_before_the_pause_stays_unread(node: ServerProcess, browser: Browser) -> None:
    async with open_app(node, browser) as app:
        await app.open_team()
        # The client stays connected after `pause` while it waits for an answer. Here that wait never ends.
        await app.inbox.evaluate("(inbox) => { inbox.client.pause = () => {} }")
        await app.run("hide")
        await app.post("unseen")
        await expect(line(app.inbox, "unseen")).to_be_in_viewport()
        assert (await unread_count(app.inbox), await app.read_unread_count()) == (1, 1)
        await app.run("show")
        await app.wait_until_read()


async def test_a_page_whose_login_has_ended_stays_stopped(node: ServerProcess, browser: Browser) -> None:
    async with open_app(node, browser) as app:
        await app.run("show")
        assert await app.receive() == "token"
        await app.run("setToken", None)
        assert await app.receive() == "stopped"
        await app.run("hide")
        await app.run("show")
        assert await app.inbox.evaluate("(inbox) => inbox.client.state") == "stopped"


async def test_the_chats_show_without_a_token_until_a_logout_removes_them(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_app(node, browser) as app:
        await app.show()
        while app.team not in await app.page.evaluate(STORED_TEXT):
            await wait_for_frames(app.inbox)
        await app.page.reload()
        assert await app.receive() == "ready"
        await app.run("show")
        assert await app.receive() == "token"
        await expect(chat(app.inbox, app.team)).to_contain_text("noon?")

        # An app's logout is usually on another screen, so its page may never have been shown.
        await app.page.reload()
        assert await app.receive() == "ready"
        await app.run("logout")
        assert [await app.receive(), await app.receive()] == ["stopped", "cleared"]
        assert app.team not in await app.page.evaluate(STORED_TEXT)
