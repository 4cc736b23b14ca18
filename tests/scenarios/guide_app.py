"""The steps of two users in the app of docs/building.md, whichever deployment serves it."""

from collections.abc import Callable, Iterable

from playwright.async_api import Browser, expect

from tests.scenarios.demo_page import line, open_chat, say
from tests.support.browser import visiting
from tests.support.pages import DOCS
from tests.support.waiting import until

BUILDING = (DOCS / "building.md").read_text()
PICTURE = DOCS / "images/demo-light-1280.png"


async def chat_in_lunch_club(
    browser: Browser, url: str, back_end_log: Callable[[], str], forgiven: Iterable[str] = ()
) -> None:
    """Log in, open the group from the list of chats, and check a picture, the bot's answer and the webhook."""
    async with visiting(browser, forgiven=forgiven) as alice, visiting(browser, forgiven=forgiven) as bob:
        await alice.page.goto(url)
        await bob.page.goto(f"{url}?uid=bob&to=alice")
        sender, reader = alice.page.locator("wukong-inbox"), bob.page.locator("wukong-inbox")
        for inbox in (sender, reader):
            await open_chat(inbox, "Lunch club")

        await sender.locator("input[type=file]").set_input_files(PICTURE)
        await say(sender, "The menu")
        # The width of its cover.
        await expect(reader.locator(".message img")).to_have_js_property("naturalWidth", 560)
        await expect(line(reader, "The menu")).to_be_visible()
        await expect(reader.get_by_role("log")).to_contain_text("Alice Adams")

        await say(sender, "Where do we eat?")
        answer = "Good question, Alice Adams."
        await expect(reader.locator(".words")).to_have_text(["The menu", "Where do we eat?", answer])
        await expect(line(reader, answer)).to_contain_text("Helper")
        await until(lambda: f"helper wrote {answer!r}" in back_end_log())
        assert alice.complaints == bob.complaints == []
