"""Threads in the elements, in a real browser against a real node."""

import json
from collections.abc import Iterator

import pytest
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button, choose, line, say
from tests.scenarios.elements_site import Site, open_site, serving, unread_count, wait_for_frames
from tests.support.browser import PHONE
from tests.support.server import ROOT, ServerProcess

pytestmark = pytest.mark.timeout(180)

PICTURE = ROOT / "docs/images/demo-light-1280.png"


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("threads")) as server:
        yield server


async def post(site: Site, uid: str, text: str, root_id: int = 0, *, to_uid: str = "") -> int:
    """Send a text to the group or to a user, or to a thread there. Return its id."""
    payload = json.dumps({"type": 1, "content": text}).encode()
    chat = (to_uid, 1) if to_uid else (site.team, 2)
    return (await site.admin.send_message(*chat, payload, from_uid=uid, thread_root_message_id=root_id)).message_id


def thread_of(inbox: Locator) -> Locator:
    return inbox.get_by_role("group", name="Thread", exact=True)


async def test_a_keyboard_starts_a_thread_whose_follower_finds_it_in_the_list(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        root_id = await post(site, site.ben, "Where do we eat?")
        ann, ben = await site.visit(site.ann), await site.visit(site.ben, opens_team=False)
        keyboard, thread = ann.page.keyboard, thread_of(ann)
        await button(ann, "Message actions").press("Enter")
        await ann.get_by_role("menuitem", name="Reply in thread").press("Enter")
        await expect(thread.get_by_role("textbox", name="Reply in thread")).to_be_focused()
        await expect(thread).to_contain_text("No replies yet")
        await keyboard.type("At the station")
        await keyboard.press("Enter")
        await expect(thread.locator(".sent .words")).to_have_text(["Where do we eat?", "At the station"])
        await expect(ann.locator(".replies")).to_contain_text("1 reply")
        await expect(button(thread, "Unfollow")).to_be_visible()
        unread = ben.get_by_role("list", name="Unread threads").get_by_role("button")
        await expect(unread).to_contain_text("TeamWhere do we eat?11 unread")
        await site.check_accessibility()
        await keyboard.press("Escape")
        await expect(thread).to_have_count(0)
        await expect(button(ann, "Message actions")).to_be_focused()

        await unread.press("Enter")
        await expect(line(thread_of(ben), "At the station")).to_be_visible()
        await expect(unread).to_have_count(0)
        await say(thread_of(ben), "Fine")
        await expect(ann.locator(".replies .badge")).to_contain_text("1 unread")
        await ann.locator(".replies").press("Enter")
        await expect(ann.locator(".replies .badge")).to_have_count(0)
        await button(thread, "Unfollow").click()
        await expect(button(thread, "Follow")).to_be_visible()
        await button(thread, "Close the thread").click()
        await expect(ann.locator(".replies")).to_be_focused()
        await post(site, site.cora, "Me too", root_id)
        await expect(ann.locator(".replies")).to_contain_text("3 replies")
        await expect(ann.locator(".replies .avatar")).to_have_count(3)
        await expect(ann.locator(".replies .badge")).to_have_count(0)


async def test_on_a_phone_a_thread_covers_its_chat_which_stays_unread(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, *map(str, range(30)), "A long root" + "\nwith more" * 60)
        ann = await site.visit(site.ann, size=PHONE, theme="dark")
        await ann.get_by_role("log").press("End")
        await expect(line(ann, "A long root").locator(".meta")).to_be_in_viewport()
        device = await ann.page.context.new_cdp_session(ann.page)
        await device.send("Emulation.setTouchEmulationEnabled", {"enabled": True})
        await device.send("Input.dispatchTouchEvent", {"type": "touchStart", "touchPoints": [{"x": 80, "y": 400}]})
        await expect(ann.get_by_role("menu")).to_be_visible()
        await device.send("Input.dispatchTouchEvent", {"type": "touchEnd", "touchPoints": []})
        await ann.get_by_role("menuitem", name="Reply in thread").click()
        thread = thread_of(ann)
        await expect(thread.get_by_role("log")).to_be_focused()
        await expect(ann.get_by_role("log", name="Messages")).to_be_hidden()
        await expect(thread.get_by_text("No replies yet")).to_be_attached()
        await wait_for_frames(ann)
        await expect(thread.locator(".sender")).to_be_in_viewport()
        await site.check_accessibility()

        await site.post(site.ben, "Behind the thread")
        await expect(line(ann, "Behind the thread")).to_be_attached()
        await thread.get_by_role("textbox").fill("Agreed")
        await button(thread, "Send").click()
        await expect(line(thread, "Agreed")).to_be_in_viewport()
        assert await unread_count(ann) == 1
        await button(thread, "Back to the chat").click()
        await expect(line(ann, "Behind the thread")).to_be_in_viewport()
        await expect(ann.locator(".chats .badge")).to_have_count(0)


async def test_a_search_hit_opens_an_old_reply_in_a_one_to_one_chat(node: ServerProcess, browser: Browser) -> None:
    async with open_site(node, browser) as site:
        root_id = await post(site, site.ben, "The plan", to_uid=site.ann)
        for text in ("a needle", *map(str, range(70))):
            await post(site, site.ben, text, root_id, to_uid=site.ann)
        ann = await site.visit(site.ann)
        await ann.evaluate("(inbox) => { inbox.features = 'search' }")
        await ann.get_by_role("searchbox").fill("needle")
        await ann.locator(".results .row").click()
        thread = thread_of(ann)
        await expect(line(thread, "a needle")).to_be_focused()
        await expect(line(thread, "a needle")).to_be_in_viewport()
        await expect(line(thread, "The plan")).to_be_in_viewport()
        await expect(ann.get_by_role("heading", name="Ben")).to_be_visible()
        await expect(ann.locator(".replies")).to_contain_text("71 replies")
        await say(thread, "Found it")
        await expect(ann.locator(".replies")).to_contain_text("72 replies")
        await expect(line(thread, "Found it")).to_be_in_viewport()


async def test_a_thread_takes_files_and_escape_closes_only_the_viewer_of_its_root(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        site.files["root.png"] = PICTURE.read_bytes()
        await site.post(site.ben, {"type": 2, "url": "/files/root.png"})
        ann = await site.visit(site.ann)
        await choose(ann.locator(".message"), "Reply in thread")
        thread = thread_of(ann)
        await thread.locator(".preview").click()
        await expect(thread.get_by_role("dialog")).to_be_visible()
        await ann.page.keyboard.press("Escape")
        await expect(thread.locator(".preview")).to_be_focused()
        async with ann.page.expect_file_chooser() as chooser:
            await button(thread, "Attach files").click()
        await (await chooser.value).set_files({"name": "notes.txt", "mimeType": "text/plain", "buffer": b"notes"})
        await button(thread, "Send").click()
        await expect(thread.locator(".sent .file")).to_contain_text("notes.txt")
        await expect(ann.locator(".replies")).to_contain_text("1 reply")
