"""A site with <wukong-inbox> under a strict Content-Security-Policy, and a new group of Ann, Ben and Cora."""

import asyncio
import contextlib
import itertools
import json
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from aiohttp import web
from aiohttp.test_utils import TestServer
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import operator
from tests.support.browser import Visit, visiting
from tests.support.server import ROOT, ServerProcess
from wukong.client import AdminClient, ChannelType
from wukong.client.tokens import sign_token
from wukong.constants import ALL_GRANTS

SECRET = "s" * 32
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob: data: {files};"
    " media-src 'self' blob: {files}; connect-src 'self' ws://127.0.0.1:* {files};"
    " worker-src blob:; require-trusted-types-for 'script'; trusted-types wukong-media"
)
PAGE = """<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Chat</title><link rel="icon" href="data:"><link rel="stylesheet" href="/page.css">
<main><h1>Chat</h1><wukong-inbox></wukong-inbox></main><script type="module" src="/js/elements-page.mjs"></script>"""
STYLE = """:root { color-scheme: light dark } body { margin: 0 } h1 { position: fixed; top: -9em }
wukong-inbox { height: 100dvh; border: 0; border-radius: 0 }"""

_numbers = itertools.count()


@contextlib.contextmanager
def serving(
    directory: Path, grants: Sequence[str] = tuple(ALL_GRANTS), before: str = "", **wukong: Any
) -> Iterator[ServerProcess]:
    own = {"slotCount": 2, "tokenSecret": SECRET, "userCalls": list(grants), **wukong}
    server = ServerProcess(directory, {"tokenAuthOn": True, "wukong": own})
    server.before = before
    server.start()
    try:
        yield server
    finally:
        server.stop()


class Site:
    """The back end and the visitors of one test."""

    def __init__(
        self, server: ServerProcess, admin: AdminClient, browser: Browser, stack: contextlib.AsyncExitStack
    ) -> None:
        number = next(_numbers)
        self.ann, self.ben, self.cora, self.team = (f"{name}-{number}" for name in ("ann", "ben", "cora", "team"))
        self.admin = admin
        self.url = ""
        self.files: dict[str, bytes] = {}
        # Requests for files whose name begins with "slow" get no response, and are here until the browser ends them.
        self.open_downloads: set[str] = set()
        # Empty if the server stores no files. The page then uploads to this site.
        self.files_url: str = server.settings["wukong"].get("files", {}).get("url", "")
        self.offline_uids: set[str] = set()
        self.visits: list[Visit] = []
        self._server = server
        self._browser = browser
        self._stack = stack

    def build_app(self) -> web.Application:
        app = web.Application()
        app.router.add_static("/sdk", ROOT / "sdk/js")
        app.router.add_static("/js", Path(__file__).parent / "js")
        app.router.add_route("*", "/{path:.*}", self._answer)
        return app

    async def _answer(self, request: web.Request) -> web.Response:
        match request.path.split("/")[1:]:
            case [""]:
                headers = {"Content-Security-Policy": POLICY.format(files=self.files_url)}
                return web.Response(text=PAGE, content_type="text/html", headers=headers)
            case ["page.css"]:
                return web.Response(text=STYLE, content_type="text/css")
            case ["token", uid] if uid in self.offline_uids:
                # The page takes any answer for a token, so the connection has to break.
                assert request.transport
                request.transport.abort()
                return web.Response()
            case ["token", uid]:
                return web.Response(text=sign_token(SECRET, uid))
            case ["files", name] if name.startswith("slow"):
                return await self._hold_download(name)
            case ["files", name]:
                if request.method == "PUT":
                    self.files[name] = await request.read()
                return web.Response(body=self.files[name])
        # The browser complains of this, so a test notices each address that should not have loaded.
        raise web.HTTPNotFound

    async def _hold_download(self, name: str) -> web.Response:
        self.open_downloads.add(name)
        try:
            # The test server cancels a handler whose connection has closed.
            await asyncio.Event().wait()
        finally:
            self.open_downloads.discard(name)
        raise web.HTTPNotFound

    def page_url(self, uid: str, *, opens_team: bool = True) -> str:
        query = {"url": self._server.ws_url, "uid": uid, "group": self.team if opens_team else ""}
        return f"{self.url}?{urlencode(query | {'files': self.files_url})}"

    async def visit(self, uid: str, *, opens_team: bool = True, **options: Any) -> Locator:
        """Return the user's inbox in a new browser context, once it is connected. options: those of `visiting`."""
        visit = await self._stack.enter_async_context(visiting(self._browser, **options))
        self.visits.append(visit)
        await visit.page.goto(self.page_url(uid, opens_team=opens_team))
        inbox = visit.page.locator("wukong-inbox")
        await expect(inbox.locator(".chats")).to_be_attached()
        await expect(inbox.locator(".spinner")).to_have_count(0)
        return inbox

    async def post(self, uid: str, *contents: object) -> None:
        """Send messages to the group. A string becomes a text, bytes stay as they are, and the rest becomes JSON."""
        for content in contents:
            value = {"type": 1, "content": content} if isinstance(content, str) else content
            payload = value if isinstance(value, bytes) else json.dumps(value).encode()
            await self.admin.send_message(self.team, ChannelType.GROUP, payload, from_uid=uid)

    async def call(self, path: str, **fields: object) -> None:
        """Call a route for the group."""
        await self.admin.call("POST", path, body={"channel_id": self.team, "channel_type": 2, **fields})

    async def check_accessibility(self) -> None:
        for visit in self.visits:
            assert await visit.faults_of_accessibility(only_severe=False) == []


@contextlib.asynccontextmanager
async def open_site(server: ServerProcess, browser: Browser) -> AsyncIterator[Site]:
    """Serve the site. At the end, check that no page has logged an error."""
    async with operator(server) as admin, contextlib.AsyncExitStack() as stack:
        site = Site(server, admin, browser, stack)
        site.url = str((await stack.enter_async_context(TestServer(site.build_app()))).make_url("/"))
        await admin.create_channel(site.team, subscribers=[site.ann, site.ben, site.cora])
        yield site
        complaints = [each for visit in site.visits for each in visit.complaints]
        assert not complaints, complaints


async def wait_for_frames(place: Locator) -> None:
    """Wait until the page has drawn its state, and has reported what is visible."""
    await place.page.evaluate("async () => { for (const _ of Array(4)) await new Promise(requestAnimationFrame) }")


async def unread_count(inbox: Locator) -> int:
    await wait_for_frames(inbox)
    return int(await inbox.evaluate("(inbox) => inbox.chat.unread"))
