"""The recorder of voice messages, with Chromium's fake microphone."""

import re
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import button
from tests.scenarios.elements_site import Site, open_site, serving
from tests.support.browser import AWAY, PHONE
from tests.support.files import file_settings
from tests.support.server import ServerProcess

pytestmark = pytest.mark.timeout(240)
RECORD, SEND, DISCARD = "Record a voice message", "Send the voice message", "Discard the recording"
# The page gets the real microphone after `permission` has resolved, and its clock is `skippedMs` ahead.
WATCH_MICROPHONE = """(inbox) => {
    inbox.features = "voice";
    Object.assign(window, { tracks: [], permission: undefined, skippedMs: 0 });
    const { mediaDevices } = navigator;
    const [open, now] = [mediaDevices.getUserMedia.bind(mediaDevices), performance.now.bind(performance)];
    performance.now = () => now() + skippedMs;
    mediaDevices.getUserMedia = async (constraints) => {
        await permission;
        const stream = await open(constraints);
        tracks.push(...stream.getTracks());
        return stream;
    };
}"""
READ_DURATION = """(url) => new Promise((resolve, reject) => {
    const audio = Object.assign(new Audio(url), { onloadedmetadata: () => resolve(audio.duration), onerror: reject });
})"""
HIDE_PAGE = """Object.defineProperty(document, "visibilityState", { value: "hidden", configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
    delete document.visibilityState"""


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    directory = tmp_path_factory.mktemp("recorder")
    with serving(directory, files=file_settings(dir=str(directory / "files"))) as server:
        yield server


@pytest_asyncio.fixture(loop_scope="session")
async def site(node: ServerProcess, browser: Browser) -> AsyncIterator[Site]:
    async with open_site(node, browser) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="session")
async def ann(site: Site) -> Locator:
    await site.post(site.ben, "Is it fixed?")
    inbox = await site.visit(site.ann, size=PHONE, forgiven=[AWAY, "ERR_INTERNET_DISCONNECTED"])
    await expect(inbox.locator(".attach")).to_be_visible()
    await expect(button(inbox, RECORD)).to_have_count(0)
    await inbox.evaluate(WATCH_MICROPHONE)
    return inbox


async def wait_for_seconds(inbox: Locator, count: int) -> None:
    await expect(inbox.get_by_role("timer")).to_have_text(re.compile(f"0:(0[{count}-9]|[1-5]\\d)"))


async def record(inbox: Locator) -> None:
    await button(inbox, RECORD).click()
    await wait_for_seconds(inbox, 1)


async def expect_released(inbox: Locator, count: int) -> None:
    """Wait until the page has opened the microphone this often, and has released it each time."""
    await inbox.page.wait_for_function(
        "(count) => tracks.length === count && tracks.every((each) => each.readyState === 'ended')", arg=count
    )


async def wait_for_content(inbox: Locator, seq: int) -> dict[str, Any]:
    found = await inbox.page.wait_for_function(
        "(seq) => inbox.chat.messages.find((each) => each.messageSeq === seq)?.content", arg=seq
    )
    content: dict[str, Any] = await found.json_value()
    return content


async def test_a_reply_is_recorded_by_keyboard_beside_a_typed_text(site: Site, ann: Locator) -> None:
    keyboard = ann.page.keyboard
    await button(ann, "Message actions").press("Enter")
    await ann.get_by_role("menuitem", name="Reply", exact=True).click()
    await keyboard.type("half a sent")
    await keyboard.press("Tab")
    await keyboard.press("Enter")
    await expect(button(ann, SEND)).to_be_focused()
    await expect(ann.locator(".recorder").get_by_role("status")).to_have_text("Recording…")
    await expect(ann.get_by_role("button", name="Send")).to_have_count(1)
    await site.check_accessibility()
    await wait_for_seconds(ann, 4)
    await keyboard.press("Enter")

    content = await wait_for_content(ann, 2)
    assert (content["type"], content["media_type"], content["name"]) == (8, "audio/webm", "Voice message.webm")
    assert content["reply"]["message_seq"] == 1
    assert content["size"] / content["second"] * 60 < 300_000
    assert abs(await ann.page.evaluate(READ_DURATION, content["url"]) - content["second"]) < 1.5
    await expect(ann.locator("textarea")).to_have_value("half a sent")
    await expect(ann.locator("textarea")).to_be_focused()
    await expect(button(ann, "Send")).to_be_visible()
    await expect_released(ann, 1)

    await record(ann)
    await keyboard.press("Escape")
    await expect(ann.locator(".recorder")).to_have_count(0)
    await expect_released(ann, 2)
    await expect(ann.locator(".message")).to_have_count(2)


async def test_an_interruption_releases_the_microphone_and_keeps_the_recording_for_its_chat(
    site: Site, ann: Locator
) -> None:
    interruptions = [
        (HIDE_PAGE, ""),
        ("tracks.at(-1).dispatchEvent(new Event('ended'))", ""),
        ("inbox.style.opacity = 0", "inbox.style.opacity = 1"),
        ("inbox.remove()", "document.querySelector('main').append(inbox)"),
        ("inbox.features = ''", "inbox.features = 'voice'"),
    ]
    for count, (interrupt, restore) in enumerate(interruptions, 1):
        await record(ann)
        await ann.page.evaluate(f"() => {{ {interrupt} }}")
        await expect_released(ann, count)
        await ann.page.evaluate(f"() => {{ {restore} }}")
        await expect(ann.locator(".recorder")).to_contain_text("Recording stopped")
        await button(ann, DISCARD).click()

    await record(ann)
    await ann.evaluate("(inbox, channel) => { Object.assign(inbox, { channel, channelType: 1 }) }", site.ben)
    await expect_released(ann, len(interruptions) + 1)
    await expect(ann.locator(".recorder")).to_have_count(0)
    await ann.evaluate("(inbox, channel) => { Object.assign(inbox, { channel, channelType: 2 }) }", site.team)
    await button(ann, SEND).dblclick()
    assert (await wait_for_content(ann, 2))["second"] >= 1
    await expect(ann.locator(".message")).to_have_count(2)


async def test_a_recording_stops_after_five_minutes_and_waits_for_the_connection(ann: Locator) -> None:
    await ann.page.evaluate("client.pause()")
    await ann.page.context.set_offline(True)
    await record(ann)
    await ann.page.evaluate("skippedMs = 300_000")
    await expect(ann.locator(".recorder")).to_contain_text("5:00Stopped after 5 minutes")
    await expect_released(ann, 1)
    await button(ann, SEND).click()
    await expect(ann.locator(".message.sending")).to_have_count(1)
    await ann.page.context.set_offline(False)
    await ann.page.evaluate("client.resume()")
    assert (await wait_for_content(ann, 2))["second"] == 300


async def test_a_late_permission_a_mute_and_a_logout_leave_the_microphone_off(site: Site, ann: Locator) -> None:
    for count, leave in enumerate((button(ann, DISCARD).click, lambda: ann.evaluate("(inbox) => inbox.remove()")), 1):
        await ann.page.evaluate("void (permission = new Promise((resolve) => (window.permit = resolve)))")
        await button(ann, RECORD).click()
        await expect(ann.locator(".recorder")).to_contain_text("Waiting for the microphone…")
        await leave()
        await ann.page.evaluate("permit()")
        await expect_released(ann, count)
    await ann.page.evaluate("document.querySelector('main').append(inbox)")

    await record(ann)
    await site.admin.set_rules(site.team, post="moderators")
    await expect_released(ann, 3)
    await expect(button(ann, RECORD)).to_have_count(0)
    await site.admin.set_rules(site.team, post="members")
    await button(ann, DISCARD).click()

    await record(ann)
    await ann.page.evaluate("client.stop()")
    await expect_released(ann, 4)


async def test_safari_records_mp4_although_it_offers_webm(ann: Locator) -> None:
    await ann.page.evaluate("void Object.defineProperty(navigator, 'vendor', { value: 'Apple Computer, Inc.' })")
    await record(ann)
    await button(ann, SEND).click()
    content = await wait_for_content(ann, 2)
    assert (content["media_type"], content["name"]) == ("audio/mp4", "Voice message.m4a")


async def test_a_recording_pauses_a_playing_voice_message(ann: Locator) -> None:
    await record(ann)
    await button(ann, "Send the voice message").click()
    await wait_for_content(ann, 1)
    await ann.locator("audio").evaluate("(audio) => Object.assign(audio, { loop: true }).play()")
    await record(ann)
    await expect(ann.locator("audio")).to_have_js_property("paused", True)


async def test_a_refused_recording_returns_to_the_draft(site: Site, ann: Locator) -> None:
    await ann.evaluate("(inbox) => { (inbox.client = createClient(client.uid)).start() }")
    await record(ann)
    await site.call("/channel/blacklist_add", uids=[site.ann])
    await button(ann, SEND).click()
    await expect(ann.get_by_role("alert")).to_have_text("You are blocked in this chat.")
    await site.call("/channel/blacklist_remove", uids=[site.ann])
    await button(ann, SEND).click()
    assert (await wait_for_content(ann, 2))["second"] >= 1


async def test_a_page_that_cannot_record_names_the_cause(site: Site, ann: Locator) -> None:
    refusal = "(permission = Promise.reject(new DOMException('', '%s'))).catch(() => {})"
    causes = {
        "The microphone is blocked": refusal % "NotAllowedError",
        "No microphone": refusal % "NotFoundError",
        "Another app": refusal % "NotReadableError",
        "cannot record": "delete window.MediaRecorder",
        "only on pages with https": "Object.defineProperty(window, 'isSecureContext', { value: false })",
    }
    for text, cause in causes.items():
        await ann.page.evaluate(f"() => {{ {cause} }}")
        await button(ann, RECORD).press("Enter")
        await expect(ann.get_by_role("alert")).to_contain_text(text)
        await expect(button(ann, RECORD)).to_be_focused()
    await site.check_accessibility()
