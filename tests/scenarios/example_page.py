"""Steps that the tests of several pages share."""

from playwright.async_api import Page

from tests.support.released import COMMITS, NEWEST, text_of


async def use_released_client(page: Page) -> None:
    """Give a page the JavaScript client of the last release."""
    source = text_of(COMMITS[NEWEST], "sdk/js/wukong-client.js")
    await page.route("**/wukong-client.js", lambda route: route.fulfill(body=source, content_type="text/javascript"))


async def say(page: Page, words: str) -> None:
    await page.get_by_label("Message", exact=True).fill(words)
    await page.keyboard.press("Enter")
