"""Drafts: their text across pages, and their photos when the code that prepares them is out of reach."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button
from tests.scenarios.elements_site import Site, open_site, serving
from tests.support.browser import AWAY
from tests.support.files import download, file_settings
from tests.support.photos import LATITUDE, save_photos
from tests.support.server import ROOT, ServerProcess

pytestmark = pytest.mark.timeout(240)
LIMIT_BYTES = 600_000
TYPE_AND_RELOAD = """(field) => {
    for (const letter of "words") {
        field.value += letter;
        field.dispatchEvent(new Event("input"));
    }
    location.reload();
}"""
"""The page leaves before IndexedDB has answered the write of the first letter."""


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    directory = tmp_path_factory.mktemp("draft")
    with serving(directory, files=file_settings(dir=str(directory / "files"), maxBytes=LIMIT_BYTES)) as server:
        yield server


@pytest_asyncio.fixture(loop_scope="session")
async def site(node: ServerProcess, browser: Browser) -> AsyncIterator[Site]:
    async with open_site(node, browser) as opened:
        yield opened


async def download_sent(inbox: Locator, count: int) -> list[bytes | int]:
    await expect(inbox.locator(".message.sent")).to_have_count(count)
    urls = await inbox.evaluate("(inbox) => inbox.chat.messages.map((each) => each.content.url)")
    return [await download(url) for url in urls]


async def test_a_text_survives_a_reload_right_after_a_keystroke_but_no_logout_in_another_tab(site: Site) -> None:
    ann = await site.visit(site.ann)
    field = ann.get_by_role("textbox")
    await field.fill("last ")
    async with ann.page.expect_event("load"):
        await field.evaluate(TYPE_AND_RELOAD)
    await expect(field).to_have_value("last words")

    other = await ann.page.context.new_page()
    await other.goto(site.page_url(site.ann, opens_team=False))
    for page in (ann.page, other):  # the browser warns of a socket that is closed while it connects
        await page.wait_for_function("() => client.state === 'connected'")
    await other.evaluate("client.logout()")
    await expect(field).to_have_count(0)
    await ann.page.reload()
    # A text that loads late would still come before this one.
    await field.press_sequentially("new")
    await ann.page.evaluate("client.refresh()")
    await expect(field).to_have_value("new")


async def test_a_photo_above_the_limit_is_picked_offline_and_arrives_small(
    site: Site, browser: Browser, tmp_path: Path
) -> None:
    [photo] = await save_photos(browser, tmp_path, size=(2400, 1800))
    assert photo.stat().st_size > LIMIT_BYTES
    ann = await site.visit(site.ann, forgiven=[AWAY, "ERR_INTERNET_DISCONNECTED"])
    await expect(ann.locator(".attach")).to_be_visible()
    assert not await ann.page.evaluate("performance.getEntries().some(({ name }) => name.includes('wukong-media'))")
    await ann.page.evaluate("client.pause()")
    await ann.page.context.set_offline(True)
    await ann.locator("input[type=file]").set_input_files(photo)
    await expect(ann.get_by_role("switch", name="Full size")).not_to_be_checked()
    await site.check_accessibility()
    await ann.page.keyboard.press("Enter")
    await expect(ann.locator(".message.sending")).to_have_count(1)
    await ann.page.context.set_offline(False)
    await ann.page.evaluate("client.resume()")
    [sent] = await download_sent(ann, 1)
    assert isinstance(sent, bytes)
    assert LATITUDE not in sent


async def test_a_page_without_that_code_asks_about_a_photo_and_sends_originals(
    site: Site, browser: Browser, tmp_path: Path
) -> None:
    [photo] = await save_photos(browser, tmp_path, size=(400, 300))
    ann = await site.visit(site.ann, forgiven=["wukong-media.js", "TrustedScriptURL"])
    await ann.page.route("**/wukong-media.js", lambda route: route.fulfill(status=404))
    await ann.locator("input[type=file]").set_input_files([photo, ROOT / "sdk/js/package.json"])
    await expect(ann.get_by_role("alert")).to_have_text(f"{photo.name} may reveal where it was taken.")
    await ann.page.keyboard.press("Enter")
    await site.check_accessibility()
    await expect(ann.locator(".message")).to_have_count(0)
    await button(ann, "Send anyway").click()
    assert (await download_sent(ann, 2))[0] == photo.read_bytes()
