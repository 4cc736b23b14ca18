"""Pauses and memory of <wukong-inbox> while it prepares large photos and its user types. It needs Chromium and Linux.

    python -m benchmarks.photo_preparation

A pause is the time between two turns of a timer in the page. Memory is the growth of all the browser's processes, and
its target is under 500 MB. Both are measured from picking the photos until the server has stored all of them.
"""

import argparse
import asyncio
import contextlib
import math
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, NamedTuple

import psutil
from playwright.async_api import async_playwright

from tests.scenarios.elements_site import Site, open_site, serving
from tests.support.browser import CHROMIUM_OPTIONS, browsing, chromium_path
from tests.support.driven_page import ENTER
from tests.support.files import file_settings
from tests.support.photos import save_photos
from tests.support.server import ServerProcess
from tests.support.webkit import opening_webkit

KEY_INTERVAL_S = 0.15
SAMPLE_INTERVAL_S = 0.05
TIMEOUT_S = 240
WATCH_PAUSES = """void (() => {
    let lastMs = performance.now();
    window.longestMs = 0;
    setInterval(() => {
        longestMs = Math.max(longestMs, performance.now() - lastMs);
        lastMs = performance.now();
    }, 4);
})()"""
WAIT_FOR_CHAT = """new Promise(function check(resolve) {
    window.inbox?.chat?.isLoaded && client.canSendFiles ? resolve() : setTimeout(check, 50, resolve);
})"""
FOCUS = "void inbox.shadowRoot.querySelector('textarea').focus()"
SENT_SIZES = "inbox.chat.messages.filter((each) => each.state === 'sent').map((each) => each.image.size)"


class Controls(NamedTuple):
    """A page in either browser."""

    evaluate: Callable[[str], Awaitable[Any]]
    pick_photos: Callable[[], Awaitable[None]]
    press_enter: Callable[[], Awaitable[None]]
    press_letter: Callable[[], Awaitable[None]]


def read_memory_bytes(process_name: str) -> int:
    """Return the memory of the child processes with this in their name. Shared pages count once."""
    total = 0
    for process in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            if process_name in process.name():
                total += process.memory_full_info().pss
    return total


async def measure_page(page: Controls, process_name: str, count: int, has_workers: bool) -> str:
    async with asyncio.timeout(TIMEOUT_S):
        await page.evaluate(WAIT_FOR_CHAT)
        if not has_workers:
            await page.evaluate("void delete window.Worker")
        samples = [read_memory_bytes(process_name)]

        async def sample_memory() -> None:
            while True:
                samples.append(await asyncio.to_thread(read_memory_bytes, process_name))
                await asyncio.sleep(SAMPLE_INTERVAL_S)

        sampler = asyncio.create_task(sample_memory())
        await page.evaluate(WATCH_PAUSES)
        started_s = time.monotonic()
        await page.pick_photos()
        await page.evaluate(FOCUS)
        await page.press_enter()
        while len(sizes := await page.evaluate(SENT_SIZES)) < count:
            await page.press_letter()
            await asyncio.sleep(KEY_INTERVAL_S)
        sampler.cancel()
    return (
        f"longest pause {await page.evaluate('longestMs'):.0f} ms, memory {(max(samples) - samples[0]) / 1e6:.0f} MB,"
        f" all sent after {time.monotonic() - started_s:.1f} s with {max(sizes) / 1000:.0f} kB each"
    )


async def measure_chromium(site: Site, photos: list[Path], has_workers: bool) -> str:
    inbox = await site.visit(site.ann)
    keyboard = inbox.page.keyboard
    controls = Controls(
        inbox.page.evaluate,
        lambda: inbox.locator("input[type=file]").first.set_input_files(photos),
        lambda: keyboard.press("Enter"),
        lambda: keyboard.press("a"),
    )
    return await measure_page(controls, "chrom", len(photos), has_workers)


async def measure_webkit(site: Site, photos: list[Path], has_workers: bool) -> str:
    async with opening_webkit(site.page_url(site.ann), photos[0].parent) as page:
        controls = Controls(
            page.evaluate, lambda: page.choose_file(*photos), lambda: page.type(ENTER), lambda: page.type("a")
        )
        return await measure_page(controls, "WebKit", len(photos), has_workers)


async def measure(server: ServerProcess, folder: Path, options: argparse.Namespace) -> None:
    height = round(math.sqrt(options.megapixels * 1e6 * 3 / 4))
    async with browsing() as browser:
        (first,) = await save_photos(browser, folder, size=(height * 4 // 3, height))
    photos = [folder / f"{number}.jpg" for number in range(options.photos)]
    for photo in photos:
        photo.hardlink_to(first)
    print(f"{len(photos)} photos of {options.megapixels} megapixels and {first.stat().st_size / 1e6:.1f} MB")
    # Unlike the tests, users have the optimizing compilers.
    arguments = [each for each in CHROMIUM_OPTIONS if not each.startswith("--js-flags")]
    measure_browser = measure_webkit if options.webkit else measure_chromium
    for has_workers in (True, False):
        async with (
            async_playwright() as playwright,
            await playwright.chromium.launch(executable_path=chromium_path(), args=arguments) as browser,
            open_site(server, browser) as site,
        ):
            print(
                f"{'with' if has_workers else 'without'} a worker: {await measure_browser(site, photos, has_workers)}"
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--photos", type=int, default=10)
    parser.add_argument("--megapixels", type=int, default=48)
    parser.add_argument("--webkit", action="store_true", help="measure WebKitGTK instead of Chromium")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, serving(Path(folder), files=file_settings()) as server:
        asyncio.run(measure(server, Path(folder), options))


if __name__ == "__main__":
    main()
