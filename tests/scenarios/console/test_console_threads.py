"""Threads in the console, in a real browser: from a root, a search hit or a report to the replies, and back."""

import json
import re
from collections.abc import AsyncIterator, Iterator
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from playwright.async_api import Browser, Locator, Page, expect

from tests.scenarios.console_page import TOKEN, log_in
from tests.support.browser import PHONE, Visit, visiting
from tests.support.http import Api
from tests.support.server import ServerProcess, free_ports
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import GROUP, PERSON, THREAD


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    settings = {"managerToken": TOKEN, "manager": {"on": True, "addr": f"127.0.0.1:{free_ports(1)[0]}"}}
    server = ServerProcess(tmp_path_factory.mktemp("console"), settings)
    server.start()
    yield server
    server.kill()


@pytest_asyncio.fixture(loop_scope="session")
async def api(node: ServerProcess) -> AsyncIterator[Api]:
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        yield Api(node.http_url, session)


@pytest_asyncio.fixture(loop_scope="session")
async def visit(node: ServerProcess, browser: Browser) -> AsyncIterator[Visit]:
    async with visiting(browser) as visit:
        await log_in(visit, f"http://{node.settings['manager']['addr']}/web/")
        yield visit
        assert visit.complaints == []


async def say(api: Api, chat: str, text: str, kind: int = GROUP) -> dict[str, Any]:
    return await api.send("ann", chat, json.dumps({"type": 1, "content": text}).encode(), kind=kind)


async def new_thread(api: Api, chat: str, *replies: str, kind: int = GROUP) -> str:
    """Send a root and its replies. Returns the id of the thread."""
    thread = Thread(ChannelId(kind, chat), (await say(api, chat, "Where shall we eat?", kind))["message_id"])
    for text in replies:
        await say(api, thread.id, text, THREAD)
    return thread.id


async def go_to(page: Page, place: str) -> None:
    await page.evaluate("place => { location.hash = `#/${place}` }", place)


def rows(page: Page, table: str = "Messages") -> Locator:
    return page.get_by_role("region", name=table, exact=True).locator("tbody tr")


async def test_an_operator_opens_a_thread_acts_on_its_replies_and_returns_to_the_root(api: Api, visit: Visit) -> None:
    page, dialog, chat = visit.page, visit.page.get_by_role("dialog"), "午餐 <b>?>"
    await api.create(chat, ["ann", "ben"])
    await new_thread(api, chat, "At the <i>station</i>", "Or at home")
    await new_thread(api, chat, "Anywhere")
    await go_to(page, f"channels?id={chat.replace('?', '%3F')}&type=2")
    await expect(rows(page).locator(".marks")).to_have_text(["1 reply", "2 replies"])
    await page.get_by_role("link", name="2 replies").click()
    titles = ["Look up", f"Thread in {chat}", "Root message", "Replies, newest first"]
    await expect(page.get_by_role("heading", level=2)).to_have_text(titles)
    await expect(rows(page, "Root message")).to_contain_text("Where shall we eat?2 replies")
    await expect(rows(page)).to_contain_text(["Or at home", "At the <i>station</i>"])
    await expect(page.get_by_role("button", name=re.compile("members|notice"))).to_have_count(0)
    assert await visit.faults_of_accessibility() == []

    await rows(page).first.get_by_role("button", name="Delete").click()
    await dialog.get_by_role("button", name="Delete").click()
    await expect(rows(page).first).to_contain_text("(erased)")
    await rows(page).last.get_by_role("link", name="Explain").click()
    await expect(page.get_by_role("heading", name=f"Message 1 of Thread in {chat}")).to_be_visible()
    await page.get_by_label("uid", exact=True).fill("ben")
    await page.get_by_role("button", name="Explain").click()
    await expect(rows(page, "Users")).to_contain_text(["ben"])
    await expect(rows(page, "Users")).to_have_count(1)

    await page.set_viewport_size({"width": PHONE[0], "height": PHONE[1]})
    await page.get_by_role("link", name=f"Thread in {chat}").click()
    await expect(rows(page)).to_contain_text(["station"])
    assert not await visit.is_wider_than_the_screen()
    await page.get_by_role("link", name="Show the root in its chat").click()
    await expect(rows(page).locator(".marks")).to_have_text(["2 replies"])
    await page.get_by_role("link", name="Show the newest").click()
    await expect(rows(page)).to_have_count(2)


@pytest.mark.parametrize("uid", ["", "ben"])
async def test_a_search_hit_leads_to_its_reply_in_a_long_thread(api: Api, visit: Visit, uid: str) -> None:
    page, chat = visit.page, f"long-{uid}"
    await api.create(chat, ["ann", "ben"])
    await new_thread(api, chat, "first", f"heron{uid}s", *["later"] * 10)
    while not (await api.call("GET", f"/message/search?text=heron{uid}s")).body.get("messages"):
        pass
    await go_to(page, f"messages?text=heron{uid}s&uid={uid}")
    await page.get_by_role("link", name=f"Thread in {chat}").click()
    await expect(rows(page)).to_contain_text(["heron", "first"])
    await page.get_by_role("link", name=chat, exact=True).click()
    await expect(page.get_by_role("link", name="12 replies")).to_be_visible()
    await expect(page.get_by_role("button", name="Add members")).to_be_visible()


async def test_the_sender_of_a_reported_reply_is_muted_in_its_chat(api: Api, visit: Visit) -> None:
    page, dialog = visit.page, visit.page.get_by_role("dialog")
    await api.create("raided", ["ann", "ben"])
    thread = {"channel_id": await new_thread(api, "raided", *["rude"] * 6), "channel_type": THREAD}
    await say(api, "raided", "also rude")
    for place in [thread | {"message_seq": seq} for seq in range(1, 7)]:
        await api.post("/message/report", place | {"uid": "ben"})
    await api.post("/message/report", {"channel_id": "raided", "channel_type": GROUP, "message_seq": 2, "uid": "ben"})
    await go_to(page, "moderation")
    report = page.get_by_role("article", name="in Thread in raided").first
    await report.get_by_role("button", name="All 7 in this channel").click()
    await expect(page.get_by_role("article")).to_have_count(7)
    await report.get_by_role("button", name="Mute sender").click()
    await dialog.get_by_role("button", name="Mute", exact=True).click()
    await expect(rows(page, "Banned and muted users")).to_contain_text("only in raided")
    await report.get_by_role("link", name="Thread in raided").click()
    await expect(rows(page).first).to_contain_text("rude")


async def test_a_reply_in_a_one_to_one_chat_can_be_pinned_and_read_without_its_root(api: Api, visit: Visit) -> None:
    page, dialog = visit.page, visit.page.get_by_role("dialog")
    await new_thread(api, "cat", "At noon", kind=PERSON)
    await go_to(page, "channels?id=ann@cat&type=1")
    await page.get_by_role("link", name="1 reply").click()
    await expect(page.get_by_role("heading", name=re.compile("Thread in (ann@cat|cat@ann)"))).to_be_visible()
    await rows(page).get_by_role("button", name="Details").click()
    await expect(dialog.get_by_role("heading", level=3)).to_have_text(["Reactions"])
    await dialog.get_by_role("button", name="Pin").click()
    await expect(rows(page)).to_contain_text("pinned")
    await page.route("**/cluster/messages?*message_id=*", lambda route: route.fulfill(json={"data": []}))
    await page.reload()
    await expect(page.get_by_text("The message no longer exists.")).to_be_visible()
    await expect(rows(page)).to_contain_text("At noon")
