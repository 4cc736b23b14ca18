"""The elements with a bot's real program: thinking, a failed attempt, and the button "Stop"."""

from collections.abc import Iterator

import pytest
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button, line, say
from tests.scenarios.elements_site import open_site, serving
from tests.scenarios.stalling_bot import PRIVATE_ERROR, running_bot
from tests.support.browser import PHONE
from tests.support.server import ServerProcess
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("bot-answers")) as server:
        yield server


async def list_bots_marks(inbox: Locator) -> object:
    return await inbox.evaluate("(inbox) => inbox.chat.messages.map((each) => Boolean(each.isBot))")


async def test_the_asker_sees_a_bot_fail_and_think_and_stops_its_answer(node: ServerProcess, browser: Browser) -> None:
    async with running_bot() as bot, open_site(node, browser) as site:
        await site.admin.set_bot(site.cora, bot.url)
        ann, ben = await site.visit(site.ann), await site.visit(site.ben, size=PHONE, theme="dark")
        bot.is_failing = True
        await say(ann, "why?")
        for inbox in (ann, ben):
            await expect(inbox.locator(".answer")).to_contain_text("Cora has not been able to answer yet.")
        await expect(ann).not_to_contain_text(PRIVATE_ERROR)
        await site.check_accessibility()
        await button(ann, "Stop").click()
        await expect(ben.locator(".answers")).to_be_empty()

        bot.is_failing = False
        await say(ann, "why not?")
        await expect(ben.locator(".answer")).to_have_text("Cora is thinking…")
        await expect(ben.locator(".typing")).to_be_empty()
        await ann.page.reload()
        await expect(button(ann, "Stop")).to_have_accessible_description("Cora is thinking…")
        await button(ann, "Stop").focus()
        bot.pieces.put_nowait("Because")
        await expect(line(ben, "Because")).to_be_visible()
        await expect(ben.locator(".answers")).to_be_empty()
        assert await list_bots_marks(ben) == [False, False, True]

        await ann.page.keyboard.press("Enter")
        await until(lambda: bot.open_count == 0)
        for inbox in (ann, ben):
            await expect(line(inbox, "Because").locator(".meta")).to_contain_text("stopped")
            await expect(inbox.locator(".answers")).to_be_empty()
            await expect(inbox).not_to_contain_text("incomplete")
        await expect(ann.get_by_role("textbox")).to_be_focused()
