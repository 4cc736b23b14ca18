"""The elements keep the user's place: through recalls, behind a picture, in a long list, and in another window."""

import asyncio
from collections.abc import Iterator

import pytest
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button, chat, line
from tests.scenarios.elements_site import open_site, serving, unread_count, wait_for_frames
from tests.support.server import ROOT, ServerProcess

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("place")) as server:
        yield server


def numbered(count: int) -> list[str]:
    return [f"number {number + 1}." for number in range(count)]


async def test_a_chat_opens_at_its_first_unread_message_between_pages_of_removed_ones(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, *["spam"] * 60, "the exam", *["spam"] * 10, *numbered(60))
        await asyncio.gather(*(site.admin.erase_message(site.team, seq) for seq in range(1, 72) if seq != 61))
        ann = await site.visit(site.ann)
        await expect(line(ann, "the exam")).to_be_in_viewport()
        await expect(ann.get_by_text("New messages")).to_be_in_viewport()
        await expect(chat(ann, "Team")).not_to_contain_text("61 unread")
        assert await unread_count(ann) > 50


async def test_the_viewer_outlasts_new_messages_and_a_broken_picture_is_a_link(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        site.files.update({"good": (ROOT / "docs/images/demo-light-1280.png").read_bytes(), "bad": b"no picture"})
        await site.post(site.ben, *({"type": 2, "url": f"/files/{name}", "name": name} for name in ("bad", "good")))
        ann = await site.visit(site.ann)
        await expect(ann.get_by_role("link", name="bad")).to_have_attribute("href", f"{site.url}files/bad")
        await button(ann, "good").click()
        await site.post(site.ben, *numbered(70))
        await expect(ann.locator(".row")).to_contain_text("70 unread")
        await ann.page.keyboard.press("Escape")
        await expect(ann.locator("dialog")).to_have_count(0)
        await expect(line(ann, "number 1.")).to_be_in_viewport()
        await expect(button(ann, "good")).to_be_focused()

        await button(ann, "good").click()
        await site.post(site.ann, *numbered(70))
        await ann.page.wait_for_function("() => inbox.chat.messages.length === 142")
        await ann.locator(".to-end button").dispatch_event("click")
        await expect(ann.locator(".preview")).to_have_count(0)
        await expect(ann.get_by_role("dialog")).to_be_visible()
        await site.admin.erase_message(site.team, 2)
        await expect(ann.locator("dialog")).to_have_count(0)


async def test_a_long_list_keeps_few_rows_and_its_focus(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await asyncio.gather(*(site.admin.create_channel(f"g{each}", subscribers=[site.ann]) for each in range(299)))
        ann = await site.visit(site.ann, opens_team=False)
        await ann.page.wait_for_function("() => client.chats.length === 300")
        ids = await ann.page.evaluate('client.chats.map((each) => each.id.replace(/-.*/, ""))')

        def title(chat_id: str) -> Locator:
            return ann.locator(".row strong").get_by_text(chat_id.title(), exact=True)

        rows, last = ann.locator(".row"), title(ids[-1])
        await rows.first.focus()
        while not await last.count():
            await ann.locator(".chats").evaluate("(list) => list.scrollTo(0, list.scrollHeight)")
            await wait_for_frames(ann)
        assert await rows.count() < 100
        await expect(ann.locator(".row:focus")).to_have_count(1)
        await site.check_accessibility()
        await ann.locator(".chats").evaluate("(list) => list.scrollTo(0, 100 * list.children[1].offsetHeight)")
        await expect(title(ids[100])).to_be_in_viewport()
        await expect(title(ids[98])).not_to_be_in_viewport()


async def test_an_element_keeps_its_place_and_works_in_another_window_and_back(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, *numbered(60))
        ann = await site.visit(site.ann)
        await ann.page.evaluate("inbox.showMessage({ ...inbox.chat.lastMessage, messageSeq: 20 })")
        async with ann.page.expect_popup() as opening:
            # A hidden tab has no frames, but a headless browser never hides one.
            await ann.page.evaluate("""() => {
                window.requestFrame = requestAnimationFrame;
                requestAnimationFrame = () => 1;
                Object.defineProperty(document, "hidden", { value: true, configurable: true });
                open("", "chat", "width=500,height=700").document.body.append(inbox);
            }""")
        popup = await opening.value
        moved = popup.locator("wukong-inbox")
        await expect(moved).to_have_css("height", "600px")
        await expect(line(moved, "number 20.")).to_be_in_viewport()
        await popup.evaluate("document.documentElement.lang = 'zh'")
        await button(moved, "回到最新消息").click()
        await site.post(site.ben, "in the pop-up")
        await expect(line(moved, "in the pop-up")).to_be_in_viewport()
        await expect(moved.locator(".badge")).to_have_count(0)

        await ann.page.evaluate("""() => {
            requestAnimationFrame = requestFrame;
            delete document.hidden;
            document.querySelector("main").append(inbox);
        }""")
        await popup.close()
        await site.post(site.ben, "back again")
        await expect(line(ann, "back again")).to_be_in_viewport()
        await expect(ann.locator(".badge")).to_have_count(0)
