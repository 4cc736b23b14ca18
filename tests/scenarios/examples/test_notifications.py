"""The recipes of push.md for e-mail and Web Push, with a real server and the page's own code."""

import asyncio
import contextlib
import json
import re
import runpy
import smtplib
import sqlite3
import time
from collections.abc import AsyncIterator
from typing import Any

import dotenv
import pytest
import pytest_asyncio
from playwright.async_api import Browser, expect

from tests.scenarios.demo_page import line
from tests.scenarios.examples.notifying_app import (
    PUSH_SERVICE_README,
    Device,
    NotifyingApp,
    block_with,
    new_name,
    notifying_app,
)
from tests.scenarios.examples.subscribed_browser import subscribed_browser
from tests.scenarios.push.vendors import Reply
from tests.support.binary_client import connect
from tests.support.browser import browsing
from tests.support.pages import Block
from tests.support.waiting import until
from wukong.client import ChannelType, sign_token

pytestmark = [pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="session")]
GROUP = ChannelType.GROUP
SUBJECT = "Alice Adams wrote to you"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def app(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[NotifyingApp]:
    async with notifying_app(tmp_path_factory.mktemp("app")) as running:
        yield running


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def chromium() -> AsyncIterator[Browser]:
    async with browsing(has_notifications=True) as browser:
        yield browser


def stored_endpoints(app: NotifyingApp, uid: str) -> set[str]:
    with contextlib.closing(sqlite3.connect(app.place.folder / "push.sqlite")) as database:
        return {each for (each,) in database.execute("SELECT endpoint FROM devices WHERE uid = ?", [uid])}


async def next_push(app: NotifyingApp, device: Device, group: str, text: str, **fields: Any) -> Any:
    await app.send(group, text, **fields)
    await until(lambda: text in app.push.texts(device))
    return app.push.contents(device)[-1]


# -- who is notified --


async def test_ten_texts_cause_one_mail_and_none_in_a_muted_chat_until_a_mention(app: NotifyingApp) -> None:
    bob, carol = new_name("bob"), new_name("carol")
    bobs, carols, group = await app.add_device(bob), await app.add_device(carol), await app.create_group(bob, carol)
    await app.admin.set_conversation(carol, group, GROUP, muted=True)
    started = time.time()
    for number in range(1, 11):
        await app.send(group, f"text {number}")
    periods = int(time.time()) - int(started) + 1
    await until(lambda: "text 10" in app.push.texts(bobs))
    assert len(app.push.texts(bobs)) <= periods

    await next_push(app, bobs, group, "@Carol 你好", mention={"uids": [carol]})
    await until(lambda: app.smtp.mails[carol])
    assert [subject for subject, _ in app.smtp.mails[bob]] == [SUBJECT]
    assert app.smtp.mails[carol] == [(SUBJECT, "@Carol 你好")]
    assert app.push.texts(carols) == ["@Carol 你好"]
    assert "alice wrote 'text 10'" in app.place.logs(), "the app still gets its other event"


async def test_a_connected_user_is_notified_but_not_of_a_blocked_sender(app: NotifyingApp) -> None:
    bob = new_name("bob")
    device, group = await app.add_device(bob), await app.create_group(bob, "troll")
    await app.admin.block(bob, "troll")
    secret = dotenv.dotenv_values(app.place.folder / "backend.env")["WK_WUKONG_TOKENSECRET"] or ""
    async with connect(app.place.moved("127.0.0.1:5100"), bob, token=sign_token(secret, bob), ack="received"):
        await app.send(group, "boo", from_uid="troll")
        await until(lambda: ("Somebody wrote to you", "boo") in app.smtp.mails["alice"])
        await next_push(app, device, group, "noon?")
    assert app.push.texts(device) == ["noon?"]


async def test_what_was_read_or_recalled_while_the_back_end_was_down_is_not_pushed(app: NotifyingApp) -> None:
    bob = new_name("bob")
    device = await app.add_device(bob)
    read, recalled, missed = [await app.create_group(bob) for _ in range(3)]
    await asyncio.to_thread(app.place.end_last)
    await app.send(read, "read")
    message_id = await app.send(recalled, "recalled")
    await app.send(missed, "missed")
    await app.admin.clear_unread(bob, read, GROUP)
    await app.admin.user_call(
        "alice", "recall", {"channel_id": recalled, "channel_type": 2, "message_id": f"{message_id}"}
    )
    await app.start_back_end()
    await until(lambda: "missed" in app.push.texts(device))
    await app.wait_for_events()
    assert app.push.texts(device) == ["missed"]


# -- failures --


async def test_failing_devices_and_a_failing_mail_repeat_no_push(app: NotifyingApp) -> None:
    bob, carol = new_name("bob"), new_name("carol")
    failing, redirecting, gone, unknown, working = [await app.add_device(bob) for _ in range(5)]
    bad_keys = app.push.create_device() | {"keys": {"p256dh": "x"}}
    assert await app.subscribe(bob, bad_keys) == 200
    carols = await app.add_device(carol)
    redirect = Reply(307, headers={"Location": app.unlisted.create_device()["address"]})
    for device, reply in ((failing, Reply(503)), (redirecting, redirect), (gone, Reply(410)), (unknown, Reply(404))):
        app.push.replies[device["address"]].append(reply)
    await app.wait_for_events()
    app.smtp.failures_left = 2

    longest = "😀" * 200
    await app.send(await app.create_group(bob, carol), longest)
    await until(lambda: app.smtp.mails[bob] and app.smtp.mails[carol])
    assert app.smtp.mails[bob] == app.smtp.mails[carol] == [(SUBJECT, longest)]
    assert app.push.texts(working) == app.push.texts(carols) == [longest]
    assert app.push.texts(failing) == []
    assert app.unlisted.request_count == 0
    assert stored_endpoints(app, bob) == {each["address"] for each in (failing, redirecting, working, bad_keys)}
    assert len(app.push.tokens) <= 2, "one signature an hour"


async def test_a_repeated_event_causes_no_second_mail(app: NotifyingApp) -> None:
    bob, send_mail = new_name("bob"), runpy.run_path(str(app.place.folder / "mail.py"))["send_mail"]
    for key in ("1", "1", "2"):
        await asyncio.to_thread(send_mail, f"{bob}@example.com", SUBJECT, key, key=key)
    assert app.smtp.mails[bob] == [(SUBJECT, "1"), (SUBJECT, "2")]


async def test_a_mail_that_the_server_confirms_slowly_is_not_repeated(
    app: NotifyingApp, monkeypatch: pytest.MonkeyPatch
) -> None:
    bob, send_mail = new_name("bob"), runpy.run_path(str(app.place.folder / "mail.py"))["send_mail"]
    await app.wait_for_events()
    monkeypatch.setattr(app.smtp, "check_time_s", 6)
    for _ in range(2):
        with contextlib.suppress(smtplib.SMTPServerDisconnected):
            await asyncio.to_thread(send_mail, f"{bob}@example.com", SUBJECT, "hi", key="1")
    assert app.smtp.mails[bob] == [(SUBJECT, "hi")]


@pytest.mark.parametrize(
    "name", ["Ann\r\nBcc: x@example.com", "Ann\u2028\x0bB", "=?utf-8?q?Ann=0ABcc:_x?=", "安" * 300]
)
async def test_any_name_gives_a_mail_with_a_date_an_id_and_no_other_header(app: NotifyingApp, name: str) -> None:
    bob, send_mail = new_name("bob"), runpy.run_path(str(app.place.folder / "mail.py"))["send_mail"]
    await app.wait_for_events()
    await asyncio.to_thread(send_mail, f"{bob}@example.com", f"{name} wrote to you", "hi", key="5be1")
    mail = app.smtp.last_mail
    assert mail["Subject"].endswith(" wrote to you") and mail["Bcc"] is None
    assert mail["Message-ID"] == "<5be1@example.com>" and mail["Date"].datetime


async def test_only_a_temporary_rejection_of_an_address_fails_the_request(app: NotifyingApp) -> None:
    send_mail = runpy.run_path(str(app.place.folder / "mail.py"))["send_mail"]
    app.smtp.recipient_replies = {
        b"RCPT TO:<GONE@EXAMPLE.COM>": b"550 no\r\n",
        b"RCPT TO:<FULL@EXAMPLE.COM>": b"452 no\r\n",
    }
    for uid in ("gone", "other@example.org, gone", "gone\nBcc: other"):
        await asyncio.to_thread(send_mail, f"{uid}@example.com", SUBJECT, "hi", key=uid)
    assert not app.smtp.mails["gone"] and not app.smtp.mails["other"]
    with pytest.raises(smtplib.SMTPRecipientsRefused):
        await asyncio.to_thread(send_mail, "full@example.com", SUBJECT, "hi", key="full")


async def test_only_ten_endpoints_of_known_push_services_are_stored_for_a_user(app: NotifyingApp) -> None:
    bob, device = new_name("bob"), app.push.create_device()
    assert await app.subscribe("", device) == 401
    allowed, other = app.push.url, app.unlisted.url.removeprefix("https://")
    for endpoint in (f"https://{other}/a", f"{allowed}@{other}/a", f"https://{other}/{allowed}/a"):
        assert await app.subscribe(bob, device | {"address": endpoint}) == 400
    devices = [await app.add_device(bob) for _ in range(11)]
    assert stored_endpoints(app, bob) == {each["address"] for each in devices[1:]}


async def test_the_pattern_of_endpoints_matches_only_the_hosts_of_the_browsers_makers() -> None:
    [definition] = re.findall(r"^ENDPOINT = (.*?^\))", block_with("ENDPOINT =").text, re.MULTILINE | re.DOTALL)
    matches = eval(definition).fullmatch
    for host in ("fcm.googleapis.com", "updates.push.services.mozilla.com", "web.push.apple.com"):
        assert matches(f"https://{host}/send/a:b?token=%2b")
        assert not matches(f"http://{host}/a")
        for other in (f"{host}.example.com", f"{host}@example.com", f"{host}:8443", f"example.com\\.{host}"):
            assert not matches(f"https://{other}/a")


@pytest.mark.usefixtures("probes_default_ports")
async def test_the_events_of_the_service_for_native_apps_fit_the_same_configuration(app: NotifyingApp) -> None:
    ours, theirs = block_with("focusEvents").text, block_with("focusEvents", PUSH_SERVICE_README).text
    assert theirs.startswith(ours.rstrip("]\n"))
    (app.place.folder / "native.yaml").write_text((app.place.folder / "wk.yaml").read_text().replace(ours, theirs))
    await asyncio.to_thread(app.place.do, Block("sh", ("run",), "wukong config check native.yaml", 0))


# -- the browser --


async def test_the_browser_shows_one_notification_per_chat_and_a_click_opens_it(
    app: NotifyingApp, chromium: Browser
) -> None:
    bob = new_name("bob")
    lunch, work = await app.create_group(bob), await app.create_group(bob)
    async with subscribed_browser(chromium, app, bob) as browser:
        await app.send(lunch, "noon?")
        await app.send(work, "<b>done</b>")
        await until(lambda: len(app.push.texts(browser.device)) == 2)
        pushes = {each["text"]: each for each in app.push.contents(browser.device)}
        await browser.delay_closing()
        await browser.deliver(pushes["noon?"], ("Alice Adams", "noon?"))
        await browser.deliver(pushes["<b>done</b>"], ("Alice Adams", "noon?"), ("Alice Adams", "<b>done</b>"))
        newer = await next_push(app, browser.device, lunch, "or one?")
        await browser.deliver(newer, ("Alice Adams", "or one?"), ("Alice Adams", "<b>done</b>"))

        await browser.open(await browser.click("or one?"))
        await expect(line(browser.page.locator("wukong-inbox"), "or one?")).to_be_visible()
        await browser.expect_shown()
        for _ in range(2):
            await browser.deliver("not a message", ("New message", ""))

        manifest = await browser.devtools.send("Page.getAppManifest")
        assert (manifest["errors"], json.loads(manifest["data"])["display"]) == ([], "standalone")


async def test_a_photo_is_called_so_and_replaces_the_notification_in_a_browser_without_tags(
    app: NotifyingApp, chromium: Browser
) -> None:
    bob = new_name("bob")
    group = await app.create_group(bob)
    async with subscribed_browser(chromium, app, bob) as browser:
        await browser.ignore_tags()
        photo = await next_push(app, browser.device, group, "IMG_4102.jpg", type=2)
        await browser.deliver(photo, ("Alice Adams", "Photo"))
        await browser.deliver(await next_push(app, browser.device, group, "nice?"), ("Alice Adams", "nice?"))
        for _ in range(2):
            await browser.deliver("not a message", ("New message", ""))
    assert app.smtp.mails[bob] == [(SUBJECT, "Photo")]


async def test_a_logout_ends_the_pushes_of_only_that_browser(app: NotifyingApp, chromium: Browser) -> None:
    bob = new_name("bob")
    phone, group = await app.add_device(bob), await app.create_group(bob)
    async with subscribed_browser(chromium, app, bob) as browser:
        await browser.deliver(await next_push(app, browser.device, group, "noon?"), ("Alice Adams", "noon?"))
        await browser.page.evaluate("async () => (await import('/notifications.js')).unsubscribe()")
        await browser.expect_shown()
        await next_push(app, phone, group, "or one?")
        await until(lambda: stored_endpoints(app, bob) == {phone["address"]})


async def test_a_shared_computer_shows_no_text_of_the_previous_user(app: NotifyingApp, chromium: Browser) -> None:
    bob, carol = new_name("bob"), new_name("carol")
    async with subscribed_browser(chromium, app, bob) as browser:
        push = await next_push(app, browser.device, await app.create_group(bob), "a secret")
        await browser.deliver(push, ("Alice Adams", "a secret"))
        await browser.log_in(carol)
        await browser.deliver(push, ("New message", ""))
        await browser.open(f"/?uid={carol}")
        await until(lambda: stored_endpoints(app, carol) and not stored_endpoints(app, bob))


async def test_an_expired_login_hides_the_texts_and_ends_the_subscription(app: NotifyingApp, chromium: Browser) -> None:
    bob = new_name("bob")
    group = await app.create_group(bob)
    async with subscribed_browser(chromium, app, bob) as browser:
        push = await next_push(app, browser.device, group, "a secret")
        await browser.deliver(push, ("Alice Adams", "a secret"))
        await browser.page.context.clear_cookies()
        await browser.deliver(push, ("New message", ""))
        await app.send(group, "another secret")
        await until(lambda: not stored_endpoints(app, bob))
