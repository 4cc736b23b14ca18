"""Covers, the viewer and players in the elements: what a reader sees, and what their browser loads."""

import asyncio
import struct
import zlib
from typing import Any

import pytest
from playwright.async_api import expect

from tests.scenarios.demo_page import button
from tests.scenarios.elements_site import Site, wait_for_frames
from tests.scenarios.pages.test_element_files import (  # noqa: F401
    VIDEO,
    ann,
    change,
    make_silence,
    node,
    site,
    store,
    upload,
)
from tests.support.browser import PHONE, TIMEOUT_S
from tests.support.driven_page import ESCAPE, LEFT, DrivenPage

# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)
VIEWED = "all('.viewed img:not(.cover)').map((each) => [each.alt, each.naturalWidth])"
VIEWED_WIDTH = "Math.round(all('.viewed .sheet')[0].getBoundingClientRect().width)"


def make_png(width: int, height: int) -> bytes:
    def chunk(data: bytes) -> bytes:
        return struct.pack(">I", len(data) - 4) + data + struct.pack(">I", zlib.crc32(data))

    header = b"IHDR" + struct.pack(">IIBBBBB", width, height, 8, 0, 0, 0, 0)
    pixels = b"IDAT" + zlib.compress(bytes((width + 1) * height))
    return b"\x89PNG\r\n\x1a\n" + chunk(header) + chunk(pixels) + chunk(b"IEND")


async def upload_photo(site: Site, name: str, width: int, height: int) -> dict[str, Any]:
    """Return the content of a picture whose cover is 10 pixels wide."""
    cover = await upload(site, "cover.png", "image/png", make_png(10, 10))
    picture = await upload(site, name, "image/png", make_png(width, height))
    return picture | {"type": 2, "width": width, "height": height, "cover": cover["url"]}


async def expect_downloads(site: Site, names: set[str]) -> None:
    deadline = asyncio.get_running_loop().time() + TIMEOUT_S
    while site.open_downloads != names:
        assert asyncio.get_running_loop().time() < deadline, site.open_downloads
        await asyncio.sleep(0.05)


async def test_bubbles_load_covers_and_the_viewer_zooms_scrolls_and_loads_only_its_picture(
    site: Site, ann: DrivenPage
) -> None:
    sizes = {"unseen.png": (300, 200), "long.png": (600, 6000), "photo.png": (400, 300)}
    await site.post(site.ben, *[await upload_photo(site, name, *size) for name, size in sizes.items()])
    await ann.expect("all('.preview img').map((each) => each.naturalWidth)", [10, 10, 10])
    await ann.evaluate("all('.log')[0].scrollTo(0, 1e6)")
    await ann.click(".preview")
    await ann.expect(VIEWED, [["photo.png", 400]])
    await ann.type("++")
    await ann.expect(VIEWED_WIDTH, 900)
    await ann.type(f"0{LEFT}")
    await ann.expect(VIEWED, [["long.png", 600]])
    await ann.expect(
        f"[{VIEWED_WIDTH}, all('.viewed')[0].scrollHeight, all('.viewed')[0].getBoundingClientRect().x]", [600, 6000, 0]
    )
    assert (
        await ann.evaluate("performance.getEntriesByType('resource').some(({ name }) => /unseen/.test(name))") is False
    )

    await change(site, site.ben, "recall", 1)
    await ann.expect("[all('.slide').length, all('.slides')[0].scrollLeft]", [2, 0])
    await ann.evaluate("all('.slides')[0].scrollBy(innerWidth * 0.8, 0)")
    await ann.expect(VIEWED, [["photo.png", 400]])
    await ann.type(ESCAPE)
    await ann.expect("[all('dialog').length, inbox.shadowRoot.activeElement?.firstChild.alt]", [0, "photo.png"])


async def test_downloads_begin_near_the_screen_and_end_with_their_row_the_viewer_and_the_chat(site: Site) -> None:
    site.files["cover"] = make_png(10, 10)
    texts = [f"number {number}" for number in range(40)]
    covered = {"type": 2, "url": "/files/slow-photo", "cover": "/files/cover", "name": "photo"}
    await site.post(site.ann, {"type": 2, "url": "/files/slow-old"}, *texts, {"type": 2, "url": "/files/slow"}, covered)
    inbox = await site.visit(site.ann)
    await expect_downloads(site, {"slow"})
    await button(inbox, "photo").click()
    await expect_downloads(site, {"slow", "slow-photo"})
    await expect(inbox.locator(".viewed .cover")).to_have_js_property("naturalWidth", 10)
    await button(inbox, "Close").click()
    await expect_downloads(site, {"slow"})
    # The chat may still lack its older messages, and keeps its position when they arrive.
    await inbox.locator(".log").evaluate("(log) => log.scrollTo(0, 0)")
    await expect(inbox.locator(".message")).to_have_count(len(texts) + 3)
    await inbox.locator(".log").evaluate("(log) => log.scrollTo(0, 0)")
    await expect_downloads(site, {"slow-old"})
    await inbox.evaluate("(inbox) => { inbox.channel = null }")
    await expect_downloads(site, set())


@pytest.mark.parametrize("ann", ["webkit"], indirect=True)
async def test_webkit_cannot_end_a_download_so_it_begins_only_three(site: Site, ann: DrivenPage) -> None:
    site.files["quick"] = make_png(10, 10)
    names = ["quick"] * 4 + [f"slow-{number}" for number in range(5)]
    await site.post(site.ann, *({"type": 2, "url": f"/files/{name}", "width": 1, "height": 1} for name in names))
    await ann.expect("['img', 'img[data-loaded]', 'img[src*=slow]'].map((each) => all(each).length)", [9, 4, 3])
    await expect_downloads(site, {"slow-0", "slow-1", "slow-2"})


async def test_fingers_and_the_wheel_zoom_the_picture_and_not_the_page(site: Site) -> None:
    await site.post(site.ben, *[await upload_photo(site, name, 780, 600) for name in ("first.png", "second.png")])
    inbox = await site.visit(site.ann, size=PHONE)
    page, sheet = inbox.page, inbox.locator(".viewed .sheet")
    session = await page.context.new_cdp_session(page)
    await session.send("Emulation.setTouchEmulationEnabled", {"enabled": True})

    async def touch(*steps: list[int]) -> None:
        for index, places in enumerate([*steps, []]):
            kind = "touchStart" if index == 0 else "touchMove" if places else "touchEnd"
            points = [{"x": x, "y": 420, "id": number} for number, x in enumerate(places)]
            await session.send("Input.dispatchTouchEvent", {"type": kind, "touchPoints": points})

    await button(inbox, "second.png").click()
    await touch([150, 250], [125, 275], [100, 300])
    await expect(sheet).to_have_js_property("offsetWidth", 780)
    assert await page.evaluate("visualViewport.scale") == 1
    await site.check_accessibility()
    await sheet.dblclick()
    await expect(sheet).to_have_js_property("offsetWidth", 390)
    await touch(*([x] for x in range(40, 380, 30)))
    await expect(inbox.get_by_role("dialog", name="first.png")).to_be_visible()
    await expect(inbox.locator(".slides")).to_have_js_property("scrollLeft", 0)
    await page.mouse.wheel(0, -300)
    await expect(sheet).to_have_js_property("offsetWidth", 780)


async def test_a_voice_message_shows_its_length_and_seeks_before_it_has_loaded(site: Site, ann: DrivenPage) -> None:
    sound = await upload(site, "a.wav", "audio/wav", make_silence())
    await site.post(site.ben, {"type": 4, "url": sound["url"], "timeTrad": 100})
    await ann.expect("texts('.sound small')", ["1:40"])
    await ann.click(".sound input")
    await ann.expect("/^0:(49|50) . 1:40$/.test(texts('.sound small')) && all('audio')[0].readyState", 0)
    await ann.evaluate("all('audio')[0].muted = true")
    await ann.click(".toggle")
    await ann.expect("/^0:5[1-9]/.test(texts('.sound small')) && all('audio')[0].currentTime > 50")


async def test_a_video_has_its_cover_first_and_a_notice_if_only_its_sound_plays(site: Site) -> None:
    cover = await upload(site, "cover.png", "image/png", make_png(10, 10))
    video = await upload(site, "ball.webm", "video/webm", VIDEO) | {"cover": cover["url"], "second": 240, "size": 2000}
    # To the page, a video in a codec that the browser lacks is a file with only sound.
    await site.post(
        site.ben, video, await upload(site, "a.wav", "audio/wav", make_silence()) | {"media_type": "video/mp4"}
    )
    inbox = await site.visit(site.ann)
    await expect(inbox.locator("video").first).to_have_attribute("poster", cover["url"])
    await expect(inbox.locator(".screen small").first).to_have_text("4:00 · 2 kB")
    await wait_for_frames(inbox)
    assert (
        await inbox.evaluate("() => performance.getEntriesByType('resource').filter(({ name }) => /ball/.test(name))")
        == []
    )
    await button(inbox, "Play a.wav").click()
    await expect(inbox.locator(".load-failure span")).to_have_text("This browser cannot open it.")
    await expect(inbox.locator("a.file")).to_contain_text("a.wav")


async def test_the_viewer_shows_the_chosen_picture_on_a_page_with_css_zoom(site: Site) -> None:
    await site.post(site.ben, *[await upload_photo(site, f"{number}.png", 400, 300) for number in range(5)])
    inbox = await site.visit(site.ann)
    await inbox.evaluate("() => { document.body.style.zoom = 0.8 }")
    await button(inbox, "4.png").click()
    await expect(inbox.get_by_role("dialog", name="4.png").locator(".viewed .sheet")).to_be_in_viewport()
    await inbox.locator(".slides").evaluate("(slides) => slides.scrollTo(slides.clientWidth * 3, 0)")
    await expect(inbox.get_by_role("dialog", name="3.png").locator(".viewed .sheet")).to_be_in_viewport()
