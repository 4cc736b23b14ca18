"""Edits and recalls in the chat demo and the console, in a real browser against a real node."""

import asyncio
import base64
import re
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Browser, Route, expect

from tests.scenarios import demo_page as demo
from tests.scenarios.demo_page import chat, choose, line, open_chat, operator, say, window, write_to_lunch
from tests.support.browser import AWAY, PHONE, visiting
from wukong.client import AdminClient, ChannelType, text_payload

pytestmark = pytest.mark.timeout(180)


async def change(admin: AdminClient, uid: str, group: str, seq: int, words: str | None) -> None:
    """Edit a group's message as a back end does, or recall it if `words` is None."""
    place = {"login_uid": uid, "channel_id": group, "channel_type": 2}
    found = await admin.ask(dict[str, Any], "POST", "/messages", body={**place, "message_seqs": [seq]})
    message = found["messages"][0]
    body = {**place, "message_id": message["message_idstr"]}
    if words is not None:
        body |= {"expected_version": message.get("version", "0"), "expected_content_epoch": "0", "request_id": words}
        body["payload"] = base64.b64encode(text_payload(words)).decode()
    await admin.call("POST", "/message/revoke" if words is None else "/message/update", body=body)


async def test_the_demo_shows_edits_and_recalls_everywhere_also_after_a_reconnect(
    tmp_path: Path, browser: Browser
) -> None:
    async with (
        demo.running(tmp_path) as (server, url),
        operator(server) as admin,
        visiting(browser) as visit,
        visiting(browser, size=PHONE, theme="dark", locale="zh-CN", forgiven=[AWAY]) as phone,
    ):
        await visit.page.goto(f"{url}?users=ann,ben")
        ann, ben = window(visit, "ann"), window(visit, "ben")
        for words in ("first", "second", "noon?"):
            await say(ann, words)
            await expect(line(ann, words)).to_contain_text("Read")
        await phone.page.goto(f"{url}?users=ben")
        preview = chat(window(phone, "ben"), "ann")
        await expect(preview).to_contain_text("noon?")

        # With the keyboard alone.
        for key in ("ArrowUp", "x", "Escape", "ArrowUp", "Control+a"):
            await visit.page.keyboard.press(key)
        await expect(ann.get_by_label("Edit your message")).to_have_value("noon?")
        await visit.page.keyboard.type("<b>one</b>?")
        assert await visit.faults_of_accessibility() == []
        await visit.page.keyboard.press("Enter")
        await expect(ann.get_by_label("Message", exact=True)).to_be_focused()
        for place in (ann, ben):
            await expect(line(place, "<b>one</b>?")).to_contain_text("edited")
        for place in (chat(ann, "ben"), chat(ben, "ann"), preview):
            await expect(place).to_contain_text("<b>one</b>?")
        await choose(line(ben, "second"))
        await expect(ben.get_by_role("menuitem")).to_have_text(
            ["Reply", "Reply in thread", "Copy text", "Pin", "Why did they get it?"]
        )
        await visit.page.keyboard.press("Escape")

        # The phone misses the hints about a recall and an erasure.
        await preview.click()
        await expect(line(window(phone, "ben"), "<b>one</b>?")).to_contain_text("已编辑")
        await phone.page.route("**/session", lambda route: route.abort())
        visit.forgive(AWAY)
        await asyncio.to_thread(server.kill)
        await asyncio.to_thread(server.start)
        await expect(ann.get_by_role("status")).to_have_text("Connected")
        await choose(line(ann, "one"), "Recall", "Recall")
        await expect(line(ben, "Message recalled")).to_be_visible()
        await admin.erase_message("demo-ann@demo-ben", 1, ChannelType.PERSON)
        await expect(line(ann, "Message deleted")).to_be_visible()
        await expect(line(ann, "Message deleted").locator(".more")).to_have_count(0)
        await phone.page.unroute("**/session")
        texts = ["消息已删除", "second", "消息已撤回"]
        await expect(phone.page.locator(".words")).to_have_text(texts)
        await phone.page.reload()
        await expect(preview).to_contain_text("消息已撤回")
        assert not await phone.is_wider_than_the_screen()
        assert visit.complaints == phone.complaints == []


async def test_an_edit_of_an_old_message_leaves_no_gap_in_the_demo_and_a_reset_reloads_it(
    tmp_path: Path, browser: Browser
) -> None:
    async with demo.running(tmp_path) as (server, url), operator(server) as admin, visiting(browser) as visit:
        # A higher window would load the older page by itself.
        await visit.page.set_viewport_size({"width": 1280, "height": 500})
        await admin.create_channel("demo-lunch", subscribers=["demo-ann"])
        texts = [str(seq) for seq in range(1, 36)]
        await write_to_lunch(admin, "demo-ann", *texts, group="demo-lunch")
        await visit.page.goto(f"{url}?users=ann")
        ann = window(visit, "ann")
        shown = ann.locator(".words")
        await open_chat(ann, "lunch")
        await expect(shown).to_have_text(texts[5:])
        for seq in (1, 35):
            texts[seq - 1] = f"new {seq}"
            await change(admin, "demo-ann", "demo-lunch", seq, texts[seq - 1])
        await expect(shown).to_have_text(texts[5:])
        await ann.get_by_role("log").evaluate("(log) => log.scrollTo(0, 0)")
        await expect(shown).to_have_text(texts)

        # The server treats an empty cursor like one from before a restore.
        async def forget_cursor(route: Route) -> None:
            await route.continue_(post_data={**(route.request.post_data_json or {}), "cursor": ""})

        await visit.page.route("**/changes", forget_cursor, times=1)
        await change(admin, "demo-ann", "demo-lunch", 35, None)
        await expect(shown).to_have_text([*texts[5:-1], "Message recalled"])
        assert visit.complaints == []


async def test_the_console_marks_changed_messages_on_every_page_that_shows_them(
    tmp_path: Path, browser: Browser
) -> None:
    async with demo.running(tmp_path) as (server, _), operator(server) as admin, visiting(browser) as visit:
        page = visit.page
        await admin.create_channel("lunch", subscribers=["troll", "alice"])
        await write_to_lunch(admin, "troll", "one", "two", "three", "four", "five")
        await change(admin, "troll", "lunch", 1, "rude")
        await admin.erase_message("lunch", 4)
        for seq in (2, 3, 5, 1):
            report = {"uid": "alice", "channel_id": "lunch", "message_seq": seq}
            await admin.call("POST", "/message/report", body=report)
        for words in ("nice", "<b>nicer</b>"):
            await change(admin, "troll", "lunch", 2, words)
        await change(admin, "", "lunch", 3, None)

        await page.goto(f"http://{server.settings['manager']['addr']}/web/")
        await page.get_by_label("Operator token").fill((server.data_dir / "operator.token").read_text())
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("heading", level=1)).to_have_text("Overview")
        time = r"[\d-]+ \d\d:\d\d:\d\d UTC\S*?"
        edited, twice = f"rudeEdited: {time}", f"<b>nicer</b>Edited 2 times, last: {time}"
        recalled, erased = rf"\(recalled\)Recalled: {time}, by ____system", rf"\(erased\)Erased: {time}"
        newest_first = ["five", erased, recalled, twice, edited]
        late = "changed after a report"
        for place, region, texts in (
            ("messages?from=troll", "Messages", newest_first),
            ("channels?id=lunch&type=2", "Messages", newest_first),
        ):
            await page.evaluate("place => { location.hash = `#/${place}` }", place)
            cells = page.get_by_role("region", name=region).get_by_role("cell").filter(has=page.locator(".clip"))
            await expect(cells).to_have_text([re.compile(f"^{text}$") for text in texts])
            assert await visit.faults_of_accessibility() == []
        await page.evaluate("() => { location.hash = '#/moderation' }")
        reported = page.get_by_role("listitem").filter(has=page.locator(".bubble.reported"))
        now = "Current message"
        for seq, text in ((1, edited), (2, f"two{now}{twice}{late}"), (3, f"three{now}{recalled}{late}"), (5, "five")):
            item = reported.and_(page.get_by_role("article", name=f"Message {seq} in lunch").locator("li"))
            await expect(item).to_have_text(re.compile(f"reported{text}$"))
        assert visit.complaints == []
