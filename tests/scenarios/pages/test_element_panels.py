"""Search, members, presence and the app's choice of actions in the elements, in a real browser against a real node."""

from collections.abc import Iterator

import pytest
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button, choose, line
from tests.scenarios.elements_site import open_site, serving, wait_for_frames
from tests.support.browser import PHONE
from tests.support.server import ServerProcess

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("panels")) as server:
        yield server


async def turn_on(inbox: Locator, features: str = "search members online") -> None:
    await inbox.evaluate("(inbox, features) => { inbox.features = features }", features)


async def test_a_keyboard_searches_all_chats_and_the_hits_follow_recalls_and_blocks(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.cora, "中午 at the Café", "noon " * 80 + "مقهى cafe")
        await site.post(site.ben, *(f"cafe {number}" for number in range(20)))
        ann = await site.visit(site.ann, opens_team=False)
        keyboard, field, hits = ann.page.keyboard, ann.get_by_role("searchbox"), ann.locator(".results .row")
        await expect(field).to_have_count(0)
        await turn_on(ann)

        # The letters of an unfinished Chinese word are no query, and Escape belongs to the input method.
        await field.focus()
        browser_input = await ann.page.context.new_cdp_session(ann.page)
        await browser_input.send("Input.imeSetComposition", {"text": "zhong", "selectionStart": 5, "selectionEnd": 5})
        await wait_for_frames(ann)
        await expect(ann.locator(".summary")).to_be_empty()
        await browser_input.send("Input.insertText", {"text": "中午"})
        await field.dispatch_event("keydown", {"key": "Escape", "isComposing": True})
        await expect(hits.locator("mark")).to_have_text(["中午"])

        await keyboard.press("Escape")
        await ann.page.evaluate("addEventListener('keydown', (event) => event.key === 'a' && event.preventDefault())")
        await keyboard.type("cafe")
        await expect(ann.locator(".summary")).to_have_text("Messages found: 20+")
        await button(ann, "More results").press("Enter")
        await expect(hits.nth(20)).to_be_focused()
        await expect(hits.nth(20)).to_contain_text("noon مقهى cafe")
        await site.check_accessibility()
        await field.press("ArrowDown")
        await expect(hits.first).to_be_focused()
        await hits.nth(20).press("ArrowDown")
        await keyboard.press("Enter")
        await expect(line(ann, "中午")).to_be_focused()

        await hits.last.focus()
        await site.admin.erase_message(site.team, 1)
        await expect(ann).not_to_contain_text("中午")
        await expect(hits.first).to_be_focused()
        await ann.page.evaluate("(uid) => client.block(uid)", site.ben)
        await expect(hits).to_have_count(1)
        await button(ann, "Clear the search").click()
        await expect(ann.locator(".chats")).to_be_visible()
        await expect(field).to_be_focused()


async def test_on_a_phone_a_panel_replaces_the_single_chat_until_a_hit_is_chosen(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "موعدنا في المحطة", *map(str, range(40)))
        inbox = await site.visit(site.ann, size=PHONE, theme="dark")
        await inbox.evaluate("""(inbox) => inbox.replaceWith(Object.assign(document.createElement('wukong-chat'),
            { client, channel: inbox.channel, channelType: 2, lang: 'zh', features: 'search members' }))""")
        ann = inbox.page.locator("wukong-chat")
        await button(ann, "搜索聊天记录").click()
        await ann.page.keyboard.insert_text("المحطة")
        await expect(ann.locator("mark")).to_have_text("المحطة")
        await expect(ann.get_by_role("log")).to_be_hidden()
        await site.check_accessibility()
        await ann.locator("mark").click()
        await expect(line(ann, "المحطة")).to_be_focused()
        await expect(line(ann, "المحطة")).to_be_in_viewport()
        await button(ann, "搜索聊天记录").click()
        await expect(ann.get_by_role("searchbox")).to_have_value("المحطة")

        await button(ann, "关闭").click()
        await button(ann, "成员").click()
        await expect(ann.locator(".member")).to_have_text(["Ann我", "Ben", "Cora"])
        await site.check_accessibility()
        await ann.page.keyboard.press("Escape")
        await expect(button(ann, "成员")).to_be_focused()


async def test_the_header_and_the_members_show_who_is_online_and_a_large_group_has_pages(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.admin.send_message(site.ann, 1, b'{"type": 1, "content": "hello"}', from_uid=site.ben)
        ann = await site.visit(site.ann)
        status, members = ann.locator(".heading small"), ann.locator(".member")
        await expect(status).to_have_text("3 members")
        await ann.page.evaluate("(uid) => createClient(uid).start()", site.ben)
        await turn_on(ann)
        await expect(status).to_have_text("3 members, 2 online")
        await button(ann, "Members").click()
        await expect(members).to_have_text(["AnnYouOnline", "BenOnline", "CoraOffline"])

        await site.admin.add_subscribers(site.team, 2, [f"user{number:03}" for number in range(1_000)])
        await ann.evaluate("(inbox) => inbox.refreshMembers()")
        await expect(status).to_have_text("1003 members")
        for first in ("User197", "User397"):
            await button(ann, "More members").click()
            await expect(members.filter(has_text=first)).to_be_focused()
            await expect(members.filter(has_text=first)).to_be_in_viewport()
        await expect(members).to_have_count(200)
        await expect(members.last).to_have_text("User596Offline")
        for first in ("User197", "Ann"):
            await button(ann, "Previous members").click()
            await expect(members.filter(has_text=first)).to_be_focused()
        await members.filter(has_text="Ben").click()
        await ann.get_by_role("menuitem", name="Send a message").click()
        await expect(ann.get_by_role("heading", name="Ben")).to_be_visible()
        await expect(status).to_have_text("Online")


async def test_an_app_chooses_the_reactions_and_removes_items_with_their_shortcuts(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "homework")
        await site.post(site.ann, "done")
        ann = await site.visit(site.ann)
        items, toolbar = ann.get_by_role("menuitem"), line(ann, "homework").locator(".toolbar button")
        await choose(line(ann, "homework"), "Pin")
        await expect(button(ann, "Unpin")).to_be_visible()
        await expect(toolbar).to_have_count(4)
        await ann.evaluate(
            """(inbox, teacher) => {
                inbox.features = 'members'
                inbox.reactions = ['✅', '❓']
                inbox.allowAction = ({ name, uid }) =>
                    name === 'block' ? uid !== teacher : !['reply', 'replyInThread', 'edit', 'unpin'].includes(name)
                inbox.addEventListener('messagemenu', ({ detail }) => {
                    detail.items.push({ label: `Own after ${detail.items.length}` })
                })
            }""",
            site.ben,
        )
        await expect(toolbar).to_have_text(["✅", ""])
        await expect(button(ann, "Unpin")).to_have_count(0)
        await choose(line(ann, "homework"))
        await expect(items).to_have_text(["Copy text", "Own after 0", "Report"])
        await expect(ann.get_by_role("menuitemradio")).to_have_text(["✅", "❓"])
        await ann.get_by_role("menuitemradio", name="❓").click()
        await expect(button(ann, "❓ 1")).to_be_visible()
        await ann.get_by_role("textbox").press("ArrowUp")
        await wait_for_frames(ann)
        await expect(ann.get_by_role("textbox")).to_have_value("")

        await button(ann, "Members").click()
        for name, offered in (("Ben", ["Send a message"]), ("Cora", ["Send a message", "Block Cora"])):
            await ann.locator(".member", has_text=name).click()
            await expect(items).to_have_text(offered)
            await ann.page.keyboard.press("Escape")


async def test_on_a_phone_one_search_finds_a_chat_a_person_and_a_file_and_the_title_is_whole(
    node: ServerProcess, browser: Browser
) -> None:
    title = "Cora's leak at 12 Elm Road, second floor"
    async with open_site(node, browser) as site:
        await site.call("/channel/data", data={"name": title})
        await site.post(site.ben, {"type": 8, "url": "/files/a", "name": "Invoice_Cora1041.pdf", "content": "paid"})
        ann = await site.visit(site.ann, opens_team=False, size=PHONE)
        await turn_on(ann)
        await ann.get_by_role("searchbox").fill("cora")
        await expect(ann.locator(".names strong")).to_have_text(["Cora", title])
        await expect(ann.locator(".excerpt")).to_have_text("Invoice_Cora1041.pdf · paid")
        await expect(ann.locator("mark")).to_have_text(["Cora"] * 3)
        await site.check_accessibility()
        for key in ("ArrowDown", "ArrowDown", "Enter"):
            await ann.page.keyboard.press(key)
        heading = ann.get_by_role("heading", name=title)
        await expect(button(ann, "Members")).to_be_in_viewport()
        assert await heading.evaluate("(h) => h.scrollWidth <= h.clientWidth && h.scrollHeight < h.clientHeight + 5")
