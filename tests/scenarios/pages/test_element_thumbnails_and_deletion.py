"""The thumbnails of attached pictures, and the deletion of a chat, in Chromium with a real server."""

from collections.abc import Iterator

import pytest
from playwright.async_api import Browser, expect

from tests.scenarios.demo_page import button, chat
from tests.scenarios.elements_site import open_site, serving
from tests.support.browser import PHONE
from tests.support.server import ServerProcess

pytestmark = pytest.mark.timeout(180)

DROP_FILES = """async (field) => {
    const { createObjectURL, revokeObjectURL } = URL;
    Object.assign(window, { liveUrls: new Set(), urlTypes: new Set() });
    URL.createObjectURL = (blob) => {
        const url = createObjectURL(blob);
        urlTypes.add(blob.type);
        liveUrls.add(url);
        return url;
    };
    URL.revokeObjectURL = (url) => liveUrls.delete(url) && revokeObjectURL(url);

    // The left half is red and the right half blue, and EXIF turns the left half to the top.
    const context = new OffscreenCanvas(800, 600).getContext("2d");
    for (const [colour, x] of [["#f00", 0], ["#00f", 400]]) {
        Object.assign(context, { fillStyle: colour }).fillRect(x, 0, 400, 600);
    }
    const { addExif } = await import("/js/photos.mjs");
    const photo = addExif(await context.canvas.convertToBlob({ type: "image/jpeg" }), 6);
    const data = new DataTransfer();
    data.items.add(new File(['<svg xmlns="http://www.w3.org/2000/svg"/>'], "a.svg", { type: "image/svg+xml" }));
    data.items.add(new File(["II*"], "b.tif", { type: "image/tiff" }));
    data.items.add(new File([photo], "c.jpg"));
    field.dispatchEvent(new DragEvent("drop", { dataTransfer: data, bubbles: true }));
}"""
READ_CORNERS = """(image) => {
    const context = new OffscreenCanvas(8, 8).getContext("2d", { willReadFrequently: true });
    context.drawImage(image, 0, 0, 8, 8);
    return [[7, 0], [0, 7]].map(([x, y]) => (context.getImageData(x, y, 1, 1).data[0] > 128 ? "red" : "blue"));
}"""
MOVE_INTO_FRAME = """async () => {
    const frame = document.body.appendChild(document.createElement("iframe"));
    const image = inbox.shadowRoot.querySelector(".files img");
    frame.contentDocument.body.append(inbox);
    await new Promise((resolve) => image.addEventListener("load", resolve));
    return image.naturalWidth;
}"""


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("thumbnails-and-deletion")) as server:
        yield server


async def test_a_photo_gets_an_upright_thumbnail_and_other_formats_keep_their_icon(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        ann = await site.visit(site.ann, forgiven=["ERR_FILE_NOT_FOUND .blob:"])
        await ann.get_by_role("textbox").evaluate(DROP_FILES)
        image = ann.locator(".files img")
        await expect(image).to_have_js_property("naturalWidth", 144)
        await expect(ann.locator(".files li:has(> .icon)")).to_have_text(["a.svg", "b.tif"])
        assert await image.evaluate(READ_CORNERS) == ["red", "blue"]
        await site.check_accessibility()

        await button(ann, "Remove a.svg").click()
        await expect(ann.locator(".files li")).to_have_text(["b.tif", "c.jpg"])
        await expect(image).to_have_js_property("naturalWidth", 144)
        assert await ann.page.evaluate(MOVE_INTO_FRAME) == 144
        assert await ann.page.evaluate("[liveUrls.size, urlTypes.has('image/svg+xml')]") == [0, False]


async def test_a_deleted_chat_returns_with_only_its_next_message_and_others_keep_theirs(
    node: ServerProcess, browser: Browser
) -> None:
    async with open_site(node, browser) as site:
        await site.post(site.ben, "old")
        ann, other_device = await site.visit(site.ann, size=PHONE), await site.visit(site.ann)
        await ann.page.evaluate("inbox.features = 'delete'")
        await expect(ann.locator(".words")).to_have_text(["old"])
        await button(ann, "Chat actions").press("Enter")
        await ann.get_by_role("menuitem", name="Delete chat").press("Enter")
        await expect(ann.get_by_role("menu", name="Delete this chat for you?")).to_be_in_viewport(ratio=1)
        await site.check_accessibility()
        await expect(ann.get_by_role("menuitem", name="Cancel")).to_be_focused()
        await ann.page.keyboard.press("ArrowUp")
        await ann.page.keyboard.press("Enter")
        await expect(ann.get_by_text("No chats yet")).to_be_visible()
        await expect(other_device.get_by_text("No chats yet")).to_be_visible()

        await site.post(site.ben, "new")
        await chat(ann, "Team").click()
        await expect(ann.locator(".spinner")).to_have_count(0)
        await expect(ann.locator(".words")).to_have_text(["new"])
        page = await site.admin.user_call(site.ben, "history", {"channel_id": site.team, "channel_type": 2})
        assert len(page["messages"]) == 2
