"""The back end in docs/connecting.md that forwards calls, against a real node that requires tokens."""

from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import Browser

from tests.cli.cluster.dev_process import free_base_port
from tests.support.browser import visiting
from tests.support.pages import DOCS, ROOT, blocks_of, ports_of, sandbox
from tests.support.released import text_of

PAGE = (DOCS / "connecting.md").read_text()
# The server, and the back end.
RECIPE = PAGE.partition("## Sign tokens")[0] + PAGE[PAGE.index("```python save forward.py") : PAGE.index("## Stored")]
# Sends a message, edits it, and resolves when the chat shows the new words.
SEND_AND_EDIT = """async (source) => {
    const { WukongClient } = await import(URL.createObjectURL(new Blob([source], { type: "text/javascript" })));
    document.cookie = "me=alice";
    const client = new WukongClient({ backend: "/chat" });
    client.start();
    const chat = client.chat("bob");
    const find = (fits) => new Promise((resolve) => chat.subscribe((all) => all.some(fits) && resolve(all.find(fits))));
    await chat.send("noon?");
    await chat.edit(await find((each) => each.messageSeq), "one?");
    return (await find((each) => each.version)).text;
}"""


@pytest.fixture
def url(starts_server: None, tmp_path: Path) -> Iterator[str]:
    """The address of the running back end."""
    with sandbox(tmp_path, free_base_port(1, ports_of(RECIPE))) as place:
        for block in blocks_of(RECIPE):
            place.do(block)
        yield place.moved("http://127.0.0.1:5481/")


@pytest.mark.parametrize("release", ["", "4b38d538"], ids=["current", "released"])
async def test_a_client_sends_and_edits_through_this_back_end(url: str, browser: Browser, release: str) -> None:
    path = "sdk/js/wukong-client.js"
    source = text_of(release, path) if release else (ROOT / path).read_text()
    async with visiting(browser) as visit:
        await visit.page.goto(url)
        assert await visit.page.evaluate(SEND_AND_EDIT, source) == "one?"


async def test_a_user_cannot_read_the_chats_of_others(url: str) -> None:
    of_chats = ("history", "changes", "pins", "read", "unread")
    of_messages = ("edit", "recall", "react", "pin", "unpin")
    async with aiohttp.ClientSession(headers={"Cookie": "me=mallory"}) as session:
        for route in ("session", "conversations", *of_chats, *of_messages):
            async with session.post(f"{url}chat/{route}", headers={"Cookie": ""}, json={}) as answer:
                assert answer.status == 401
        refused = (("alice@bob", 1, 403), ("lunch", 2, 403), ("lunch____cmd", 2, 403))
        for channel_id, channel_type, status in (("bob", 1, 200), *refused):
            chat = {"channel_id": channel_id, "channel_type": channel_type, "limit": 9, "message_id": "1"}
            chat |= {"payload": "e30=", "version": "0", "epoch": "0", "request_id": "1", "emoji": "x"}
            for route in (*of_chats, *of_messages):
                async with session.post(f"{url}chat/{route}", json=chat) as answer:
                    assert answer.status == (404 if status == 200 and route in of_messages else status)
        # A page of another origin can send this type with the user's cookie.
        async with session.post(url + "chat/sync", data="{}", headers={"Content-Type": "text/plain"}) as answer:
            assert answer.status == 415
        for body in ("{", "[" * 100_000, '{"have": "\\ud800"}', "[]"):
            async with session.post(
                url + "chat/sync", data=body, headers={"Content-Type": "application/json"}
            ) as answer:
                assert answer.status == 400
