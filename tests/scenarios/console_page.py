"""Login and navigation in the console."""

import pytest
from playwright.async_api import expect

from tests.support.browser import Visit

TOKEN = "an-operator-s-token"
READONLY = "a-reader-s-token"


async def log_in(visit: Visit, url: str, token: str = TOKEN) -> None:
    await visit.page.goto(url)
    await visit.page.get_by_label("Manager token").fill(token)
    await visit.page.get_by_role("button", name="Log in", exact=True).click()
    await expect(visit.page.get_by_role("heading", level=1)).to_have_text("Overview")


async def open_page(visit: Visit, name: str) -> None:
    await visit.page.get_by_role("navigation").get_by_role("link", name=name, exact=True).click()
    await expect(visit.page.get_by_role("heading", level=1)).to_have_text(name)


async def tab_to(visit: Visit, text: str) -> None:
    """Press Tab until the element with this text has the focus."""
    for _ in range(40):
        await visit.page.keyboard.press("Tab")
        if await visit.page.evaluate("document.activeElement.textContent.trim()") == text:
            return
    pytest.fail(f"the keyboard does not reach {text!r}")
