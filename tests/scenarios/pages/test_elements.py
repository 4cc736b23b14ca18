"""<wukong-chat> and <wukong-inbox> in a real browser against a real node, under a strict Content-Security-Policy."""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, Locator, Route, expect

from tests.scenarios.demo_page import button, chat, choose, line, say
from tests.scenarios.elements_site import open_site, serving, unread_count, wait_for_frames
from tests.support.browser import AWAY, PHONE, visiting
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(180)
PICTURE = ROOT / "docs/images/demo-light-1280.png"


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("elements")) as server:
        yield server


def numbered(first: int, last: int) -> list[str]:
    return [f"number {seq}." for seq in range(first, last + 1)]


async def top_of(message: Locator) -> float:
    await wait_for_frames(message)
    return float(await message.locator(".bubble").evaluate("(bubble) => bubble.getBoundingClientRect().top"))


async def offset_of(message: Locator) -> float:
    """Distance from the top of the list, which itself moves when the notice about the connection comes or goes."""
    await wait_for_frames(message)
    distance = "(each) => each.getBoundingClientRect().top - each.closest('[role=log]').getBoundingClientRect().top"
    return float(await message.locator(".bubble").evaluate(distance))


async def expect_menu(message: Locator, *items: str) -> None:
    await choose(message)
    await expect(message.page.get_by_role("menuitem")).to_have_text(items)
    await message.page.keyboard.press("Escape")


async def go_offline(inbox: Locator) -> None:
    """Let each login fail, while the page itself can still be reloaded."""
    await inbox.page.context.route("**/token/*", lambda route: route.abort())
    await inbox.page.evaluate("client.reconnect()")
    await expect(inbox.locator(".connection")).to_have_text("Offline, reconnecting…")


async def wait_until_stored(inbox: Locator, word: str) -> None:
    read_all = """async () => {
        const storage = (await import("/sdk/indexeddb.js")).createIndexedDbStorage();
        return (await Promise.all((await storage.getAllKeys()).map((key) => storage.getItem(key)))).join();
    }"""
    while word not in await inbox.page.evaluate(read_all):
        await wait_for_frames(inbox)


async def go_online(inbox: Locator) -> None:
    await inbox.page.context.unroute("**/token/*")
    await inbox.page.evaluate("client.resume()")
    await expect(inbox.locator(".connection")).to_have_count(0)


async def test_two_users_mention_reply_react_pin_edit_and_recall(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        ann, ben = await site.visit(site.ann), await site.visit(site.ben, opens_team=False, theme="dark")
        await ann.get_by_role("textbox").press_sequentially("noon, @b")
        await expect(chat(ben, "Team")).to_contain_text("Typing…")
        await expect(ann.get_by_role("option")).to_have_text(["Ben"])
        await site.check_accessibility()
        await ann.page.keyboard.type("\n\n")
        await expect(chat(ben, "Team")).to_contain_text("Mentions you")
        await chat(ben, "Team").click()
        await expect(ben.get_by_role("textbox")).to_be_focused()
        await expect(ben.locator(".mention")).to_have_text("@Ben")
        await expect(line(ann, "noon")).to_contain_text("Read by 1 of 2")

        await choose(line(ben, "noon"), "Reply")
        await ben.page.keyboard.type("yes")
        await expect(ann.locator(".typing")).to_have_text("Ben is typing…")
        await ben.page.keyboard.press("Enter")
        await expect(ann.locator(".announcer")).to_have_text("Ben: yes")
        await choose(line(ben, "noon"), "🎉")
        await button(ann, "🎉 1").click()
        await expect(button(ben, "🎉 2")).to_have_attribute("aria-pressed", "true")
        await choose(line(ben, "noon"), "Pin")
        await ann.get_by_role("textbox").press("ArrowUp")
        await say(ann, "at one, @Ben")
        for place in (".pins", ".quote", ".message:has(.mention)"):
            await expect(ben.locator(place)).to_contain_text("at one")
        await choose(line(ben, "at one"), "Reply")
        await choose(line(ann, "at one"))
        await site.check_accessibility()

        for _ in range(2):
            await ann.get_by_role("menuitem", name="Recall").click()
        await expect(line(ben, "Message recalled")).to_be_visible()
        await expect(ben).not_to_contain_text("at one")
        await expect(ben.locator(".quote")).to_contain_text("Recalled or deleted")
        await button(ann, "Chat actions").click()
        await ann.get_by_role("menuitem", name="Mark as unread").click()
        await expect(chat(ann, "Team")).to_contain_text("Marked as unread")
        await expect(chat(ann, "Team")).to_be_focused()
        await ann.page.keyboard.press("Enter")
        await expect(ann.locator(".badge")).to_have_count(0)


async def test_what_a_user_does_offline_survives_a_reload_and_shows_in_another_tab(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "a typo", "a mistake")
        await site.post(site.ben, "a question")
        ann, ben = await site.visit(site.ann, forgiven=[AWAY]), await site.visit(site.ben)
        await go_offline(ann)
        await choose(line(ann, "a typo"), "Edit")
        await say(ann, "corrected")
        await choose(line(ann, "a mistake"), "Recall", "Recall")
        await choose(line(ann, "a question"), "Pin")
        await choose(line(ann, "a question"), "Reply")
        await ann.locator("input").set_input_files([PICTURE, ROOT / "LICENSE", ROOT / "README.md"])
        await button(ann, "Remove README.md").click()
        await say(ann, "an answer")
        await expect(line(ann, "an answer")).to_contain_text("Sending…")
        await site.check_accessibility()

        await ann.page.reload()
        await choose(line(ann, "a question"), "👍")
        tab = await ann.page.context.new_page()
        await tab.goto(ann.page.url)
        await expect(line(tab.locator("wukong-inbox"), "an answer")).to_contain_text("Sending…")
        await go_online(ann)
        for inbox in (ann, ben):
            await expect(inbox.locator(".words")).to_have_text(
                ["corrected", "Message recalled", "a question", "an answer"]
            )
            await expect(inbox.locator(".pins")).to_contain_text("a question")
            await expect(inbox.locator(".quote")).to_contain_text("a question")
            await expect(button(inbox, "👍 1")).to_be_visible()
            await expect(inbox.get_by_role("link", name="LICENSE")).to_have_attribute(
                "href", f"{site.url}files/LICENSE"
            )
            await expect(inbox.locator(".preview img")).to_have_js_property("naturalWidth", 1280)


async def test_a_refused_message_or_edit_keeps_its_text(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        ann = await site.visit(site.ann)
        await site.admin.add_blacklist(site.team, 2, [site.ann])
        for words in ("first", "second"):
            await say(ann, words)
            await expect(line(ann, words)).to_contain_text("Not sent: You are blocked in this chat.")
        await expect(ann.get_by_role("textbox")).to_have_value("")
        await site.check_accessibility()
        await site.admin.clear_blacklist(site.team, 2)
        await ann.page.reload()
        await button(line(ann, "first"), "Discard").click()
        await button(line(ann, "second"), "Retry").click()

        await choose(line(ann, "second"), "Edit")
        await ann.page.evaluate("inbox.chat.edit(inbox.chat.lastMessage, 'from elsewhere')")
        await say(ann, "from here")
        await expect(ann.get_by_role("alert")).to_contain_text("edited elsewhere")
        await button(ann, "Save").click()
        await expect(ann.locator(".words")).to_have_text(["from here"])

        # This client has neither keepFailed nor upload.
        await ann.page.evaluate("(uid) => (inbox.client = createClient(uid)).start()", site.cora)
        await ann.page.evaluate("inbox.texts = { 'error.4': 'Not you.' }")
        await site.admin.add_blacklist(site.team, 2, [site.cora])
        await say(ann, "third")
        await expect(ann.get_by_role("alert")).to_have_text("Not you.")
        await expect(ann.get_by_role("textbox")).to_have_value("third")
        await expect(button(ann, "Attach files")).to_have_count(0)


async def test_a_user_reports_blocks_and_unblocks_another(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "buy now")
        ann = await site.visit(site.ann)
        await choose(line(ann, "buy now"), "Report", "Spam")
        await expect(ann.get_by_text("The message was reported.")).to_be_visible()
        assert [(each.uid, each.why) for each in await site.admin.complaints()] == [(site.ann, "spam")]
        await choose(line(ann, "buy now"), "Block Ben", "Block Ben")
        await expect(ann).not_to_contain_text("buy now")
        await ann.page.evaluate("(channel) => { Object.assign(inbox, { channel, channelType: 1 }) }", site.ben)
        await expect(ann.locator(".composer")).to_contain_text("You have blocked Ben.")
        await chat(ann, "Team").click()
        await button(ann, "Chat actions").click()
        for item in ("Blocked users", "Unblock Ben"):
            await ann.get_by_role("menuitem", name=item).click()
        await expect(line(ann, "buy now")).to_be_visible()


async def test_the_chat_follows_streams_rules_mutes_erasures_retention_removal_and_bans(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "oldest", "secret", "mine")
        ann = await site.visit(site.ann)
        stream = {"from_uid": site.cora, "client_msg_no": "answer"}
        await site.call("/message/send", **stream, is_stream=1, payload="eyJ0eXBlIjoxfQ==")
        await expect(ann.locator(".streaming")).to_be_attached()
        assert await unread_count(ann) == 0
        delta = {"kind": "text", "delta": "thinking\n" * 60}
        await site.call("/message/event", **stream, event_id="1", event_type="stream.delta", payload=delta)
        await expect(line(ann, "thinking").locator(".meta")).to_be_in_viewport()
        await expect(ann.locator(".announcer")).to_be_empty()
        await site.call("/message/event", **stream, event_id="2", event_type="stream.cancel", payload={})
        await expect(line(ann, "thinking")).to_contain_text("incomplete")

        await choose(line(ann, "secret"), "Edit")
        await site.admin.erase_message(site.team, 2)
        await expect(ann).not_to_contain_text("secret")
        await expect(ann.get_by_role("textbox")).to_have_value("")
        await choose(line(ann, "oldest"), "Reply")
        await site.call("/retention/set", count=2)
        await site.call("/retention/run")
        await ann.page.evaluate("client.refresh()")
        await expect(ann).not_to_contain_text("oldest")

        await ann.get_by_role("textbox").fill("a draft")
        await site.admin.mute(site.ann, site.team, seconds=600)
        await expect(ann.locator(".composer")).to_contain_text("You are muted until")
        await site.admin.unmute(site.ann, site.team)
        await expect(ann.get_by_role("textbox")).to_have_value("a draft")
        await site.admin.set_rules(site.team, post="moderators", pin="moderators")
        await expect(ann.locator(".composer")).to_have_text("You cannot write in this chat.")
        await expect_menu(line(ann, "mine"), "Copy text", "Recall")
        await site.admin.remove_subscribers(site.team, 2, [site.ann])
        await expect(ann.get_by_role("log")).to_have_text("You are not a member of this group.")
        await site.admin.ban(site.ann)
        await expect(ann.locator(".connection")).to_have_text("A ban is in force.")


async def test_a_menu_offers_only_what_is_granted_and_the_items_of_the_app(tmp_path: Path, browser: Browser) -> None:
    with serving(tmp_path, ["read"]) as server:
        async with open_site(server, browser) as site:
            await site.post(site.ann, "mine")
            await site.post(site.ben, "theirs")
            ann = await site.visit(site.ann)
            await ann.page.evaluate("""inbox.addEventListener("messagemenu", ({ detail: { items, message } }) =>
                items.push({ label: "Star", run: () => (document.title = message.text) }))""")
            for words in ("mine", "theirs"):
                await expect_menu(line(ann, words), "Reply", "Reply in thread", "Copy text", "Star")
            await choose(line(ann, "theirs"), "Star")
            await expect(ann.page).to_have_title("theirs")


async def test_the_position_holds_while_pages_pictures_and_messages_arrive(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        site.files["late.png"] = PICTURE.read_bytes()
        await site.post(site.ann, *numbered(1, 249), {"type": 2, "url": "/files/late.png"}, *numbered(251, 300))
        ann = await site.visit(site.ann, forgiven=[AWAY])
        log = ann.get_by_role("log")
        await expect(line(ann, "number 300.")).to_be_in_viewport()
        # Safari has no scroll anchoring of its own.
        await log.evaluate("(log) => { log.style.overflowAnchor = 'none' }")
        held: asyncio.Queue[Route] = asyncio.Queue()
        await ann.page.route("**/late.png", held.put)
        await go_offline(ann)
        # A failed login redraws the list, which may return to its end if the scroll event has not arrived yet.
        while await log.evaluate("(log) => log.scrollTop"):
            await log.evaluate("(log) => log.scrollTo(0, 0)")
            await wait_for_frames(ann)
        offset = await offset_of(line(ann, "number 251."))
        await go_online(ann)
        picture = await asyncio.wait_for(held.get(), 60)
        assert await offset_of(line(ann, "number 251.")) == offset
        await picture.continue_()
        await ann.page.unroute("**/late.png")
        await expect(ann.locator(".preview img")).to_have_js_property("naturalWidth", 1280)
        await site.post(site.ben, "news")
        await expect(ann.locator(".to-end")).to_contain_text("1 unread")
        await ann.evaluate("(inbox) => inbox.parentNode.append(inbox)")
        assert await offset_of(line(ann, "number 251.")) == offset

        while not await line(ann, "number 1.").count():
            await log.evaluate("(log) => log.scrollTo(0, 0)")
            await wait_for_frames(ann)
        assert await ann.locator(".message").count() < 200
        await ann.page.evaluate("inbox.showMessage({ ...inbox.chat.lastMessage, messageSeq: 200 })")
        await expect(line(ann, "number 200.")).to_be_in_viewport()
        await expect(line(ann, "number 200.")).to_be_focused()
        assert await unread_count(ann) == 1
        await say(ann, "back at the end")
        await expect(line(ann, "back at the end")).to_be_in_viewport()
        await ann.page.set_viewport_size({"width": 390, "height": 400})
        await wait_for_frames(ann)
        await expect(line(ann, "back at the end")).to_be_in_viewport()


async def test_only_messages_that_were_visible_are_read(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, *numbered(1, 5))
        await site.post(site.ben, *numbered(6, 150))
        ann = await site.visit(site.ann)
        await expect(ann.get_by_text("New messages")).to_be_in_viewport()
        read_seq = 150 - await unread_count(ann)
        await expect(line(ann, f"number {read_seq}.")).to_be_in_viewport()
        await expect(line(ann, f"number {read_seq + 2}.")).not_to_be_in_viewport()
        await button(ann, "Go to the newest message").click()
        await expect(ann.locator(".badge")).to_have_count(0)

        show = "inbox.style.cssText = ''; delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))"
        # A headless browser never hides a tab.
        hide_tab = "void Object.defineProperty(document, 'hidden', { value: true, configurable: true })"
        styles = ("display: none", "opacity: 0", "margin-top: 200vh")
        for hide in (hide_tab, *(f"inbox.style.cssText = '{each}'" for each in styles)):
            await ann.page.evaluate(hide)
            await site.post(site.ben, hide)
            await expect(line(ann, hide)).to_be_attached()
            assert await unread_count(ann) == 1, hide
            await ann.page.evaluate(show)
            await expect(ann.locator(".badge")).to_have_count(0)

        await ann.page.evaluate(hide_tab)
        await site.post(site.ben, *numbered(201, 240))
        await expect(chat(ann, "Team")).to_contain_text("40 unread")
        await ann.page.evaluate(show)
        await expect(line(ann, "number 201.")).to_be_in_viewport()
        assert 10 < await unread_count(ann) < 40
        await ann.get_by_role("log").evaluate("(log) => log.scrollTo(0, log.scrollHeight)")
        await expect(ann.locator(".badge")).to_have_count(0)


async def test_a_chat_that_shows_its_last_message_while_it_loads_does_not_read_the_others(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, *numbered(1, 45))
        ann = await site.visit(site.ann, opens_team=False, forgiven=[AWAY])
        # Without a storage, a client has only the last message of a closed chat.
        await ann.page.evaluate("(uid) => (inbox.client = client = createClient(uid)).start()", site.ann)
        await expect(chat(ann, "Team")).to_contain_text("45 unread")
        await go_offline(ann)
        await chat(ann, "Team").click()
        await expect(line(ann, "number 45.")).to_be_in_viewport()
        await wait_for_frames(ann)
        await go_online(ann)
        await expect(line(ann, "number 1.")).to_be_in_viewport()
        assert 20 < await unread_count(ann) < 45


async def test_a_long_list_grows_and_a_pasted_picture_opens_until_it_is_erased(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        site.files["source"] = PICTURE.read_bytes()
        for number in range(60):
            await site.admin.create_channel(f"other{number}", subscribers=[site.ann])
        ann = await site.visit(site.ann)
        await expect(ann.locator(".row")).to_have_count(50)
        await ann.locator(".chats").evaluate("(list) => list.scrollTo(0, list.scrollHeight)")
        await expect(ann.locator(".row")).to_have_count(61)

        await ann.get_by_role("textbox").evaluate("""async (field) => {
            const data = new DataTransfer();
            data.items.add(new File([await (await fetch("/files/source")).blob()], "shot.png", { type: "image/png" }));
            field.dispatchEvent(new ClipboardEvent("paste", { clipboardData: data }));
            field.dispatchEvent(new DragEvent("drop", { dataTransfer: data, bubbles: true }));
        }""")
        await button(ann, "Remove shot.png").nth(1).click()
        await button(ann, "Send").click()
        picture = button(ann.locator(".sent"), "shot.png")
        await picture.click()
        await expect(ann.get_by_role("dialog").get_by_role("img")).to_have_js_property("naturalWidth", 1280)
        await site.check_accessibility()
        await button(ann, "Close").click()
        await picture.click()
        await site.admin.erase_message(site.team, 1)
        await expect(ann.locator("img, dialog")).to_have_count(0)


async def test_on_a_chinese_phone_enter_ends_the_input_and_a_long_press_opens_the_menu(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        ann = await site.visit(site.ann, size=PHONE, theme="dark")
        device = await ann.page.context.new_cdp_session(ann.page)
        await ann.page.evaluate("document.documentElement.lang = 'zh-CN'")
        field = ann.get_by_placeholder("输入消息")
        await field.focus()
        await device.send("Input.imeSetComposition", {"text": "nihao", "selectionStart": 5, "selectionEnd": 5})
        await site.post(site.ben, "在吗")
        await expect(line(ann, "在吗")).to_be_visible()
        await device.send("Input.dispatchKeyEvent", {"type": "rawKeyDown", "key": "Enter"})
        await device.send("Input.insertText", {"text": "你好"})
        # Safari reports the key after the composition.
        await device.send(
            "Input.dispatchKeyEvent", {"type": "rawKeyDown", "key": "Enter", "windowsVirtualKeyCode": 229}
        )
        await expect(field).to_have_value("你好")
        await field.press("Enter")
        await expect(ann.locator(".sent .words")).to_have_text(["在吗", "你好"])

        # Only now, because Enter never sends on a touch screen.
        await device.send("Emulation.setTouchEmulationEnabled", {"enabled": True})
        finger = {"x": 80, "y": await top_of(line(ann, "在吗")) + 10}
        await device.send("Input.dispatchTouchEvent", {"type": "touchStart", "touchPoints": [finger]})
        await expect(ann.get_by_role("menu")).to_be_in_viewport(ratio=1)
        await device.send("Input.dispatchTouchEvent", {"type": "touchEnd", "touchPoints": []})
        await site.check_accessibility()
        await ann.get_by_role("menuitem", name="回复", exact=True).click()
        await button(ann, "返回会话列表").click()
        await chat(ann, "Team").click()
        await expect(ann.locator(".subject")).to_contain_text("回复 Ben")


async def test_a_keyboard_reaches_each_message_and_keeps_its_place(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "first", "second")
        ann = await site.visit(site.ann, opens_team=False)

        async def press(keys: str) -> None:
            for key in keys.split():
                await ann.page.keyboard.press(key)

        await press("Tab Enter")
        await expect(line(ann, "first")).to_be_visible()
        await press("Shift+Tab Shift+Tab ArrowUp Enter ArrowRight Enter")
        await expect(line(ann, "first").locator(".reactions")).to_have_text("❤️ 1")
        await press("Enter ArrowUp Enter Enter")
        await expect(ann.locator(".words")).to_have_text(["Message recalled", "second"])
        await expect(ann.get_by_role("log")).to_be_focused()
        await press("Tab Tab Tab a Shift+Enter b")
        await expect(ann.get_by_role("textbox")).to_have_value("a\nb")


async def test_shift_tab_reaches_a_menu_past_the_link_of_a_later_message(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "first", "https://example.com/second")
        ann = await site.visit(site.ann)
        menu = line(ann, "first").locator(".more")
        await menu.focus()
        await expect(menu).to_have_attribute("tabindex", "0")
        await line(ann, "second").get_by_role("link").focus()
        await site.post(site.ann, "third")
        await expect(line(ann, "third")).to_be_visible()
        await ann.page.keyboard.press("Shift+Tab")
        await expect(menu).to_be_focused()


async def test_texts_stay_text_and_only_allowed_addresses_load(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        markup = "<img src=/tracker onerror=alert(1)> {name} $& javascript:alert(1)"
        odd = {"toString": 1}
        addresses = ["javascript:alert(1)", "java\nscript:alert(1)", "data:image/png,", "blob:x", "http://[", odd]
        addresses += ["/tracker", "/files/../tracker"]
        contents = [
            *({"type": kind, "url": url, "name": "\u202egpj.exe", "width": -1} for kind in (2, 8) for url in addresses),
            *(
                b"\xff\x00",
                b"null",
                b"7",
                b"[]",
                b'"bare"',
                {"type": odd, "content": odd, "reply": {"message_seq": odd}},
            ),
            {"type": 1, "content": "@( @", "mention": {"uids": [odd, None, "(", "", "__proto__"], "all": odd}},
            {"type": 1, "content": "a", "mention": 1, "reply": {"message_seq": 999, "payload": {"content": "forged"}}},
            *("w" * 100_000, f"{site.url} " * 300, {"type": 1001}, markup),
        ]
        await site.post(site.ann, *contents)
        await site.admin.set_data(site.team, 2, {"name": markup})
        ann = await site.visit(site.ann, size=PHONE, forgiven=["reading 'id'"])
        await ann.page.evaluate(
            "void (inbox.renderMessage = ({ content }) => content.type === 1001 && content.order.id)"
        )
        # If the client has preloaded the chat before the element opens it, the first page lacks the oldest messages.
        await expect(line(ann, "www")).to_be_attached()
        await ann.page.evaluate("inbox.chat.loadOlder()")
        await expect(ann.locator(".message")).to_have_count(len(contents))
        await expect(ann.locator(".words").last).to_have_text(markup)
        await expect(ann.get_by_role("heading")).to_have_text(markup)
        await expect(ann.locator(f"img, a[href]:not([href^='{site.url}'])")).to_have_count(0)
        await expect(ann).not_to_contain_text(re.compile("forged|\u202e"))
        assert await ann.get_by_role("log").evaluate("(log) => log.scrollWidth === log.clientWidth")
        await button(ann, "Show all").click()
        assert len(await line(ann, "www").inner_text()) > 100_000


async def test_elements_share_a_page_and_let_go_of_their_clients(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        ann = await site.visit(site.ann, opens_team=False)
        await ann.page.evaluate("addEventListener('chatchange', ({ detail }) => (document.title = detail.chat?.id))")
        await chat(ann, "Team").click()
        await expect(ann.page).to_have_title(site.team)
        add_chat = """async (uid) => {
            await import("/sdk/elements.js?copy");
            window.other = document.createElement("wukong-chat");
            Object.assign(other, { client: createClient(uid), channel: inbox.chat.id, channelType: 2, lang: "zh" });
            other.renderMessage = ({ text }) => text.toUpperCase();
            other.client.start();
            inbox.after(other);
        }"""
        await ann.page.evaluate(add_chat, site.ben)
        ben = ann.page.locator("wukong-chat")
        await say(ann, "hello")
        await expect(ben.get_by_text("HELLO", exact=True)).to_be_visible()
        await expect(ben.locator(".day")).to_have_text("今天")
        await site.check_accessibility()
        await ben.evaluate("(element) => element.remove()")
        assert await ann.page.evaluate("[other.chat.isOpen, other.childNodes.length]") == [False, 0]

        await ann.get_by_role("textbox").fill("a private draft")
        await ann.page.evaluate("void (inbox.client = other.client)")
        await expect(ann.get_by_text("Choose a chat.")).to_be_visible()
        assert not await ann.page.evaluate("client.chats[0].isOpen")
        await chat(ann, "Team").click()
        await expect(ann.get_by_role("textbox")).to_have_value("")
        await ann.get_by_role("textbox").fill("another draft")
        await ann.page.evaluate("inbox.client.logout()")
        await expect(ann.locator(".connection")).to_have_text("Not connected.")
        await expect(ann).not_to_contain_text("hello")
        await expect(ann.get_by_role("textbox")).to_have_count(0)
        await ann.page.evaluate("inbox.client.start()")
        await expect(ann.get_by_role("textbox")).to_have_value("")


async def test_a_search_hit_wins_over_the_first_unread_message(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, *numbered(1, 150))
        ann = await site.visit(site.ann)
        await expect(line(ann, "number 1.")).to_be_in_viewport()
        await ann.page.evaluate("inbox.channel = null")
        await ann.page.evaluate("inbox.showMessage({ ...client.chats[0].lastMessage, messageSeq: 120 })")
        await ann.page.evaluate("client.refresh()")
        await wait_for_frames(ann)
        await expect(line(ann, "number 120.")).to_be_in_viewport()


async def test_a_live_room_has_no_typing_and_no_switches(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        ann, ben = await site.visit(site.ann), await site.visit(site.ben)
        await site.admin.add_subscribers(site.team, 9, [site.ann, site.ben])
        for inbox in (ann, ben):
            await inbox.page.evaluate("inbox.channelType = 9")
        await ben.page.evaluate("void client.subscribe(() => (window.hasTyped ||= inbox.chat.typing.length > 0))")
        await say(ann, "hello")
        await expect(line(ben, "hello")).to_be_visible()
        assert not await ben.page.evaluate("hasTyped")
        await expect(button(ben, "Chat actions")).to_have_count(0)


async def test_typing_does_not_use_up_a_message_of_slow_mode(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.admin.set_slow_mode(site.team, 2, seconds=600)
        ann = await site.visit(site.ann)
        await say(ann, "first")
        await expect(line(ann, "first")).to_contain_text("Sent")
        await say(ann, "second")
        await expect(line(ann, "second")).to_contain_text("Slow mode is on.")


async def test_the_choice_of_the_user_never_mixes_with_the_channel_of_the_app(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        ann = await site.visit(site.ann, opens_team=False)
        await ann.page.evaluate("(uid) => client.chat(uid).send('direct')", site.ben)
        for assignment, opened in (
            ("inbox.channel = null", None),
            ("inbox.channel = id", [site.team, 2]),
            ("inbox.setAttribute('channel', id)", [site.team, 2]),
        ):
            await chat(ann, "Ben").click()
            await expect(ann.get_by_role("heading")).to_have_text("Ben")
            await ann.page.evaluate(f"(id) => {assignment}", site.team)
            assert await ann.page.evaluate("inbox.chat && [inbox.chat.id, inbox.chat.type]") == opened


STALL_AFTER_MARK = """() => {
    const { send } = WebSocket.prototype;
    let isMarked = false;
    WebSocket.prototype.send = function (frame) {
        if (!isMarked) send.call(this, frame);
        isMarked ||= JSON.parse(frame).params?.name === "unread";
    };
}"""


@pytest.mark.parametrize("meanwhile", ["open", "closed", "reloaded", "reloaded afterwards", "reloaded before a sync"])
async def test_messages_that_came_while_an_own_one_waited_stay_new(
    node: ServerProcess, browser: Browser, meanwhile: str
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "earlier")
        ann = await site.visit(site.ann, forgiven=[AWAY])
        await expect(line(ann, "earlier")).to_be_visible()
        await go_offline(ann)
        await say(ann, "waiting")
        await site.post(site.ben, *numbered(1, 110))
        if meanwhile == "closed":
            await ann.page.evaluate("inbox.channel = null")
        elif meanwhile == "reloaded":
            await ann.page.reload()
            await expect(line(ann, "waiting")).to_be_visible()
        elif meanwhile == "reloaded before a sync":
            await ann.page.evaluate(STALL_AFTER_MARK)
        await go_online(ann)
        if meanwhile in ("reloaded afterwards", "reloaded before a sync"):
            await wait_until_stored(ann, "skipped")
            await ann.page.reload()
        await expect(chat(ann, "Team")).to_contain_text("Marked as unread")
        await chat(ann, "Team").click()
        await expect(ann.get_by_text("New messages")).to_be_in_viewport()
        await expect(line(ann, "number 1.")).to_be_in_viewport()
        await wait_for_frames(ann)
        assert await ann.page.evaluate("inbox.chat.isMarkedUnread")
        await button(ann, "Go to the newest message").click()
        await expect(ann.locator(".badge")).to_have_count(0)


async def test_with_calls_off_the_console_shows_the_servers_explanation_once(tmp_path: Path, browser: Browser) -> None:
    with serving(tmp_path, grants=()) as server:
        async with open_site(server, browser) as site, visiting(browser) as visit:
            await visit.page.goto(site.page_url(site.ann, opens_team=False))
            await until(lambda: visit.complaints)
            await visit.page.evaluate("(channel) => { Object.assign(inbox, { channel, channelType: 2 }) }", site.team)
            await expect(visit.page.get_by_role("log")).to_contain_text("Something went wrong")
            await wait_for_frames(visit.page.locator("wukong-inbox"))
            assert ["wukong.userCalls" in each for each in visit.complaints] == [True]


async def test_a_banned_user_has_no_field_and_waits_for_nothing(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "hello")
        ann = await site.visit(site.ann)
        await site.admin.ban(site.ann)
        await expect(ann.locator(".composer")).to_have_text("You cannot write in this chat.")
        await ann.page.reload()
        await expect(ann.locator(".composer")).to_have_text("You cannot write in this chat.")
        await expect(ann).not_to_contain_text(re.compile("Loading|No messages|No chats"))
        await site.admin.unban(site.ann)
        await go_online(ann)
        await say(ann, "back")
        await expect(line(ann, "back")).to_contain_text("Sent")


async def test_dark_colours_follow_the_variables_and_the_toolbar_covers_no_bubble(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        for uid in (site.ann, site.ben):
            await site.post(uid, "a", "b", "long " * 40)
        ann = await site.visit(site.ann, theme="dark")
        await ann.page.evaluate("inbox.style.cssText = '--wukong-accent: #c4b5fd; --wukong-avatar: #c4b5fd'")
        for part in (".own .bubble", ".avatar"):
            await expect(ann.locator(part).first).to_have_css("background-color", "rgb(196, 181, 253)")
        is_beside = """(row) => {
            const parts = [row, row.querySelector(".toolbar"), row.querySelector(".bubble")];
            const [all, bar, bubble] = parts.map((each) => each.getBoundingClientRect());
            const isInRow = bar.top >= all.top && bar.left >= all.left && bar.right <= all.right;
            return isInRow && (bar.left >= bubble.right || bar.right <= bubble.left);
        }"""
        await expect(ann.locator(".message")).to_have_count(6)
        for width in (560, 360):
            await ann.page.set_viewport_size({"width": width, "height": 800})
            for message in await ann.locator(".message").all():
                await message.hover()
                assert await message.evaluate(is_beside)


async def test_a_member_who_returns_hears_only_new_messages(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "earlier")
        ann = await site.visit(site.ann)
        await site.admin.remove_subscribers(site.team, 2, [site.ann])
        await expect(ann.get_by_role("log")).to_have_text("You are not a member of this group.")
        await site.admin.add_subscribers(site.team, 2, [site.ann])
        await expect(line(ann, "earlier")).to_be_visible()
        await ann.page.evaluate("client.refresh()")
        await wait_for_frames(ann)
        await site.post(site.ben, "news")
        await expect(ann.locator(".announcer")).to_have_text("Ben: news")


async def test_a_reply_copies_no_text_that_was_erased_outside_the_loaded_messages(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ann, "secret", *numbered(2, 150))
        ann = await site.visit(site.ann)
        await ann.page.evaluate("inbox.showMessage({ ...inbox.chat.lastMessage, messageSeq: 1 })")
        await choose(line(ann, "secret"), "Reply")
        await button(ann, "Go to the newest message").click()
        await site.admin.erase_message(site.team, 1)
        await expect(ann.locator(".subject")).not_to_contain_text("secret")
        await say(ann, "an answer")
        await expect(line(ann, "an answer")).to_contain_text("Sent")
        reply = await ann.page.evaluate("inbox.chat.lastMessage.content.reply")
        assert reply["message_seq"] == 1
        assert "secret" not in str(reply)
