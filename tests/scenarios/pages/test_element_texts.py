"""Texts in the chat elements, in a real browser: Markdown, streams, mentions and the message field."""

from collections.abc import Iterator

import pytest
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button, chat, choose, line, say
from tests.scenarios.elements_site import open_site, serving
from tests.support.browser import PHONE
from tests.support.server import ServerProcess

pytestmark = pytest.mark.timeout(180)

ANSWER = """### Plan
**注意：**see [the bank](https://evil.example/a), [this](javascript:alert(1)) and ![a map](/tracker) <img src=/tracker>
two lines

1. one
   - inner

> quoted

| Name | A very long title that makes this table wider than the screen of a phone |
|---|--:|
| a | 1 |

```python
print("a very long line of code, which is wider than the screen of any phone", 1 < 2)
```"""
SELECT = """(node, word) => {
    const walker = document.createTreeWalker(node, NodeFilter.SHOW_TEXT);
    while (walker.nextNode() && !walker.currentNode.data.includes(word));
    const start = walker.currentNode.data.indexOf(word);
    getSelection().setBaseAndExtent(walker.currentNode, start, walker.currentNode, start + word.length);
}"""
COUNT_LINES = """(cells) => cells.map((cell) => {
    const range = new Range();
    range.selectNodeContents(cell);
    return new Set([...range.getClientRects()].map((each) => each.top)).size;
})"""
RENDER = """() => {
    inbox.renderMessage = ({ text }) => Object.assign(document.createElement("output"), { textContent: text });
}"""


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("element-texts")) as server:
        yield server


async def read_last_content(inbox: Locator) -> object:
    return await inbox.page.evaluate("inbox.chat.messages.at(-1).content")


async def test_markdown_is_drawn_safely_and_previews_have_no_markup(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, ANSWER)
        ann = await site.visit(site.ann, size=PHONE)
        await ann.page.context.grant_permissions(["clipboard-read", "clipboard-write"])
        await ann.page.evaluate("inbox.markdown = 'bots'")
        await expect(ann.locator(".words")).to_contain_text("### Plan")

        await ann.page.evaluate("inbox.markdown = 'all'")
        words = ann.locator(".words")
        await expect(words.get_by_role("heading", level=3)).to_have_text("Plan")
        await expect(words.locator("strong")).to_have_text("注意：")
        await expect(words.get_by_role("link")).to_have_text(["the bank (evil.example)"])
        await expect(words.locator("ol ul li, blockquote, td")).to_have_text(["inner", "quoted", "a", "1"])
        await expect(words.locator("img")).to_have_count(0)
        assert "<img src=/tracker>\ntwo lines" in await words.inner_text()
        assert await ann.get_by_role("log").evaluate("(log) => log.scrollWidth === log.clientWidth")
        await site.check_accessibility()
        await button(ann, "Copy code").click()
        await expect(ann).to_contain_text("Copied")
        assert await ann.page.evaluate("navigator.clipboard.readText()") == ANSWER.splitlines()[-2]

        await expect(chat(ann, "Team")).to_contain_text("Ben: Plan 注意：see the bank, this and a map")
        await choose(line(ann, "Plan"), "Reply")
        await say(ann, "yes")
        await expect(ann.locator(".quote")).to_contain_text("Plan 注意：see the bank")


async def test_a_chinese_table_scrolls_on_a_phone_instead_of_shrinking(node: ServerProcess, browser: Browser) -> None:
    sentence = "功能丰富，支持复杂查询和事务，扩展生态完善"
    async with open_site(node, browser) as site:
        await site.post(site.ben, f"|方案|优点|缺点|场景|\n|-|-|-|-|\n|支持事务|{sentence}|{sentence}|{sentence}|")
        ann = await site.visit(site.ann, size=PHONE)
        await ann.page.evaluate("inbox.markdown = 'all'")
        await expect(ann.locator("td")).to_have_count(4)
        short, *long = await ann.locator("td").evaluate_all(COUNT_LINES)
        assert short == 1 and max(long) <= 3
        assert await ann.get_by_role("log").evaluate("(log) => log.scrollWidth === log.clientWidth")


async def test_a_selection_stays_while_an_answer_grows(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        ann = await site.visit(site.ann)
        await ann.page.evaluate("inbox.markdown = 'bots'")
        stream = {"from_uid": site.ben, "client_msg_no": "answer"}
        await site.call("/message/send", **stream, is_stream=1, payload="eyJ0eXBlIjoxfQ==")

        async def write(piece: str) -> None:
            delta = {"kind": "text", "delta": piece}
            await site.call(
                "/message/event", **stream, event_id=str(len(piece)), event_type="stream.delta", payload=delta
            )

        async def check(place: Locator, piece: str, shown: str) -> None:
            await place.evaluate(SELECT, "ABC123")
            await write(piece)
            await expect(place).to_have_text(shown)
            assert await ann.page.evaluate("getSelection().toString()") == "ABC123"

        await write("Use **ABC123")
        await expect(ann.locator(".words strong")).to_have_text("ABC123")
        await check(ann.locator(".words"), " now** or\n- lat", "Use ABC123 now orlat")
        await ann.page.evaluate(RENDER)
        await check(ann.locator("output"), "er", "Use **ABC123 now** or - later")

        await site.call("/message/event", **stream, event_id="end", event_type="stream.finish", payload={})
        await ann.page.reload()
        await ann.evaluate("(inbox) => inbox.setAttribute('markdown', 'bots')")
        await expect(ann.locator(".words:not(.streaming) li")).to_have_text("later")


async def test_picked_mentions_survive_typing_a_reply_and_an_edit(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        namesake = f"{site.ben}0"
        await site.call("/channel/subscriber_add", subscribers=[namesake])
        await site.post(namesake, "who?")
        await site.post(site.ben, "me?")
        ann = await site.visit(site.ann)
        field, keyboard = ann.get_by_role("textbox"), ann.page.keyboard
        await field.press_sequentially("@b")
        await expect(ann.get_by_role("option")).to_have_text([f"Ben{site.ben}", f"Ben{namesake}"])
        for key in ("ArrowDown", "Enter", "Home", "Space", "x", "Space", "Enter"):
            await keyboard.press(key)
        await expect(ann.locator(".sent .mention")).to_have_text("@Ben")
        mention = {"uids": [namesake], "ranges": [{"uid": namesake, "offset": 2, "length": 4}]}
        assert await read_last_content(ann) == {"type": 1, "content": "x @Ben", "mention": mention}

        await choose(line(ann, "x @Ben"), "Edit")
        await keyboard.press("Home")
        await keyboard.type("y")
        await choose(line(ann, "who?"), "Reply")
        await say(ann, "you")
        await expect(field).to_have_value("yx @Ben")
        await keyboard.press("Enter")
        await expect(line(ann, "yx @Ben")).to_contain_text("edited")
        edited = await ann.page.evaluate("inbox.chat.messages.at(-2).content.mention")
        assert edited == {"uids": [namesake], "ranges": [{"uid": namesake, "offset": 3, "length": 4}]}


async def test_on_a_phone_the_field_keeps_its_keys_and_no_text_buries_the_chat(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "a" + "\n" * 9998 + "b", "\ufdfd" * 9000)
        ann = await site.visit(site.ann, size=PHONE)
        await expect(button(ann, "Show all")).to_have_count(1)
        assert await ann.get_by_role("log").evaluate("(log) => log.scrollHeight") < 12_000

        device = await ann.page.context.new_cdp_session(ann.page)
        await device.send("Emulation.setTouchEmulationEnabled", {"enabled": True})
        await ann.page.evaluate("""() => {
            window.seen = [];
            for (const type of ["keydown", "keypress", "keyup"]) addEventListener(type, ({ key }) => seen.push(key));
        }""")
        await ann.get_by_role("textbox").press_sequentially("a b\nc")
        await ann.page.keyboard.press("Escape")
        await expect(ann.get_by_role("textbox")).to_have_value("a b\nc")
        assert await ann.page.evaluate("seen") == ["Escape", "Escape"]
