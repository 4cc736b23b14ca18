"""How soon photos and a voice message pass a slow link, in <wukong-inbox>. It needs Chromium and Node.

    python -m benchmarks.slow_media

The WebSocket and the files pass a proxy, and the page's own scripts don't. The proxy adds the round trip of TCP's
handshake, but not those of TLS. Times run from the key that sends. The limits are for the default options.
"""

import argparse
import asyncio
import contextlib
import json
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus

from playwright.async_api import Browser, Page, async_playwright

from tests.scenarios.elements_site import Site, open_site, serving
from tests.support.browser import CHROMIUM_OPTIONS, PHONE, chromium_path, visiting
from tests.support.files import file_settings
from tests.support.photos import save_photos
from tests.support.server import ServerProcess

TIMEOUT_MS = 300_000
HAS_SENT = "(count) => inbox.chat.messages.filter((each) => each.state !== 'sending').length >= count"
SHOWS_PICTURES = """(count) => [...inbox.shadowRoot.querySelectorAll(".preview img")]
    .filter((each) => each.complete && each.naturalWidth).length >= count"""


class Link:
    """The proxy, which runs in Node."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def request(self, **command: object) -> dict[str, Any]:
        """Return the bytes that have passed `up` and `down`. route: a URL to which `url` leads. cut: break once."""
        assert self._process.stdin and self._process.stdout
        print(json.dumps(command), file=self._process.stdin, flush=True)
        response: dict[str, Any] = json.loads(self._process.stdout.readline())
        return response


class Meter:
    """The time and the link's bytes since a start."""

    def __init__(self, link: Link) -> None:
        self._link, self._passed, self._started_s = link, link.request(), time.monotonic()

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._started_s

    def count_kb(self, direction: str) -> float:
        return float(self._link.request()[direction] - self._passed[direction]) / 1000


def show(name: str, value: float, limit: int | None = None) -> None:
    verdict = "" if limit is None else f"   limit: {limit}{'' if value <= limit else '   EXCEEDED'}"
    print(f"{name:<50}{value:10.1f}{verdict}", flush=True)


class Benchmark:
    def __init__(self, server: ServerProcess, browser: Browser, link: Link, photos: list[Path]) -> None:
        self._server, self._browser, self._link, self._photos = server, browser, link, photos
        self._ws_url = link.request(route=server.ws_url)["url"]

    @contextlib.asynccontextmanager
    async def _visit(self, site: Site, uid: str, *, opens_team: bool = True) -> AsyncIterator[Page]:
        async with visiting(self._browser, size=PHONE) as visit:
            page, url = visit.page, site.page_url(uid, opens_team=opens_team)
            page.set_default_timeout(TIMEOUT_MS)
            await page.goto(url.replace(quote_plus(self._server.ws_url), quote_plus(self._ws_url)))
            await page.wait_for_function(
                "() => window.client?.canSendFiles && inbox.shadowRoot && inbox.chat?.isLoaded !== false"
            )
            await page.evaluate("inbox.features = 'voice'")
            yield page
            states = await page.evaluate("inbox.chat.messages.map((each) => each.error?.message ?? each.state)")
            assert set(states) == {"sent"}, states

    async def _send_photos(self, page: Page, count: int) -> Meter:
        await page.locator("input[type=file]").set_input_files(self._photos[:count])
        await page.locator(".composer textarea").focus()
        meter = Meter(self._link)
        await page.keyboard.press("Enter")
        await page.wait_for_function("(count) => inbox.chat.messages.length === count", arg=count)
        return meter

    async def send_photo_and_text(self) -> None:
        async with open_site(self._server, self._browser) as site, self._visit(site, site.ann) as page:
            meter = await self._send_photos(page, 1)
            await page.keyboard.type("Urgent\n")
            await page.wait_for_function(HAS_SENT, arg=2)
            show("one photo, then a text: s", meter.seconds, 12)
            show("one photo, then a text: kB sent", meter.count_kb("up"), 450)

    async def send_and_open_four_photos(self) -> None:
        async with open_site(self._server, self._browser) as site:
            async with self._visit(site, site.ann) as page:
                meter = await self._send_photos(page, 4)
                await page.wait_for_function(HAS_SENT, arg=1)
                show("four photos: first s", meter.seconds, 12)
                await page.wait_for_function(HAS_SENT, arg=4)
                show("four photos: all s", meter.seconds, 42)
                await page.wait_for_function("() => !inbox.shadowRoot.querySelector('.message.sending')")
                await page.wait_for_function(SHOWS_PICTURES, arg=4)
                show("four photos: kB that the sender receives", meter.count_kb("down"), 20)
            async with self._visit(site, site.ben, opens_team=False) as page:
                await page.locator(".row").hover()
                meter = Meter(self._link)
                await page.locator(".row").dispatch_event("click")
                await page.wait_for_function(SHOWS_PICTURES, arg=4)
                show("a receiver opens those four: s", meter.seconds, 2)
                show("a receiver opens those four: kB", meter.count_kb("down"), 200)

    async def send_with_breaks(self, interval_s: float) -> None:
        async def break_link() -> None:
            while True:
                await asyncio.sleep(interval_s)
                self._link.request(cut=True)

        async with open_site(self._server, self._browser) as site, self._visit(site, site.ann) as page:
            breaking = asyncio.create_task(break_link())
            meter = await self._send_photos(page, 3)
            await page.wait_for_function(HAS_SENT, arg=3)
            breaking.cancel()
            show(f"three photos, breaks every {interval_s:g} s: s", meter.seconds, 60)
            names = await page.evaluate("inbox.chat.messages.map((each) => each.content.name)")
            assert names == [each.name for each in self._photos[:3]], names

    async def send_voice(self, length_s: float) -> None:
        async with open_site(self._server, self._browser) as site, self._visit(site, site.ann) as page:
            await page.get_by_role("button", name="Record a voice message").click()
            await page.get_by_role("timer").wait_for()
            await asyncio.sleep(length_s)
            meter = Meter(self._link)
            await page.get_by_role("button", name="Send the voice message").click()
            await page.wait_for_function(HAS_SENT, arg=1)
            show(f"{length_s:g} s of voice: s", meter.seconds)
            show(f"{length_s:g} s of voice: kB sent", meter.count_kb("up"), 300)


async def measure(server: ServerProcess, link: Link, folder: Path, options: argparse.Namespace) -> None:
    # Unlike the tests, users have the optimizing compilers.
    arguments = [each for each in CHROMIUM_OPTIONS if not each.startswith("--js-flags")]
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=chromium_path(), args=arguments) as browser,
    ):
        side = round((options.megapixels * 1e6 / 12) ** 0.5)
        photos = await save_photos(browser, folder, 4, (4 * side, 3 * side))
        show("the four originals: MB", sum(each.stat().st_size for each in photos) / 1e6)
        benchmark = Benchmark(server, browser, link, photos)
        await benchmark.send_photo_and_text()
        await benchmark.send_and_open_four_photos()
        await benchmark.send_with_breaks(options.break_s)
        await benchmark.send_voice(options.voice_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megapixels", type=float, default=12.2, help="of each photo")
    parser.add_argument("--up-kbits", type=float, default=400, help="per second")
    parser.add_argument("--down-kbits", type=float, default=1_600, help="per second")
    parser.add_argument("--delay-ms", type=float, default=75, help="in each direction")
    parser.add_argument("--break-s", type=float, default=14, help="between two resets of all connections")
    parser.add_argument("--voice-s", type=float, default=60, help="the length of the recording")
    parser.add_argument("--access", choices=("link", "members"), default="members", help="wukong.files.access")
    options = parser.parse_args()
    rates = {"upBytesPerS": options.up_kbits * 125, "downBytesPerS": options.down_kbits * 125}
    command = ["node", str(Path(__file__).with_suffix(".mjs")), json.dumps(rates | {"delayMs": options.delay_ms})]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as proxy,
    ):
        link, files = Link(proxy), file_settings(dir=f"{folder}/files", access=options.access)
        with serving(Path(folder), files=files | {"url": link.request(route=files["url"])["url"]}) as server:
            asyncio.run(measure(server, link, Path(folder), options))


if __name__ == "__main__":
    main()
