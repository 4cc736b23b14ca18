"""Browser tests: headless Chromium through Playwright, with a record of page errors, and axe-core.

Needs Debian's package `chromium`, which scripts/setup installs for root; WUKONG_CHROMIUM names another binary. Without
one the tests are skipped.

    async def test_a_page(browser: Browser) -> None:
        async with visiting(browser) as visit:
            await visit.page.goto(url)
            assert await visit.faults_of_accessibility() == []
            assert visit.complaints == []
"""

import contextlib
import os
import re
import shutil
from collections.abc import AsyncIterator, Iterable
from importlib.resources import files
from typing import Any, Literal

import pytest
from playwright.async_api import Browser, ConsoleMessage, Page, Request, async_playwright, expect

_AXE = files("axe_playwright_python") / "axe.min.js"

DESKTOP = (1280, 800)
PHONE = (390, 844)
# Generous, because other tests keep the machine busy.
TIMEOUT_S = 60.0
expect.set_options(timeout=TIMEOUT_S * 1000)
_SEVERE_IMPACTS = ("serious", "critical")
CHROMIUM_OPTIONS = [
    # Root has no sandbox, and /dev/shm is small in containers.
    *("--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu"),
    # These save CPU time: fewer processes, and no optimizing compilers for pages that live for seconds.
    *("--in-process-gpu", "--enable-features=NetworkServiceInProcess2", "--js-flags=--no-turbofan --no-maglev"),
    # A microphone that plays a beep. The headless shell has no other way to give the permission.
    *("--use-fake-device-for-media-stream", "--use-fake-ui-for-media-stream"),
]


def chromium_path(*, has_notifications: bool = False) -> str:
    """Return the browser's path. Skips the test if there is none."""
    candidates = [os.environ.get("WUKONG_CHROMIUM", ""), "chromium", "chromium-browser", "google-chrome"]
    for candidate in filter(None, candidates):
        found = shutil.which(candidate)
        # The headless shell denies notifications whatever the permission is.
        if found and not (has_notifications and "headless" in os.path.basename(found)):
            return found
    pytest.skip("no Chromium: install Debian's package `chromium`, or name a binary in WUKONG_CHROMIUM")


@contextlib.asynccontextmanager
async def browsing(*, has_notifications: bool = False) -> AsyncIterator[Browser]:
    """Start a browser process. Tests share one through the fixture `browser`."""
    path = chromium_path(has_notifications=has_notifications)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=path, args=CHROMIUM_OPTIONS)
        try:
            yield browser
        finally:
            await browser.close()


class Visit:
    """One page in its own context (cookies, storage). complaints: console errors and warnings (including failed
    requests), uncaught exceptions, and requests to external addresses."""

    def __init__(self, page: Page, forgiven: Iterable[str]) -> None:
        self.page = page
        self.complaints: list[str] = []
        self._forgiven = [re.compile(each) for each in forgiven]
        page.on("console", self._on_console)
        page.on("pageerror", lambda error: self._record(f"uncaught: {error}"))
        page.on("request", self._on_request)

    def forgive(self, pattern: str) -> None:
        """Ignore later complaints that match this pattern."""
        self._forgiven.append(re.compile(pattern))

    def _record(self, text: str) -> None:
        if not any(each.search(text) for each in self._forgiven):
            self.complaints.append(text)

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning"):
            self._record(f"{message.type}: {message.text} ({message.location.get('url', '')})")

    def _on_request(self, request: Request) -> None:
        if not re.match(r"(?:(?:https?|wss?)://(?:127\.0\.0\.1|localhost)[:/]|data:|blob:|about:|file:)", request.url):
            self._record(f"asks an address outside: {request.url}")

    async def faults_of_accessibility(self, *, only_severe: bool = True) -> list[str]:
        """Return the findings of axe-core: rule, element and fix. Works under a strict CSP,
        because the debugger injects the script. only_severe: only the serious and critical ones."""
        if not await self.page.evaluate("() => 'axe' in window"):
            await self.page.evaluate(_AXE.read_text() + "\n;undefined")
        found: dict[str, Any] = await self.page.evaluate("() => axe.run(document, {resultTypes: ['violations']})")
        return [
            f"{fault['id']}: {node['target']} {node['failureSummary']}"
            for fault in found["violations"]
            if fault["impact"] in _SEVERE_IMPACTS or not only_severe
            for node in fault["nodes"]
        ]

    async def is_wider_than_the_screen(self) -> bool:
        """Return whether the page scrolls horizontally."""
        wider: bool = await self.page.evaluate(
            "() => document.documentElement.scrollWidth > document.documentElement.clientWidth"
        )
        return wider


@contextlib.asynccontextmanager
async def visiting(
    browser: Browser,
    *,
    size: tuple[int, int] = DESKTOP,
    theme: Literal["light", "dark"] = "light",
    locale: str = "en-GB",
    zone: str | None = None,
    forgiven: Iterable[str] = (),
) -> AsyncIterator[Visit]:
    """size: CSS pixels. locale: the value of navigator.language. zone: such as Asia/Shanghai."""
    context = await browser.new_context(
        viewport={"width": size[0], "height": size[1]},
        color_scheme=theme,
        locale=locale,
        timezone_id=zone,
        reduced_motion="reduce",
    )
    context.set_default_timeout(TIMEOUT_S * 1000)
    try:
        yield Visit(await context.new_page(), forgiven)
    finally:
        await context.close()


# The browser's errors while the server is down.
AWAY = r"WebSocket connection to|ERR_(CONNECTION_REFUSED|CONNECTION_RESET|EMPTY_RESPONSE|FAILED|SOCKET_NOT_CONNECTED)"
