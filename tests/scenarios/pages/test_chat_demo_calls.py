"""The chat demo's calls on a real node, without its page: the released client, and search."""

import asyncio
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import Browser

from tests.scenarios.demo_page import running
from tests.scenarios.example_page import use_released_client
from tests.support.browser import visiting
from wukong.client import AdminClient, ChannelType, text_payload
from wukong.console.chat_demo import ACTION, ACTION_HEADER

pytestmark = pytest.mark.timeout(120)

_USE_A_CHAT = """async headers => {
    const { WukongClient } = await import("./wukong-client.js");
    let user = { uid: "demo-alice" };
    const backend = async (call, body) =>
        (await fetch(call, { method: "POST", headers, body: JSON.stringify({ ...user, ...body }) })).json();
    const { token, addresses } = await backend("session");
    user = { ...user, token };
    const client = new WukongClient({ backend, login: () => ({ ...user, url: addresses[0] }) });
    client.start();
    const chat = client.chat("demo-bob");
    await new Promise(resolve => chat.subscribe(() => chat.isLoaded && resolve()));
    await chat.send("noon?");
    const [message] = await new Promise(resolve => chat.subscribe(all => all[0]?.messageSeq && resolve(all)));
    await chat.edit(message, "one?");
    await chat.react(message, "👍");
    await chat.pin(message);
    await chat.markRead();
    client.stop();
    return [chat.pins[0].text, chat.messages[0].reactions[0].emoji];
}"""


async def test_the_released_client_still_works_with_the_demo(tmp_path: Path, browser: Browser) -> None:
    async with running(tmp_path) as (_, url), visiting(browser) as visit:
        await use_released_client(visit.page)
        await visit.page.goto(f"{url}icon.svg")
        assert await visit.page.evaluate(_USE_A_CHAT, {ACTION_HEADER: ACTION}) == ["one?", "👍"]


@pytest.mark.slow
async def test_a_search_finds_nothing_outside_the_demo(tmp_path: Path) -> None:
    async with (
        running(tmp_path) as (server, url),
        AdminClient(server.http_url) as admin,
        aiohttp.ClientSession(url, headers={ACTION_HEADER: ACTION}, raise_for_status=True) as demo,
    ):
        for sender in ("boss", "demo-bob"):
            await admin.send_message("demo-alice", ChannelType.PERSON, text_payload("noon?"), from_uid=sender)
        while len((await admin.user_call("demo-alice", "search", {"text": "noon"}))["messages"]) < 2:
            await asyncio.sleep(0.05)  # the index follows the log
        session = await (await demo.post("session", json={"uid": "demo-alice"})).json()
        found = await (await demo.post("search", json={**session, "text": "noon"})).json()
        assert [each["channel_id"] for each in found["messages"]] == ["demo-bob"]
