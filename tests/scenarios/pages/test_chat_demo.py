"""The chat demo in a real browser against a real node: the sample, chats, members, search, and a restart."""

import asyncio
from pathlib import Path

import pytest
from playwright.async_api import Browser, expect

from tests.scenarios.demo_page import (
    button,
    chat,
    choose,
    line,
    open_chat,
    operator,
    running,
    say,
    window,
    write_to_lunch,
)
from tests.support.browser import AWAY, PHONE, visiting
from tests.support.files import file_settings
from tests.support.server import ROOT
from wukong.client import ChannelType

pytestmark = pytest.mark.timeout(120)


async def test_two_users_chat_a_third_is_added_and_no_message_is_lost_when_the_server_restarts(
    tmp_path: Path, browser: Browser
) -> None:
    async with (
        running(tmp_path) as (server, url),
        visiting(browser) as visit,
        visiting(browser) as other,
    ):
        await visit.page.goto(f"{url}?users=ann,ben")
        ann, ben = window(visit, "ann"), window(visit, "ben")

        # A direct chat starts with its first message.
        await expect(ann.get_by_role("heading", name="ben")).to_be_visible()
        await expect(ann.get_by_label("Message", exact=True)).to_be_focused()
        await expect(ben.get_by_role("status")).to_have_text("Connected")
        await expect(ann.get_by_role("status")).to_have_text("Connected")
        await visit.page.keyboard.type("noon?")
        await expect(ben.locator(".typing")).to_contain_text("Ann is typing")
        await visit.page.keyboard.press("Enter")
        await expect(line(ann, "noon?")).to_contain_text("Read")
        await expect(line(ben, "noon?")).to_be_visible()
        await say(ben, "at the usual place")
        await expect(line(ann, "at the usual place")).to_be_visible()

        # A user who is added to a group while the page is open gets the next message.
        await other.page.goto(f"{url}?users=cora")
        cora = window(other, "cora")
        await expect(cora.get_by_role("status")).to_have_text("Connected")
        await button(ann, "New chat or group").click()
        await ann.get_by_label("Group name").fill("产品 lunch")
        await ann.get_by_label("Members").fill("ben")
        await ann.get_by_role("button", name="Create group").click()
        await expect(ann.get_by_role("heading", name="lunch")).to_be_visible()
        await say(ann, "before cora")
        await expect(line(ann, "before cora")).to_contain_text("Sent")
        await button(ann, "Members").click()
        await ann.get_by_label("Add a member").fill("cora")
        await ann.get_by_role("button", name="Add", exact=True).click()
        await expect(ann.locator(".member")).to_have_text(["AnnYouOnline", "BenOnline", "CoraOnline"])
        await say(ann, "welcome cora")
        await expect(chat(cora, "lunch").locator(".badge")).to_contain_text("1")
        await expect(chat(ben, "lunch").locator(".badge")).to_contain_text("2")
        await open_chat(cora, "lunch")
        await expect(line(cora, "welcome cora")).to_be_visible()

        # Messages written while the server is down are sent once after the restart, and the others see them.
        visit.forgive(AWAY)
        other.forgive(AWAY)
        await asyncio.to_thread(server.kill)
        await expect(ann.get_by_role("status")).to_contain_text("reconnecting")
        await say(ann, "written without a server")
        await expect(line(ann, "written without a server")).to_contain_text("Sending")
        # Cora reconnects after the message to her was sent.
        await other.page.route("**/session", lambda route: route.abort())
        await asyncio.to_thread(server.start)
        for each in (ann, ben):
            await expect(each.get_by_role("status")).to_have_text("Connected")
        await expect(line(ann, "written without a server")).not_to_contain_text("Sending")
        await expect(cora.get_by_role("status")).to_contain_text("reconnecting")
        await other.page.unroute("**/session")
        await expect(line(cora, "written without a server")).to_have_count(1)
        await expect(cora.get_by_role("status")).to_have_text("Connected")
        await open_chat(ben, "lunch")
        await expect(ben.get_by_role("log").get_by_role("listitem")).to_have_count(3)
        assert visit.complaints == []
        assert other.complaints == []


async def test_the_sample_opens_and_one_click_adds_a_member_who_gets_the_next_message(
    tmp_path: Path, browser: Browser
) -> None:
    async with running(tmp_path) as (server, url), operator(server) as admin, visiting(browser) as visit:
        await visit.page.goto(url)
        alice, dave = window(visit, "alice"), window(visit, "dave")
        await expect(line(window(visit, "bob"), "We only need Dave").locator(".quote")).to_contain_text("Thursday")
        await expect(alice.locator(".heading")).to_contain_text("3 members, 2 online")
        await expect(alice.locator(".day")).to_have_count(1)
        await expect(alice.locator(".sender")).to_have_text(["Bob", "Carol", "Bob"])
        await expect(line(alice, "Checklist").locator(".replies")).to_contain_text("3 replies")
        await expect(alice.get_by_role("list", name="Unread threads")).to_contain_text("2 unread")
        assert await visit.faults_of_accessibility() == []

        await visit.page.get_by_role("button", name="Try it").click()
        await expect(visit.page.get_by_text("Dave was added, and got the very next message.")).to_be_visible()
        await expect(line(dave, "Welcome, @Dave!")).to_be_visible()
        [entry] = (await admin.user_call("demo-dave", "sync", {}))["chats"]
        assert (entry["channel_id"], entry["begin_seq"] + 1) == ("demo-Launch", entry["last_seq"])

        await button(alice, "Chat actions").click()
        await alice.get_by_role("menuitem", name="Mute").click()
        await expect(chat(alice, "Launch")).to_contain_text("Muted")
        assert visit.complaints == []


async def test_a_slow_start_shows_no_banner_and_still_opens_the_sample(tmp_path: Path, browser: Browser) -> None:
    async with running(tmp_path) as (_, url), visiting(browser) as visit:
        for name in ("session", "sample"):
            await visit.page.route(f"**/{name}", lambda route: route.abort("timedout"), times=2)
        await visit.page.goto(url)
        for name in ("alice", "bob"):
            await expect(line(window(visit, name), "We only need Dave")).to_be_visible()
        await expect(visit.page.get_by_role("alert")).to_have_count(0)


async def test_a_phone_shows_one_window_at_a_time_in_the_chosen_language(tmp_path: Path, browser: Browser) -> None:
    async with running(tmp_path) as (_, url), visiting(browser, size=PHONE, theme="dark", locale="zh-CN") as visit:
        await visit.page.goto(url)
        alice, bob = window(visit, "alice"), window(visit, "bob")
        await choose(line(alice, "还没进群"), "回复")
        await say(alice, "周四见")
        assert await visit.faults_of_accessibility() == []
        assert not await visit.is_wider_than_the_screen()

        # Bob reads it only when his window is shown.
        await expect(chat(visit.page.locator(".window").last, "产品发布")).to_contain_text("1 条未读")
        await button(visit.page.get_by_role("group", name="窗口"), "Bob").click()
        await expect(line(bob, "周四见").locator(".quote")).to_contain_text("还没进群")
        await expect(chat(bob, "产品发布")).not_to_contain_text("未读")
        await visit.page.get_by_role("button", name="English").click()
        await expect(bob.get_by_placeholder("Write a message")).to_be_visible()
        assert visit.complaints == []


async def test_the_why_link_of_a_message_opens_its_explanation_in_the_console(tmp_path: Path, browser: Browser) -> None:
    async with running(tmp_path) as (server, url), visiting(browser, size=PHONE) as visit:
        await visit.page.goto(f"{url}?users=ann,ben")
        ann = window(visit, "ann")
        await expect(visit.page.locator(".connected")).to_have_count(2)
        await say(ann, "noon?")
        async with visit.page.expect_popup() as popup:
            await choose(line(ann, "noon?"), "Why did they get it?")
        console = await popup.value
        await expect(console).to_have_url(await ann.get_by_role("link", name="and why?").get_attribute("href") or "")
        await console.get_by_label("Operator token").fill((server.data_dir / "operator.token").read_text())
        await console.keyboard.press("Enter")
        row = console.get_by_role("region", name="Users").get_by_role("row").filter(has_text="demo-ben")
        await expect(row).to_contain_text("Delivered")
        assert visit.complaints == []


async def test_keys_that_an_input_method_uses_neither_send_nor_cancel_nor_edit(
    tmp_path: Path, browser: Browser
) -> None:
    async def press_in_input_method(key: str) -> None:
        # As Chrome and as Safari report it.
        for marks in ({"isComposing": True}, {"keyCode": 229}):
            await field.dispatch_event("keydown", {"key": key, **marks})

    async with running(tmp_path) as (_, url), visiting(browser) as visit:
        await visit.page.goto(f"{url}?users=ann,ben")
        ann, ben = window(visit, "ann"), window(visit, "ben")
        field = ann.locator(".composer textarea")
        await say(ann, "first")
        await expect(line(ann, "first")).to_contain_text("Read")
        await press_in_input_method("ArrowUp")
        await field.fill("你好")
        await press_in_input_method("Enter")
        await say(ann, "你好吗")
        await expect(ben.locator(".words")).to_have_text(["first", "你好吗"])

        await choose(line(ann, "first"), "Reply")
        await press_in_input_method("Escape")
        await say(ann, "answer")
        await expect(line(ben, "answer")).to_contain_text("first")
        assert visit.complaints == []


async def test_punctuation_ends_a_mention_and_only_the_first_hundred_are_marked(
    tmp_path: Path, browser: Browser
) -> None:
    async with running(tmp_path) as (_, url), visiting(browser) as visit:
        await visit.page.goto(f"{url}?users=ann,ben")
        ann, ben = window(visit, "ann"), window(visit, "ben")
        await say(ann, '谢谢，@ben (@ben) （@ben）好 “@ben”好 "@ben" [@ben] ann@example.com')
        await expect(line(ben, "谢谢").locator(".mention")).to_have_text(["@ben"] * 6)

        await say(ann, "@ben " * 200 + "the end")
        await expect(line(ben, "the end").locator(".mention")).to_have_count(100)
        assert visit.complaints == []


async def test_a_name_stays_in_its_field_until_the_login_succeeds_and_after_a_logout(
    tmp_path: Path, browser: Browser
) -> None:
    async with running(tmp_path) as (_, url), visiting(browser) as visit:
        visit.forgive(AWAY)
        await visit.page.goto(f"{url}?users=")
        name = visit.page.get_by_label("Your name").first
        await name.fill("דנה")
        await visit.page.route("**/session", lambda route: route.abort())
        await name.press("Enter")
        await expect(visit.page.get_by_role("alert")).to_be_visible()
        await visit.page.unroute("**/session")
        for _ in range(2):
            await expect(name).to_have_value("דנה")
            await name.press("Enter")
            await expect(visit.page.get_by_role("status")).to_have_text("Connected")
            await visit.page.get_by_role("button", name="Switch user").click()


async def test_search_jumps_to_an_old_message_and_follows_its_erasure(tmp_path: Path, browser: Browser) -> None:
    async with (
        running(tmp_path) as (server, url),
        operator(server) as admin,
        visiting(browser, forgiven=["503"]) as visit,  # the index is built at the first search
    ):
        await admin.create_channel("demo-lunch", subscribers=["demo-ann"])
        await write_to_lunch(admin, "demo-ben", "中午 at the usual place", *map(str, range(65)), group="demo-lunch")
        await visit.page.goto(f"{url}?users=ann")
        ann = window(visit, "ann")
        field, hits = ann.get_by_label("Search messages"), ann.locator(".found li")
        await field.fill("usual noon")
        await expect(ann.get_by_text("No message has all these words.")).to_be_visible()
        await field.fill("中午 USUAL")
        await expect(hits.locator("mark")).to_have_text(["中午", "usual"])
        await hits.get_by_role("button").press("Enter")
        await expect(line(ann, "usual place")).to_be_focused()
        await expect(line(ann, "usual place")).to_be_in_viewport()
        await expect(button(ann, "Newer messages")).to_be_attached()
        await button(ann, "Go to the newest message").click()
        await expect(line(ann, "64")).to_be_in_viewport()
        await admin.erase_message("demo-lunch", 1)
        await expect(hits).to_have_count(0)
        assert visit.complaints == []


async def test_a_reply_drops_recalled_words_and_an_unsent_message_does_not_stop_read_marks(
    tmp_path: Path, browser: Browser
) -> None:
    async with running(tmp_path) as (server, url), operator(server) as admin, visiting(browser) as visit:
        await visit.page.goto(f"{url}?users=ann,ben")
        ann, ben = window(visit, "ann"), window(visit, "ben")
        await say(ann, "secret (https://example.com/Go_(game)), (https://example.com/a)")
        links = line(ben, "secret").locator(".words a")
        await expect(links).to_have_text(["https://example.com/Go_(game)", "https://example.com/a"])
        await choose(line(ben, "secret"), "Reply")
        await expect(ben.locator(".subject")).to_contain_text("secret")
        await choose(line(ann, "secret"), "Recall", "Recall")
        await expect(ben.locator(".subject")).to_have_count(0)

        await admin.mute("demo-ben")
        await expect(ben.locator(".composer")).to_have_text("You are muted.")
        await admin.unmute("demo-ben")
        await admin.add_blacklist("demo-ann", ChannelType.PERSON, ["demo-ben"])
        await say(ben, "refused")
        await expect(button(ben, "Retry")).to_be_visible()
        await say(ann, "noon?")
        await expect(line(ann, "noon?")).to_contain_text("Read")

        # The ban is still named after a refused attempt to log in again.
        async with visit.page.expect_response(lambda response: response.url.endswith("/session")):
            await admin.ban("demo-ben")
        await expect(ben.get_by_role("status")).to_have_text("A ban is in force.")


async def test_without_an_index_the_page_says_how_to_turn_search_on(tmp_path: Path, browser: Browser) -> None:
    async with running(tmp_path, searchOn=False) as (_, url), visiting(browser) as visit:
        await visit.page.goto(f"{url}?users=ann")
        await expect(visit.page.get_by_text("Search is off")).to_contain_text("wukong.searchOn: true")
        await visit.page.get_by_role("searchbox").fill("nobody")
        await expect(visit.page.get_by_text("No chat or person has this name.")).to_be_visible()
        assert visit.complaints == []


async def test_a_picture_and_a_video_pass_between_the_windows(tmp_path: Path, browser: Browser) -> None:
    async with running(tmp_path, files=file_settings()) as (_, url), visiting(browser) as visit:
        await visit.page.goto(url)
        alice, bob = window(visit, "alice"), window(visit, "bob")
        files = [ROOT / "docs/images/demo-light-1280.png", Path(__file__).with_name("ball.webm")]
        await alice.locator("input[type=file]").set_input_files(files)
        await button(alice, "Send").click()
        # The width of its cover.
        await expect(bob.locator(".preview img")).to_have_js_property("naturalWidth", 560)
        await bob.get_by_role("button", name="Play").press("Space")
        await expect(bob.locator("video")).to_have_js_property("duration", 240)
        assert visit.complaints == []
