"""wukong-media.js in Chromium, WebKit and Firefox, in a worker and in a page whose policy allows none."""

import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import TestServer
from playwright.async_api import Browser

from tests.scenarios.elements_site import open_site, serving
from tests.support.browser import visiting
from tests.support.engines import ENGINES, Engines
from tests.support.photos import LATITUDE, save_photos
from tests.support.server import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]
SAMPLES = ROOT / "tests/support/media_samples"
POLICIES = {
    "worker": "script-src 'self'; worker-src blob:; require-trusted-types-for 'script'; trusted-types wukong-media",
    "page": "script-src 'self'",
}
CLEAN = {"mayHavePosition": False, "hasPosition": False}

Run = Callable[..., Awaitable[Any]]


async def serve_page(request: web.Request) -> web.Response:
    headers = {"Content-Security-Policy": POLICIES[request.match_info["policy"]]}
    return web.Response(text='<!doctype html><link rel="icon" href="data:">', content_type="text/html", headers=headers)


@contextlib.asynccontextmanager
async def serving_site() -> AsyncIterator[str]:
    app = web.Application()
    for prefix, folder in (("/sdk", ROOT / "sdk/js"), ("/js", ROOT / "tests/scenarios/js"), ("/samples", SAMPLES)):
        app.router.add_static(prefix, folder)
    app.router.add_get("/{policy:worker|page}", serve_page)
    async with TestServer(app) as server:
        yield str(server.make_url("/"))


def call_step(name: str, *arguments: object) -> str:
    return f"import(location.origin + '/js/media-page.mjs').then(() => steps.{name}(...{json.dumps(arguments)}))"


@pytest_asyncio.fixture(scope="module", loop_scope="session", params=ENGINES)
async def run(request: pytest.FixtureRequest, engines: Engines) -> AsyncIterator[Run]:
    """Runs a step of media-page.mjs in a page that allows workers."""
    async with serving_site() as url, engines.opening(request.param, f"{url}worker") as page:
        yield lambda *step: page.evaluate(call_step(*step))


def check_turned_photo(facts: dict[str, Any], size: tuple[int, int]) -> None:
    assert facts.pop("corners") == [["blue", "red", "yellow", "lime"]] * 2
    picture = {"kind": "picture", "name": "IMG_1.JPG", "type": "image/jpeg", "width": size[0], "height": size[1]}
    assert facts == {**CLEAN, **picture, "cover": ["image/jpeg", 420, 560]}


async def test_a_photo_is_shrunk_upright_with_a_cover_and_without_its_position(run: Run) -> None:
    facts = await run("turnedPhoto", "small", 5336, 4002)
    assert facts.pop("share") < 0.2
    check_turned_photo(facts, (1200, 1600))


async def test_a_photo_in_full_size_loses_only_its_position(run: Run) -> None:
    facts = await run("turnedPhoto", "full", 2000, 1500)
    assert 0.999 < facts.pop("share") < 1
    check_turned_photo(facts, (1500, 2000))


async def test_fine_lines_are_shrunk_without_patterns_or_seams(run: Run) -> None:
    width, unevenness = await run("unevenness")
    assert width == 1261
    assert unevenness < 8


async def test_a_pasted_photo_becomes_a_jpeg_unless_a_pixel_is_transparent(run: Run) -> None:
    picture = {**CLEAN, "kind": "picture", "width": 1100, "height": 800}
    jpeg = {"name": "image.jpg", "type": "image/jpeg", "cover": ["image/jpeg", 560, 408]}
    assert await run("pastedPhoto", False) == picture | jpeg
    assert await run("pastedPhoto", True) == picture | {"name": "image.png", "type": "image/png"}


async def test_pictures_keep_their_pixels_and_orientation_when_their_metadata_goes(run: Run) -> None:
    names = [each.name for each in SAMPLES.iterdir() if each.suffix in (".jpg", ".png", ".webp", ".gif", ".avif")]
    assert await run("changedSamples", names) == []


async def test_a_photo_that_the_browser_cannot_decode_names_the_step_that_has_failed(run: Run) -> None:
    for mode, code in (("small", "shrink_failed"), ("full", "cover_failed")):
        facts = await run("undecodablePhoto", mode)
        assert (facts["failure"]["code"], facts["hasPosition"], "cover" in facts) == (code, False, False)


async def test_a_heic_that_the_browser_cannot_decode_is_a_file(run: Run) -> None:
    assert await run("sample", "still.heic") == {**CLEAN, "kind": "file", "name": "still.heic", "type": "image/heic"}


@pytest.mark.parametrize(
    ("name", "size"), [("plain.webm", [64, 48]), ("index-last.mp4", [64, 48]), ("upright.mov", [48, 64])]
)
async def test_a_video_has_its_size_its_length_and_a_cover_after_its_black_beginning(
    run: Run, name: str, size: list[int]
) -> None:
    facts = await run("sample", name)
    assert [facts["width"], facts["height"], facts["second"]] == [*size, 3]
    # WebKit has only the decoders that are installed.
    if name.endswith(".webm") or await run("canPlay", 'video/mp4; codecs="avc1.64000a, mp4a.40.2"'):
        assert facts["corners"] == ["red"] * 4


async def test_a_cover_waits_for_a_frame_that_arrives_after_the_seek_has_ended(browser: Browser) -> None:
    async with serving_site() as url, visiting(browser) as visit:
        await visit.page.goto(f"{url}worker")
        facts = await visit.page.evaluate(call_step("videoWithLateFrames"))
        assert facts.get("corners") == ["red"] * 4


async def test_a_video_that_is_cancelled_while_it_waits_for_a_frame_draws_no_cover(browser: Browser) -> None:
    async with serving_site() as url, visiting(browser) as visit:
        await visit.page.goto(f"{url}worker")
        outcome = await visit.page.evaluate(call_step("videoCancelledBeforeItsFrame"))
        assert outcome == {"error": "AbortError", "drawings": 0}


async def test_a_sound_has_its_length(run: Run) -> None:
    facts = await run("sample", "plain.ogg")
    assert (facts["second"], "width" in facts, "cover" in facts) == (2, False, False)
    # This one states no length, and WebKit leaves out its last second.
    assert (await run("sample", "plain-live.webm"))["second"] in (1, 2)


async def test_a_page_that_forbids_workers_shrinks_photos_itself_unless_its_canvas_lies(browser: Browser) -> None:
    async with serving_site() as url, visiting(browser) as visit:
        await visit.page.goto(f"{url}page")
        facts = await visit.page.evaluate(call_step("turnedPhoto", "small", 3333, 2500))
        assert facts.pop("share") < 0.2
        check_turned_photo(facts, (1200, 1600))

        facts = await visit.page.evaluate(call_step("photoWithFalseCanvas"))
        assert (facts["hasSamePixels"], facts["hasPosition"], "cover" in facts) == (True, False, False)
        assert facts["failure"]["code"] == "shrink_failed"
        assert "fingerprinting" in facts["failure"]["reason"]
        assert len(visit.complaints) == 1, "the policy's report of the first worker"


async def test_the_code_loads_on_first_use_and_after_a_failure_that_the_browser_remembers(
    starts_server: None, browser: Browser, tmp_path: Path
) -> None:
    (photo,) = await save_photos(browser, tmp_path, size=(400, 300))
    send = "(bytes) => inbox.chat.sendFile(new File([new Uint8Array(bytes)], 'a.jpg'), { media: 'small' })"
    with serving(tmp_path) as server:
        async with open_site(server, browser) as site, await browser.new_page(bypass_csp=True) as page:
            requested: list[str] = []
            page.on("request", lambda request: requested.append(request.url))
            # Earlier versions of Chromium fail for this URL until the page is reloaded.
            await page.route("**/wukong-media.js", lambda route: route.abort())
            await page.goto(site.page_url(site.ann))
            await page.wait_for_function("window.inbox?.chat?.isLoaded")
            assert not any("wukong-media" in each for each in requested)

            await page.evaluate(send, list(photo.read_bytes()))
            assert LATITUDE not in site.files["a.jpg"]
