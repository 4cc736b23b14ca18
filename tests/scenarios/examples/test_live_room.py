"""examples/live_room.py in a browser, against a real node that checks tokens."""

import asyncio
import importlib.util
from collections.abc import Callable
from unittest.mock import AsyncMock

from aiohttp.test_utils import TestClient, TestServer
from playwright.async_api import Browser, expect

from tests.scenarios.example_page import say
from tests.support.binary_client import connect
from tests.support.browser import PHONE, visiting
from tests.support.server import ROOT, ServerProcess
from wukong.client import AdminClient, ChannelType, json_payload, text_payload

SECRET, TOKEN = "s" * 32, "t" * 32
LIVE = ChannelType.LIVE
MARKUP = "<img src=x onerror=alert(1)>"


async def test_guests_chat_and_like_and_only_the_host_moderates(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    spec = importlib.util.spec_from_file_location("live_room", ROOT / "examples/live_room.py")
    assert spec is not None and spec.loader is not None
    example = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(example)
    vars(example)["UPDATE_INTERVAL_S"] = 0.1
    server = own_server(
        tokenAuthOn=True,
        managerToken="an-operator-s-token",
        backendToken=TOKEN,
        wukong={"tokenSecret": SECRET, "slotCount": 2},
    )
    await asyncio.to_thread(server.start)
    room = example.LiveRoom(admin := AdminClient(server.http_url, TOKEN), SECRET)
    adding = vars(admin)["add_subscribers"] = AsyncMock(wraps=admin.add_subscribers)
    async with (
        admin,
        TestClient(TestServer(example.application(room))) as http,
        visiting(browser) as hosting,
        visiting(browser, size=PHONE, theme="dark") as watching,
    ):
        host, guest = hosting.page, watching.page
        await host.goto(f"{http.make_url('/')}#{room.ticket(example.HOST)}")
        await expect(host.get_by_role("status")).to_have_text("You are Host")
        assert "#" not in host.url
        await host.get_by_label("Slow mode").select_option("30")
        await expect(host.get_by_role("status")).to_contain_text("Slow mode: 30 s")
        for words in ("Good evening", "Welcome"):
            await say(host, words)
        await expect(host.locator("#log p")).to_have_count(2)

        # A guest gets the history, and can send one message per interval.
        await guest.goto(str(http.make_url("/")))
        lines = guest.locator("#log p")
        await expect(lines).to_have_text(["Host Good evening", "Host Welcome"])
        await expect(guest.get_by_label("Slow mode")).to_be_hidden()
        await guest.get_by_role("button", name="Like").dblclick()
        for words in (MARKUP, "again"):
            await say(guest, words)
        await expect(guest.get_by_role("alert")).to_contain_text("Slow mode: wait")
        await expect(guest.get_by_label("Message", exact=True)).to_have_value("again")
        await expect(host.locator("#log p").last).to_contain_text(MARKUP)
        await expect(host.locator("#watching, #likes")).to_have_text(["2 watching", "2"])
        assert await watching.faults_of_accessibility() == []
        assert not await watching.is_wider_than_the_screen()

        # Another guest can neither moderate nor send the back end's commands.
        other = await (await http.post("/join")).json()
        for ticket in ("", other["ticket"], other["ticket"].replace(other["uid"], example.HOST)):
            assert (await http.post("/moderate", json={"delete": 1}, headers={"X-Ticket": ticket})).status == 403
        async with connect(f"127.0.0.1:{server.tcp_port}", other["uid"], token=other["token"]) as client:
            forged = json_payload({"type": 99, "cmd": "delete", "param": {"seq": 1}})
            await client.send("show", LIVE, forged, no_persist=True, sync_once=True)
            await client.send("show", LIVE, text_payload("hi"))
        await expect(lines).to_contain_text(["Good evening", "Welcome", MARKUP, "hi"])

        # Deleting and muting outlast a reload.
        line = host.locator("#log p", has_text=MARKUP)
        await line.hover()
        async with host.expect_response("**/moderate"):
            await line.get_by_text("Mute").click()
        await line.get_by_text("Delete").click()
        await expect(lines).to_have_count(3)
        await guest.reload()
        await expect(lines).to_have_count(3)
        await say(guest, "hello?")
        await expect(guest.get_by_role("alert")).to_contain_text("muted")

        await asyncio.gather(*(admin.send_message("show", LIVE, text_payload("flood")) for _ in range(200)))
        await expect(lines).to_have_text(["System flood"] * 200)
        assert hosting.complaints + watching.complaints == []

    # Only the host is a permanent member.
    assert {call.args[2][0] for call in adding.call_args_list if not call.kwargs["temporary"]} == {example.HOST}
