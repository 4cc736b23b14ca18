"""The elements in Safari's engine, with a real mouse and keyboard. The other user's page runs in Chromium."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, expect

from tests.scenarios.demo_page import button, choose, line
from tests.scenarios.elements_site import open_site, serving
from tests.support.driven_page import ENTER
from tests.support.server import ROOT, ServerProcess
from tests.support.webkit import opening_webkit

pytestmark = pytest.mark.timeout(240)
PICTURE = ROOT / "docs/images/demo-light-1280.png"


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("webkit")) as server:
        yield server


async def test_a_user_reads_from_the_first_unread_message_replies_and_reacts(
    node: ServerProcess, browser: Browser, tmp_path: Path
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "mine")
        await site.post(site.ben, *(f"number {number}." for number in range(1, 61)))
        ben = await site.visit(site.ben)
        async with opening_webkit(site.page_url(site.ann, opens_team=False), tmp_path) as ann:
            await ann.click(".chats button", "Team")
            await ann.expect("texts('li:has(.divider.unread) .words')", ["number 1."])
            await ann.expect("inbox.chat.unread > 0 && inbox.chat.unread < 60")
            await ann.click("button[aria-label^='Go to the newest']")
            await ann.expect("inbox.chat.unread", 0)

            await ann.click(".message .more")
            await ann.click("[role=menuitem]:first-of-type", "Reply")
            await ann.type(f"yes @b{ENTER}{ENTER}")
            await expect(line(ben, "yes").locator(".mention")).to_have_text("@Ben")
            await expect(line(ben, "yes").locator(".quote")).to_contain_text("number 60.")
            await choose(line(ben, "yes"), "🎉")
            await ann.click(".message button[aria-pressed]", "🎉")
            await expect(button(ben, "🎉 2")).to_be_visible()
            await choose(line(ben, "number 60."), "Recall", "Recall")
            await ann.expect("texts('.log').join().includes('number 60.')", False)

            await ann.click(".message .more")
            await ann.click("[role=menuitem]", "Reply in thread")
            await ann.type(f"aside{ENTER}")
            await expect(line(ben, "yes").locator(".replies")).to_contain_text("1 reply")


async def test_a_picture_and_a_text_that_wait_offline_survive_a_reload_and_arrive_once(
    node: ServerProcess, browser: Browser, tmp_path: Path
) -> None:
    async with open_site(node, browser) as site, opening_webkit(site.page_url(site.ann), tmp_path) as ann:
        ben = await site.visit(site.ben)
        await ann.expect("window.client?.isLoaded")
        site.offline_uids.add(site.ann)
        await ann.evaluate("client.reconnect()")
        await ann.expect("texts('.connection')", ["Offline, reconnecting…"])
        await ann.choose_file(PICTURE)
        await ann.click("textarea")
        await ann.type(f"look{ENTER}and this{ENTER}")
        await ann.expect("texts('.message.sending .words')", ["look", "and this"])

        await ann.command("/refresh")
        await ann.expect("texts('.message.sending .words')", ["look", "and this"])
        site.offline_uids.clear()
        await ann.evaluate("client.resume()")
        await ann.expect("all('.message.sending').length", 0)
        await ann.expect("all('.preview img').map((each) => each.naturalWidth)", [1280])
        await expect(ben.locator(".words")).to_have_text(["look", "and this"])
        assert list(site.files.values()) == [PICTURE.read_bytes()]


async def test_markdown_search_and_members_are_drawn(node: ServerProcess, browser: Browser, tmp_path: Path) -> None:
    async with open_site(node, browser) as site, opening_webkit(site.page_url(site.ann), tmp_path) as ann:
        await site.post(
            site.ben, "**Lunch**: [menu](https://example.com/午饭)\n\n| $a_1|b_2$ |\n|-|\n| soup |", "other"
        )
        await ann.expect("window.client?.isLoaded && texts('.words').length", 2)
        await ann.evaluate("void Object.assign(inbox, { markdown: 'all', features: 'search members online' })")
        await ann.expect(
            "texts('.markdown :is(strong, .host, th, td)')", ["Lunch", " (example.com)", "$a_1|b_2$", "soup"]
        )

        await ann.click(".show-members")
        await ann.expect("texts('.member strong')", ["Ann", "Ben", "Cora"])
        await ann.expect("texts('.member:has(.online) strong')", ["Ann"])
        await ann.click(".show-search")
        await ann.type("soup")
        await ann.expect("texts('.results mark')", ["soup"])
        await ann.click(".results .row")
        await ann.expect("texts('.message.target td')", ["soup"])
