"""The back end in docs/connecting.md that forwards calls, against a real node that requires tokens."""

import ast
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import Browser

from tests.cli.cluster.dev_process import free_base_port
from tests.support.browser import visiting
from tests.support.files import download
from tests.support.pages import DOCS, ROOT, blocks_of, ports_of, sandbox
from tests.support.released import COMMITS, NEWEST, text_of
from wukong.api.user_calls.table import CALLS
from wukong.constants import ALL_GRANTS
from wukong.limits import GIB

PAGE = (DOCS / "connecting.md").read_text()
# The configuration, and the section that starts the server and the back end.
RECIPE = PAGE.partition("```sh serve")[0] + PAGE[PAGE.index("## Forward user calls") : PAGE.index("## Run a client")]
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
# Sends a file, and resolves to its URL with a download key, as a call returns it to the recipient.
SEND_FILE = """async (source) => {
    const { WukongClient } = await import(URL.createObjectURL(new Blob([source], { type: "text/javascript" })));
    document.cookie = "me=alice";
    const client = new WukongClient({ backend: "/chat" });
    client.start();
    await client.chat("bob").sendFile(new File(["the menu"], "menu.txt"));
    client.stop();
    document.cookie = "me=bob";
    const call = async (name, fields) => {
        const body = JSON.stringify({ channel_id: "alice", channel_type: 1, ...fields });
        const headers = { "Content-Type": "application/json" };
        return (await fetch(`/chat/${name}`, { method: "POST", headers, body })).json();
    };
    const { messages } = await call("history", {});
    const { urls } = await call("file_urls", { urls: [JSON.parse(atob(messages[0].payload)).url] });
    return urls[0];
}"""


@pytest.fixture
def url(starts_server: None, tmp_path: Path) -> Iterator[str]:
    """The address of the running back end."""
    with sandbox(tmp_path, free_base_port(1, ports_of(RECIPE))) as place:
        for block in blocks_of(RECIPE):
            place.do(block)
        yield place.moved("http://127.0.0.1:5481/")


@pytest.mark.parametrize("release", ["", COMMITS[NEWEST]], ids=["current", "released"])
async def test_a_client_sends_and_edits_through_this_back_end(url: str, browser: Browser, release: str) -> None:
    path = "sdk/js/wukong-client.js"
    source = text_of(release, path) if release else (ROOT / path).read_text()
    async with visiting(browser) as visit:
        await visit.page.goto(url)
        assert await visit.page.evaluate(SEND_AND_EDIT, source) == "one?"


async def test_a_client_sends_a_file_through_this_back_end(url: str, browser: Browser) -> None:
    async with visiting(browser) as visit:
        await visit.page.goto(url)
        file_url = await visit.page.evaluate(SEND_FILE, (ROOT / "sdk/js/wukong-client.js").read_text())
    assert await download(file_url) == b"the menu"


def test_the_back_end_lists_every_call_and_grant_of_the_server() -> None:
    def listed(name: str) -> set[str]:
        lists = re.findall(rf"^{name} \+?= (.*)$", RECIPE, re.MULTILINE)
        return {each for text in lists for each in ast.literal_eval(text)}

    assert listed("CALLS") == CALLS.keys()
    # The grant `write` includes these three.
    assert listed("GRANTS") | {"edit", "recall", "react"} >= set(ALL_GRANTS)


@pytest.fixture
def full_file_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave room for messages, which need the reserve once, but not for files, which need it three times."""
    reserve_bytes = shutil.disk_usage(tmp_path).free // 2
    if not GIB <= reserve_bytes <= 1024 * GIB:
        pytest.skip("this machine has more or less free disk space than wukong.diskReserveBytes can reserve")
    monkeypatch.setenv("WK_WUKONG_DISKRESERVEBYTES", str(reserve_bytes))


async def test_a_full_file_store_is_not_reported_as_an_outage_that_clients_retry(
    full_file_store: None, url: str
) -> None:
    body = {"channel_id": "bob", "channel_type": 1, "size": 1}
    async with (
        aiohttp.ClientSession(headers={"Cookie": "me=alice"}) as session,
        session.post(f"{url}chat/upload", json=body) as answer,
    ):
        assert (answer.status, (await answer.json())["code"]) == (507, "store_full")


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
