"""examples/team-chat: the back end, and the page in two browsers. The bucket of old files is a real SeaweedFS."""

import asyncio
import base64
import contextlib
import json
import re
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import jwt
import pytest
from playwright.async_api import Browser, Locator, Page, Route, expect
from yarl import URL

from tests.scenarios.example_page import say
from tests.scenarios.examples.team_chat import (
    EXAMPLE,
    FILE_LIMIT_BYTES,
    SECRET,
    TOKEN,
    App,
    bucket_variables,
    build,
    running_app,
)
from tests.support.browser import AWAY, PHONE, TIMEOUT_S, Visit, visiting
from tests.support.files import download
from tests.support.s3 import BUCKET
from tests.support.seaweed import running_seaweed
from tests.support.server import ROOT
from wukong.client import AdminClient, ChannelType, text_payload
from wukong.constants import SYSTEM_UID

pytestmark = pytest.mark.timeout(600)

GROUP = ChannelType.GROUP
GENERAL = {"channel_id": "general", "channel_type": GROUP}
OLD_KEY = "0123456789abcdef" * 2
OLD_URL = f"/files/{OLD_KEY}"
PICTURE = EXAMPLE / "screenshot.png"
MARKUP = "<img src=x onerror=window.hasRun=1>"
TEAM = json.loads((EXAMPLE / "backend/team.json").read_bytes())
WELCOME = [each["text"] for each in TEAM["channels"][0]["welcome"]]
SET_HIDDEN = """(value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""
SCRIPTS = {
    "text/html": b"<script>window.hasRun = 1</script>",
    "image/svg+xml": b'<svg xmlns="http://www.w3.org/2000/svg"><script>window.hasRun = 1</script></svg>',
}


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("built")
    build(folder)
    return folder


@pytest.fixture(scope="module")
def app(starts_server: None, built: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[App]:
    with running_app(built, tmp_path_factory.mktemp("app")) as running:
        yield running


# -- the back end --


def another_back_end(app: App, folder: Path, **variables: str) -> contextlib.AbstractContextManager[App]:
    return App(app.built, folder, app.server, **variables).running()


@contextlib.asynccontextmanager
async def user(app: App, name: str = "") -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(app.url, cookie_jar=aiohttp.CookieJar(unsafe=True)) as session:
        if name:
            await post(session, "login", name=name)
        yield session


async def post(session: aiohttp.ClientSession, route: str, status: int = 200, **body: object) -> Any:
    async with session.post(f"/api/{route}", json=body) as response:
        assert response.status == status, await response.text()
        return await response.json()


async def test_a_login_gives_tokens_until_the_logout(app: App) -> None:
    async with user(app, " Zoë ") as zoe, AdminClient(app.server.http_url, TOKEN) as admin:
        session = await post(zoe, "session")
        assert jwt.decode(session.pop("token"), jwt.Key.load(SECRET, "HS256"))["sub"] == "zoë"
        assert session == {"uid": "zoë", "url": app.server.ws_url}
        assert "zoë" in await admin.subscribers("general")
        await post(zoe, "logout")
        await post(zoe, "session", 401)


async def test_requests_without_a_login_or_from_other_sites_are_refused(app: App) -> None:
    async with user(app) as stranger, user(app, "alice") as alice:
        for route in ("session", "channels", "members/add", "members/remove"):
            await post(stranger, route, 401, name="bob", uid="bob", channel="general")
            async with alice.post(f"/api/{route}", data="{}", headers={"Content-Type": "text/plain"}) as response:
                assert response.status == 415
        # The cookies of Alice, with her name changed in their base64.
        cookies = "; ".join(f"{each.key}={each.value}" for each in alice.cookie_jar)
        changed = cookies.replace("eyJ1aWQiOiJhbGljZSJ9", "eyJ1aWQiOiJib2IifQ==")
        for cookie, status in ((cookies, 200), (changed, 401)):
            async with stranger.post("/api/session", json={}, headers={"Cookie": cookie}) as response:
                assert response.status == status


async def test_bad_input_gets_an_error_for_the_user(app: App) -> None:
    async with user(app, "alice") as alice:
        for name in ("", "a b", "a@b", "____system", MARKUP, "a" * 33, "\ud800", 7, None, ["alice"]):
            for route in ("login", "channels", "members/add"):
                assert (await post(alice, route, 400, name=name, channel="general"))["error"]
        for body in ("{", "[]", "null"):
            async with alice.post("/api/login", data=body, headers={"Content-Type": "application/json"}) as response:
                assert response.status == 400


async def test_logins_set_up_the_channels_once_and_make_only_alice_a_moderator(app: App) -> None:
    async with user(app) as alice, user(app) as bob, AdminClient(app.server.http_url, TOKEN) as admin:
        for channel in ("general", "announcements"):
            await admin.remove_subscribers(channel, GROUP, await admin.subscribers(channel) or ["nobody"])
        await asyncio.gather(post(alice, "login", name="alice"), post(bob, "login", name="bob"))
        assert len((await admin.user_call("bob", "history", GENERAL))["messages"]) == len(WELCOME)
        assert await admin.moderators("general") == await admin.moderators("announcements") == ["alice"]
        assert (await admin.rules("announcements"))["post"] == "moderators"
        await admin.set_rules("announcements", post="members")
        await post(bob, "login", name="bob")
        assert (await admin.rules("announcements"))["post"] == "members"


async def test_members_add_others_and_leave_but_only_moderators_remove_others(app: App) -> None:
    async with user(app, "alice") as alice, user(app, "bob") as bob, AdminClient(app.server.http_url, TOKEN) as admin:
        channel = (await post(alice, "channels", name="Launch"))["channel"]
        assert (await post(bob, "channels", name="launch"))["channel"] != channel
        await post(bob, "members/add", 403, channel=channel, name="bob")
        await post(bob, "members/remove", 403, channel=channel, uid="alice")
        assert await admin.subscribers(channel) == ["alice"]
        await post(alice, "members/add", channel=channel, name="Bob")
        await post(bob, "members/add", channel=channel, name="Carol")
        await post(bob, "members/remove", 403, channel=channel, uid="carol")
        await admin.add_moderators(channel, GROUP, ["bob"])
        await post(bob, "members/remove", 403, channel=channel, uid="alice")
        await post(bob, "members/remove", channel=channel, uid="carol")
        await post(alice, "members/remove", channel=channel, uid="alice")
        await post(alice, "members/add", 403, channel=channel, name="alice")
        assert await admin.subscribers(channel) == ["bob"]


async def test_a_login_does_not_undo_a_removal_but_an_invitation_does(app: App) -> None:
    async with user(app, "alice") as alice, user(app, "bob") as bob, AdminClient(app.server.http_url, TOKEN) as admin:
        await post(alice, "members/remove", channel="general", uid="bob")
        await post(bob, "login", name="bob")
        assert "bob" not in await admin.subscribers("general")
        await post(alice, "members/add", channel="general", name="bob")
        assert "bob" in await admin.subscribers("general")
        assert await admin.blacklist("general", GROUP) == []


def store_old_picture(app: App) -> None:
    """Put a picture into the folder, as the back end of 0.7 did."""
    headers = {"Content-Type": "image/png", "Content-Disposition": "inline; filename*=UTF-8''old.png"}
    (app.folder / "uploads").mkdir()
    (app.folder / f"uploads/{OLD_KEY}.bin").write_bytes(PICTURE.read_bytes())
    (app.folder / f"uploads/{OLD_KEY}.json").write_text(json.dumps(headers))


async def test_the_folder_gives_old_files_to_users_and_takes_no_new_ones(app: App) -> None:
    store_old_picture(app)
    async with user(app, "alice") as alice, user(app) as stranger:
        async with alice.get(OLD_URL) as response:
            assert (response.content_type, await response.read()) == ("image/png", PICTURE.read_bytes())
            assert response.headers["Content-Security-Policy"] == "sandbox"
            assert response.headers["X-Content-Type-Options"] == "nosniff"
        for request, status in (
            (stranger.get(OLD_URL), 401),
            (alice.get(f"/files/{'f' * 32}"), 404),
            (alice.put(OLD_URL, data=b"other"), 404),
        ):
            async with request as response:
                assert response.status == status


async def test_a_bucket_gives_old_files_only_to_users(app: App, tmp_path: Path) -> None:
    with (
        running_seaweed(tmp_path / "bucket") as seaweed,
        another_back_end(app, tmp_path, **bucket_variables(seaweed.endpoint)) as with_bucket,
    ):
        await seaweed.client().put_async(OLD_KEY, b"old")
        async with user(with_bucket, "alice") as alice, user(with_bucket) as stranger:
            async with alice.get(OLD_URL, allow_redirects=False) as response:
                signed = URL(response.headers["Location"], encoded=True)
            async with stranger.get(signed) as response:
                assert await response.read() == b"old"
            async with stranger.get(OLD_URL) as response:
                assert response.status == 401


async def test_the_bucket_can_be_in_the_host_name(app: App, tmp_path: Path) -> None:
    variables = bucket_variables("https://storage.invalid")  # signing an address sends nothing to it
    with another_back_end(app, tmp_path, **variables, S3_ADDRESSING_STYLE="virtual") as with_bucket:
        async with user(with_bucket, "alice") as alice, alice.get(OLD_URL, allow_redirects=False) as response:
            assert response.headers["Location"].startswith(f"https://{BUCKET}.storage.invalid/{OLD_KEY}?")


def test_no_lock_file_names_a_registry() -> None:
    for folder in (EXAMPLE, ROOT / "scripts/js"):
        packages = json.loads((folder / "package-lock.json").read_text())["packages"]
        assert [name for name, package in packages.items() if "://" in package.get("resolved", "")] == []


# -- the page --


async def log_in(visit: Visit, app: App, name: str) -> Page:
    visit.forgive("401.*/api/session")  # the page asks whether the user is logged in
    page = visit.page
    await page.goto(app.url)
    await page.get_by_label("Your first name").fill(name)
    await page.keyboard.press("Enter")
    await expect(page.get_by_role("button", name="Members")).to_be_visible()
    await expect(page.get_by_role("status", include_hidden=True)).to_be_empty()
    return page


def button(within: Page | Locator, name: str) -> Locator:
    return within.get_by_role("button", name=name, exact=True)


def message(page: Page, words: str) -> Locator:
    return page.get_by_role("article").filter(has=page.locator(".text", has_text=words))


def texts(page: Page) -> Locator:
    return page.get_by_role("log").locator(".text")


async def act(page: Page, words: str, action: str) -> None:
    await message(page, words).locator(".text").click(position={"x": 2, "y": 8})
    await button(message(page, words), action).click()


async def manage(page: Page, name: str, action: str) -> None:
    """Choose an action in the list of members."""
    row = page.get_by_role("group").filter(has_text=name)
    if await row.get_attribute("open") is None:
        await row.locator("summary").click()
    await button(row, action).click()


async def open_chat(page: Page, name: str) -> None:
    if page.viewport_size == {"width": PHONE[0], "height": PHONE[1]}:
        await button(page, "Chats").click()
    await page.get_by_role("navigation").get_by_role("link", name=name).click()
    await expect(page.get_by_role("heading", level=1)).to_have_text(name)


async def attach(page: Page, name: str, content_type: str, content: bytes) -> None:
    async with page.expect_file_chooser() as opening:
        await button(page, "Attach files").click()
    await (await opening.value).set_files({"name": name, "mimeType": content_type, "buffer": content})


async def wait_until_stored(page: Page, words: str) -> None:
    """Wait until IndexedDB has a text message, as JSON or as a payload in base64."""
    payload = base64.b64encode(text_payload(words)).decode()
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        stored = json.dumps(await page.context.storage_state(indexed_db=True)).replace("\\", "")
        if payload in stored or f'"{words}"' in stored:
            return
        assert time.monotonic() < deadline, f"{words} is not stored in {stored[:2_000]}"
        await asyncio.sleep(0.1)


async def check_page(*visits: Visit) -> None:
    for visit in visits:
        assert await visit.faults_of_accessibility() == []
        assert not await visit.is_wider_than_the_screen()
        assert visit.complaints == []


@contextlib.asynccontextmanager
async def two_users(browser: Browser, app: App) -> AsyncIterator[tuple[Visit, Visit, AdminClient]]:
    """Alice has a wide light screen, and Bob a narrow dark one."""
    async with (
        visiting(browser) as alice,
        visiting(browser, size=PHONE, theme="dark") as bob,
        AdminClient(app.server.http_url, TOKEN) as admin,
    ):
        # A channel with members gets no welcome.
        await admin.create_channel("general", subscribers=["alice", "bob"])
        await log_in(bob, app, "Bob")
        await log_in(alice, app, "Alice")
        yield alice, bob, admin


async def test_two_users_talk_reply_edit_react_search_mute_and_part(
    browser: Browser, built: Path, tmp_path: Path
) -> None:
    with running_app(built, tmp_path) as app:
        async with two_users(browser, app) as (wide, narrow, admin):
            alice, bob = wide.page, narrow.page
            await say(alice, "Lunch at noon?")
            await expect(message(alice, "noon")).to_contain_text("Read by 1")
            await act(bob, "noon", "Reply")
            await say(bob, "Yes, @Alice")
            await expect(button(message(alice, "Yes"), "Alice Lunch at noon?")).to_be_visible()

            # By keyboard: from the field to the last message, up to her own, and along its actions.
            await alice.keyboard.press("Shift+Tab")
            await alice.keyboard.press("ArrowUp")
            for _ in range(6):
                await alice.keyboard.press("Tab")
            await expect(button(message(alice, "noon"), "Edit")).to_be_focused()
            await alice.keyboard.press("Enter")
            await expect(alice.get_by_label("Message", exact=True)).to_have_value("Lunch at noon?")
            await say(alice, "Lunch at one?")
            await expect(texts(bob)).to_have_text(["Lunch at one? (edited)", "Yes, @Alice"])
            await act(bob, "one?", "React with 👍")
            await button(alice, "👍 1").click()
            await expect(button(bob, "👍 2")).to_have_attribute("aria-pressed", "true")
            await act(alice, "one?", "Pin")
            await expect(button(bob, "Pinned Lunch at one?")).to_be_visible()
            await act(alice, "Yes", "Reply")
            await expect(alice.get_by_text("Replying to Bob")).to_be_visible()
            bob.once("dialog", lambda dialog: dialog.accept())
            await act(bob, "Yes", "Delete")
            await expect(alice.get_by_role("article").last).to_contain_text("This message was deleted")
            await expect(alice.get_by_text("Replying to Bob")).to_have_count(0)

            await attach(alice, "screen.png", "image/png", PICTURE.read_bytes())
            await expect(bob.get_by_alt_text("screen.png")).to_have_js_property("naturalWidth", 1280)
            address = await bob.get_by_alt_text("screen.png").evaluate("(picture) => picture.src")
            await alice.get_by_role("article").last.hover()
            alice.once("dialog", lambda dialog: dialog.accept())
            await button(alice.get_by_role("article").last, "Delete").click()
            await expect(bob.get_by_alt_text("screen.png")).to_have_count(0)
            assert await download(address) == 404
            store_old_picture(app)
            old = json.dumps({"type": 2, "url": OLD_URL, "name": "old.png"})
            await admin.send_message("general", GROUP, old.encode(), from_uid="alice")
            await expect(bob.get_by_alt_text("old.png")).to_have_js_property("naturalWidth", 1280)
            await attach(alice, "film.mp4", "video/mp4", bytes(FILE_LIMIT_BYTES + 1))
            await expect(alice.get_by_role("alert")).to_contain_text(f"server's limit of {FILE_LIMIT_BYTES} bytes")
            await check_page(wide, narrow)
            await button(alice, "Discard").click()

            # A muted channel shows no count, and a search opens it at a message that is not loaded.
            await button(alice, "New channel").click()
            await alice.get_by_label("Channel name").fill("launch")
            await alice.keyboard.press("Enter")
            await expect(alice.get_by_role("heading", level=1)).to_have_text("launch")
            channel = alice.url.partition("=")[2]
            await button(alice, "Members").click()
            await alice.get_by_label("First name").fill("Bob")
            await alice.keyboard.press("Enter")
            await expect(alice.get_by_role("group").filter(has_text="Bob")).to_be_visible()
            for words in ("the rocket is ready", *map(str, range(120))):
                await admin.send_message(channel, GROUP, text_payload(words), from_uid="carol")
            await button(bob, "Chats").click()
            await expect(bob.get_by_role("link", name="launch 121 unread")).to_be_visible()
            await check_page(wide, narrow)
            await button(bob, "Search").click()
            await bob.get_by_label("Words to find").fill("rocket")
            await bob.keyboard.press("Enter")
            await expect(bob.get_by_role("button", name="the rocket is ready")).to_be_visible()
            await expect(bob.get_by_label("Words to find")).to_have_value("rocket")
            await bob.get_by_role("button", name="the rocket is ready").click()
            await expect(message(bob, "rocket")).to_be_focused()
            await expect(message(bob, "rocket")).to_be_in_viewport()
            await button(bob, "Latest messages").click()
            await expect(message(bob, "119")).to_be_in_viewport()
            await button(bob, "Mute").click()
            await button(bob, "Chats").click()
            await say(alice, "Lift-off")
            await expect(message(alice, "Lift-off")).to_contain_text("Sent")
            await expect(bob.get_by_role("link", name="launch muted")).to_be_visible()
            await expect(bob).to_have_title("#launch · Team chat")
            await say(alice, "@bob, look")
            await bob.get_by_role("link", name=re.compile(r"launch @ \d+ unread")).click()

            await manage(alice, "Bob", "Remove")
            await expect(bob.get_by_role("alert")).to_contain_text("You are not a member of this channel")
            await expect(bob.get_by_role("article")).to_have_count(0)
            await button(bob, "Chats").click()
            await expect(bob.get_by_role("link")).to_have_text(["announcements", "general", re.compile("Alice")])
            await button(alice, "Log out").click()
            await expect(alice.get_by_label("Your first name")).to_be_focused()
            await check_page(wide, narrow)


async def test_the_page_loads_without_a_network_and_sends_what_the_user_has_done_meanwhile(
    browser: Browser, built: Path, tmp_path: Path
) -> None:
    with running_app(built, tmp_path) as app:
        async with two_users(browser, app) as (wide, narrow, admin):
            alice, bob = wide.page, narrow.page
            await admin.add_whitelist("general", GROUP, ["bob"])
            await say(alice, "one")
            await expect(alice.get_by_role("alert")).to_contain_text("Not sent")
            await alice.reload()
            await expect(message(alice, "one")).to_contain_text("Not sent")
            await admin.remove_whitelist("general", GROUP, ["bob"])
            await button(alice, "Retry").click()
            await expect(texts(bob)).to_have_text(["one"])

            wide.forgive(AWAY)
            narrow.forgive(AWAY)
            await alice.evaluate("() => navigator.serviceWorker.ready")
            # The stored outbox may still have "one", so only a later message shows that the stored chats have it.
            await expect(message(alice, "one")).to_contain_text("Read by 1")
            await admin.send_message("announcements", GROUP, text_payload("later"), from_uid=SYSTEM_UID)
            await wait_until_stored(alice, "later")
            await asyncio.to_thread(app.server.kill)
            app.kill()
            await expect(alice.get_by_role("status")).to_contain_text("Connecting")
            await say(alice, "two")
            await act(alice, "one", "Edit")
            await say(alice, "first")
            await expect(button(alice, "Send")).to_be_visible()
            await attach(alice, "screen.png", "image/png", PICTURE.read_bytes())
            await say(alice, "three")
            await wait_until_stored(alice, "three")
            await alice.reload()
            await expect(texts(alice)).to_have_text(["first (edited)", "two", "three"])
            await expect(alice.get_by_role("link", name="announcements")).to_be_visible()
            await expect(message(alice, "three")).to_contain_text("Sending")
            await check_page(wide)
            await asyncio.to_thread(app.server.start)
            await asyncio.to_thread(app.start)
            for page in (alice, bob):
                await expect(texts(page)).to_have_text(["first (edited)", "two", "three"])
                await expect(page.get_by_role("status", include_hidden=True)).to_be_empty()
            await expect(bob.get_by_alt_text("screen.png")).to_have_js_property("naturalWidth", 1280)
            await expect(message(alice, "three")).to_contain_text("Read by 1")
            assert wide.complaints == narrow.complaints == []


async def test_markup_and_scripts_in_names_messages_and_files_stay_text(
    browser: Browser, built: Path, tmp_path: Path
) -> None:
    words = f"{MARKUP} javascript:alert(1) [a](javascript:alert(1)) {'w' * 200} http://127.0.0.1/plan."
    with running_app(built, tmp_path) as app:
        async with two_users(browser, app) as (wide, narrow, admin):
            alice, bob = wide.page, narrow.page
            await admin.create_channel(MARKUP, subscribers=["alice"])
            await admin.add_subscribers("general", GROUP, [MARKUP])
            for content in (
                {"type": 8, "url": "javascript:alert(1)", "name": "script"},
                {"type": 2, "url": "https://tracker.invalid/pixel.png", "name": "pixel"},
                {"type": 1, "content": words, "reply": {"from_uid": MARKUP, "payload": {"content": MARKUP}}},
            ):
                await admin.send_message("general", GROUP, json.dumps(content).encode(), from_uid=MARKUP)
            await expect(alice.get_by_role("link", name=MARKUP, exact=True)).to_be_visible()
            await expect(texts(bob)).to_have_text([words])
            await expect(bob.get_by_role("article").first).to_contain_text(MARKUP)
            await expect(bob.get_by_role("log").get_by_role("link")).to_have_text(["http://127.0.0.1/plan"])

            for number, (content_type, content) in enumerate(SCRIPTS.items()):
                await attach(alice, f"{MARKUP}{number}", content_type, content)
                async with bob.expect_download() as starting:
                    await bob.get_by_role("link", name=f"{MARKUP}{number}").click()
                assert (await (await starting.value).path()).read_bytes() == content
            for page in (alice, bob):
                await expect(page.get_by_role("main").locator("img")).to_have_count(0)
                assert await page.evaluate("() => window.hasRun") is None
            await check_page(wide, narrow)


async def test_a_moderator_announces_deletes_and_mutes_and_a_user_reports_and_blocks(
    browser: Browser, built: Path, tmp_path: Path
) -> None:
    with running_app(built, tmp_path) as app:
        async with two_users(browser, app) as (wide, narrow, admin):
            alice, bob = wide.page, narrow.page
            await say(bob, "Buy my coins")
            alice.once("dialog", lambda dialog: dialog.accept())
            await act(alice, "coins", "Delete")
            await expect(bob.get_by_role("article")).to_contain_text("deleted by a moderator")
            await button(alice, "Members").click()
            await expect(alice.get_by_role("group").filter(has_text="Moderator")).to_contain_text("Alice")
            await manage(alice, "Bob", "Mute for an hour")
            await expect(alice.get_by_role("alert")).to_contain_text("Bob is muted")
            await expect(bob.get_by_text("You are muted until")).to_be_visible()
            await check_page(wide)
            await manage(alice, "Bob", "End the mute")
            await expect(alice.get_by_role("alert")).to_contain_text("Bob can write again")
            await say(bob, "Sorry")
            await expect(texts(alice)).to_have_text(["Sorry"])

            for page in (alice, bob):
                await open_chat(page, "announcements")
            await expect(bob.get_by_text("Only moderators post here. You can react.")).to_be_visible()
            await expect(bob.get_by_role("textbox")).to_have_count(0)
            await say(alice, "The office is closed on Friday, because the whole team is invited to the lake")
            await message(bob, "Friday").click()
            actions = message(bob, "Friday").locator(".actions")
            await expect(actions.get_by_role("button")).to_have_count(4)  # three reactions and the report
            words, bar = await message(bob, "Friday").locator(".text").bounding_box(), await actions.bounding_box()
            assert words and bar and bar["y"] >= words["y"] + words["height"]
            await button(actions, "React with 🎉").click()
            await expect(button(alice, "🎉 1")).to_be_visible()

            await act(bob, "Friday", "Report")
            await bob.get_by_label("What is wrong?").fill("I cannot swim")
            await check_page(narrow)
            await bob.keyboard.press("Enter")
            await expect(bob.get_by_role("alert")).to_contain_text("Thank you")
            assert [(each.uid, each.why) for each in await admin.complaints()] == [("bob", "I cannot swim")]
            await button(bob, "Dismiss").click()

            await open_chat(bob, "Alice")
            await button(bob, "Block").click()
            await expect(bob.get_by_text("You have blocked Alice.")).to_be_visible()
            await open_chat(alice, "Bob")
            await say(alice, "Why?")
            await expect(message(alice, "Why?")).to_contain_text("Not sent")
            await open_chat(bob, "announcements")
            await expect(texts(bob)).to_have_count(1)
            await button(bob, "Members").click()
            await manage(bob, "Alice", "Unblock")
            await expect(bob.get_by_role("group").get_by_role("button")).to_have_text(["Block"])
            await button(bob, "Close").click()
            await expect(message(bob, "Friday")).to_be_visible()
            await check_page(wide, narrow)


async def test_a_moderator_works_through_reports_and_mutes_and_a_draft_outlasts_a_mute(
    browser: Browser, built: Path, tmp_path: Path
) -> None:
    with running_app(built, tmp_path) as app:
        async with two_users(browser, app) as (wide, narrow, admin), user(app, "alice") as session:
            alice, bob = wide.page, narrow.page
            channel = (await post(session, "channels", name="market"))["channel"]
            await admin.add_subscribers(channel, GROUP, ["bob", "carol", "dave"])
            for text, reporters in {"Tabs are better": ["carol"], "Buy my coins": ["carol", "dave"]}.items():
                sent = await admin.send_message(channel, GROUP, text_payload(text), from_uid="bob")
                body = {"channel_id": channel, "channel_type": GROUP, "message_id": str(sent.message_id)}
                for uid in reporters:
                    await admin.user_call(uid, "report", body, grants=["report"])
            await admin.mute("dave", channel, GROUP)
            for page in (alice, bob):
                await open_chat(page, "market")
            await bob.get_by_role("textbox").fill("Half a thought")
            await expect(button(bob, "Moderation")).to_have_count(0)

            await button(alice, "Moderation").click()
            reports = alice.get_by_role("region", name="Reported messages").get_by_role("listitem")
            mutes = alice.get_by_role("region", name="Muted members").get_by_role("listitem")
            await expect(reports).to_contain_text(["2 reportsBuy my coins", "1 reportTabs are better"])
            await button(reports.first, "Mute").click()
            await expect(mutes).to_contain_text(["Bob", "until further noticeBy an operator"])
            await expect(bob.get_by_text(re.compile(r"You are muted until .*\d:\d\d"))).to_be_visible()
            await expect(bob.get_by_role("textbox")).to_have_count(0)
            alice.once("dialog", lambda dialog: dialog.accept())
            await button(reports.first, "Delete").click()
            await expect(reports.first).to_contain_text("This message was deleted")
            await check_page(wide, narrow)
            await button(reports.first, "Dismiss").click()
            await expect(reports).to_have_count(1)
            await button(mutes, "End the mute").click()
            await expect(mutes).to_have_count(1)
            await expect(bob.get_by_role("textbox")).to_have_value("Half a thought")

            await act(bob, "Tabs", "Edit")
            await bob.get_by_role("textbox").fill("Spaces are fine")
            await admin.mute("bob", channel, GROUP)
            await expect(bob.get_by_text("You are muted until further notice.")).to_be_visible()
            await admin.mute("bob", channel, GROUP, seconds=1)
            await button(bob, "Save").click()
            await expect(message(bob, "Spaces are fine")).to_be_visible()
            await expect(bob.get_by_role("textbox")).to_have_value("Half a thought")


@pytest.mark.parametrize("api_version", [2, 3])
async def test_the_page_opens_with_a_welcome_and_each_badge_can_be_cleared(
    browser: Browser, built: Path, tmp_path: Path, api_version: int
) -> None:
    with running_app(built, tmp_path, api_version=api_version) as app:
        async with visiting(browser) as visit, AdminClient(app.server.http_url, TOKEN) as admin:
            page = await log_in(visit, app, "Alice")
            await expect(texts(page)).to_have_text(WELCOME)
            await admin.create_channel("Club", ChannelType.COMMUNITY, subscribers=["alice"])
            for name, channel, channel_type in (("Team chat", "alice", 1), ("Club", "Club", ChannelType.COMMUNITY)):
                await admin.send_message(
                    channel, channel_type, text_payload("Your password expires"), from_uid=SYSTEM_UID
                )
                await expect(page).to_have_title(re.compile(r"\(1\) "))
                await open_chat(page, name)
                await expect(page.get_by_role("article", name="Team chat")).to_contain_text("Your password expires")
                await expect(page).to_have_title(re.compile(f"^#?{name} · "))
            await open_chat(page, "Team chat")
            await admin.send_message("alice", 1, text_payload("It has expired"), from_uid=SYSTEM_UID)
            await expect(page.get_by_role("article", name="Team chat")).to_have_count(2)
            await page.reload()
            await expect(texts(page)).to_have_text(["Your password expires", "It has expired"])
            await expect(page.get_by_role("textbox")).to_have_count(0)
            await check_page(visit)


@pytest.fixture(scope="module")
def shared_app(starts_server: None, built: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[App]:
    with running_app(built, tmp_path_factory.mktemp("shared")) as running:
        yield running


async def test_unread_messages_stay_unread_until_the_user_has_scrolled_to_them(
    browser: Browser, shared_app: App
) -> None:
    async with visiting(browser) as visit, AdminClient(shared_app.server.http_url, TOKEN) as admin:

        async def send(first: int, last: int) -> None:
            for number in range(first, last + 1):
                await admin.send_message("Busy", GROUP, text_payload(f"<{number}>"), from_uid="bob")

        async def expect_list_at(number: int, unread: int) -> None:
            await expect(message(page, f"<{number}>")).to_be_in_viewport()
            await expect(button(page, "Latest messages")).to_be_visible()
            await expect(page).to_have_title(f"({unread}) #Busy · Team chat")

        await admin.create_channel("Busy", subscribers=["ivan", "bob"])
        await send(1, 120)
        page = await log_in(visit, shared_app, "Ivan")
        await open_chat(page, "Busy")
        await expect_list_at(1, unread=120)
        await expect(page.get_by_text("New messages", exact=True)).to_be_in_viewport()

        # The next page continues where the user has read to.
        shown = await texts(page).count()
        await button(page, "Show newer messages").scroll_into_view_if_needed()
        await expect(page).to_have_title(f"({120 - shown}) #Busy · Team chat")
        await button(page, "Show newer messages").click()
        await expect_list_at(shown + 1, unread=120 - shown)
        await button(page, "Latest messages").click()
        await expect(message(page, "<120>")).to_be_in_viewport()
        await expect(page).to_have_title("#Busy · Team chat")

        # Messages arrive while the open chat is in a hidden tab.
        await page.evaluate(SET_HIDDEN, True)
        await send(121, 160)
        await expect(message(page, "<160>")).to_be_attached()
        await page.evaluate(SET_HIDDEN, False)
        await expect_list_at(121, unread=40)
        await button(page, "Latest messages").click()
        await expect(page).to_have_title("#Busy · Team chat")

        # They arrive while the page is closed, which then starts with its stored messages.
        await wait_until_stored(page, "<160>")
        address = page.url
        await page.goto("about:blank")
        await admin.user_call("ivan", "read", {"channel_id": "Busy", "channel_type": GROUP, "seq": 160})
        await send(161, 280)
        await page.goto(address)
        await expect_list_at(161, unread=120)

        # The user reads on another device, so the stored read position is out of date.
        await wait_until_stored(page, "<280>")
        await page.goto("about:blank")
        await admin.user_call("ivan", "read", {"channel_id": "Busy", "channel_type": GROUP, "seq": 210})
        await page.goto(address)
        await expect_list_at(211, unread=70)
        assert visit.complaints == []


async def test_mentions_follow_punctuation_and_are_limited(browser: Browser, shared_app: App) -> None:
    async with visiting(browser) as visit, AdminClient(shared_app.server.http_url, TOKEN) as admin:
        page = await log_in(visit, shared_app, "Erin")
        many = [f"u{number}" for number in range(10_000)]
        for words, marked, mention in (
            ("谢谢，@Bob (@carol) 请看@小明。@bob", 4, {"uids": ["bob", "carol", "小明"]}),
            ("zoë@example.com http://127.0.0.1/@bob，@all", 1, {"uids": [], "all": 1}),
            (" ".join(f"@{uid}" for uid in many), 100, {"uids": many[:100]}),
        ):
            await say(page, words)
            last = page.get_by_role("article").last
            await expect(last.locator(".text")).to_have_text(words)
            await expect(last).to_contain_text("Sent")
            await expect(last.locator("mark")).to_have_count(marked)
            stored = (await admin.user_call("erin", "history", GENERAL))["messages"][-1]
            assert json.loads(base64.b64decode(stored["payload"]))["mention"] == mention


async def test_names_reverse_no_text_and_a_blocked_users_mention_marks_no_chat(
    browser: Browser, shared_app: App
) -> None:
    override = "\N{RIGHT-TO-LEFT OVERRIDE}"
    troll = f"{override}ecila"
    async with visiting(browser) as visit, AdminClient(shared_app.server.http_url, TOKEN) as admin:
        page = await log_in(visit, shared_app, "Rita")
        await admin.create_channel("mirror", subscribers=["rita", troll])
        await admin.set_data("mirror", GROUP, {"name": f"mirror{override}", "topic": override})
        content = {"type": 8, "url": "/files/none", "name": f"photo{override}gpj.exe", "mention": {"uids": ["rita"]}}
        await admin.send_message("mirror", GROUP, b'{"type": 1, "content": "welcome"}')
        await admin.send_message("mirror", GROUP, json.dumps(content).encode(), from_uid=troll)
        link = page.get_by_role("link", name="mirror")
        await expect(link.locator(".badge")).to_have_text("@ 2 unread")
        for call, badge in {"block": "1 unread", "unblock": "@ 2 unread"}.items():
            await admin.user_call("rita", call, {"uid": troll}, grants=["block"])
            await expect(link.locator(".badge")).to_have_text(badge)

        await link.click()
        await page.get_by_role("article").filter(has_text="gpj.exe").hover()
        await button(page, "Reply").click()
        await button(page, "Members").click()
        await expect(page.get_by_role("group")).to_contain_text(["Rita", "ecila"])
        await expect(page.get_by_role("article").last).to_contain_text("gpj.exe")
        assert override not in await page.content()


async def test_keys_of_an_input_method_neither_send_nor_close(browser: Browser, shared_app: App) -> None:
    async with visiting(browser) as visit:
        page = await log_in(visit, shared_app, "Frank")
        await button(page, "Members").click()
        field = page.get_by_label("Message", exact=True)
        await field.fill("你好")
        # Safari reports the key with the code 229 after the composition has ended.
        for fields in ({"keyCode": 229}, {"isComposing": True}):
            await field.dispatch_event("keydown", {"key": "Enter", **fields})
            await page.get_by_label("First name").dispatch_event("keydown", {"key": "Escape", **fields})
        await field.press_sequentially("!")
        await field.press("Enter")
        await expect(message(page, "你好")).to_contain_text("你好!")
        await expect(page.get_by_label("First name")).to_be_visible()


async def test_only_an_ended_login_shows_the_login_form(browser: Browser, shared_app: App) -> None:
    async with visiting(browser, forgiven=["50[23].*/api/", "401.*/api/session"]) as visit:
        page = visit.page

        async def fail(route: Route) -> None:
            await route.fulfill(status=502, body="Bad Gateway")

        await page.context.request.post(f"{shared_app.url}/api/login", data={"name": "Grace"})
        for start in (lambda: page.goto(shared_app.url), page.reload):  # without a stored account, and with one
            await page.route("**/api/session", fail, times=1)
            async with page.expect_response(lambda response: response.status == 502):
                await start()
            await expect(page.get_by_role("status", include_hidden=True)).to_be_empty()

        # The cookie is now that of another user, and then gone.
        await page.context.request.post(f"{shared_app.url}/api/login", data={"name": "Heidi"})
        await page.reload()
        await expect(page.get_by_role("navigation").locator("footer")).to_contain_text("Heidi")
        await page.context.clear_cookies()
        await page.reload()
        await expect(page.get_by_label("Your first name")).to_be_visible()
        assert visit.complaints == []
