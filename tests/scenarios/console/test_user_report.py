"""The report on one user in the API and the console: logins, refused logins with reasons, and undelivered messages."""

from collections.abc import Callable

import aiohttp
import pytest
from playwright.async_api import Browser, expect

from tests.scenarios.console_page import log_in, open_page
from tests.support.binary_client import connect
from tests.support.browser import visiting
from tests.support.http import Api
from tests.support.server import ServerProcess, free_ports
from wukong.client import LoginRefused

TOKEN = "an-operator-s-token"


async def test_logins_survive_a_crash_and_refused_ones_are_recorded_with_the_reason(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(managerToken=TOKEN, tokenAuthOn=True)
    server.start()
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(server.http_url, session)
        await api.post("/user/token", {"uid": "alice", "token": "right", "device_flag": 0})
        address = f"127.0.0.1:{server.tcp_port}"
        with pytest.raises(LoginRefused):
            async with connect(address, "alice", token="wrong"):
                pass
        async with connect(address, "alice", token="right", device_id="first"):
            pass
        async with connect(address, "alice", token="right", device_id="second"):
            # Records that were queried are on disk.
            assert len((await api.get("/user/logins?uid=alice"))["logins"]) == 3
            server.kill()
        server.start()
        address = f"127.0.0.1:{server.tcp_port}"
        async with connect(address, "alice", token="right", device_id="third"):
            api = Api(server.http_url, session)
            report = await api.get("/user/logins?uid=alice")
    assert report["silent"] == []
    found = [(each["device_id"], each["refused"], each["why"], each["ended_ms"] > 0) for each in report["logins"]]
    assert found[:3] == [
        ("third", False, "", False),
        ("second", False, "node_ended", True),
        ("first", False, "client_closed", True),
    ]
    assert found[3][1:] == (True, "not the token that was set last for device_flag 0", False)
    assert {each["address"] for each in report["logins"]} == {"127.0.0.1"}


async def test_a_support_operator_finds_a_user_and_their_undelivered_messages(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    (port,) = free_ports(1)
    server = own_server(managerToken=TOKEN, tokenAuthOn=True, manager={"on": True, "addr": f"127.0.0.1:{port}"})
    server.start()
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(server.http_url, session)
        await api.post("/user/token", {"uid": "alice", "token": "right", "device_flag": 0})
        await api.create("lunch", ["alice", "bob"])
        address = f"127.0.0.1:{server.tcp_port}"
        with pytest.raises(LoginRefused):
            async with connect(address, "alice", token="wrong"):
                pass
        async with connect(address, "alice", token="right", device_id="her-phone") as alice:
            await api.send("bob", "lunch", b"arrived")
            await anext(alice)
        while await api.post("/user/onlinestatus", ["alice"]):
            pass
        await api.send("bob", "lunch", b"too late")
        async with visiting(browser) as visit:
            page = visit.page
            await log_in(visit, f"http://127.0.0.1:{port}/web/", TOKEN)
            await open_page(visit, "Users")
            await page.get_by_label("uid, or a part of it").fill("LIC")
            await page.keyboard.press("Enter")
            await page.get_by_role("region", name="Users").get_by_role("link", name="alice").click()

            logins = page.get_by_role("region", name="Logins").get_by_role("row")
            await expect(logins.nth(1)).to_contain_text("her-phone")
            await expect(logins.nth(1)).to_contain_text("the client closed it")
            await expect(logins.nth(2)).to_contain_text("refused not the token that was set last")
            await expect(page.get_by_role("region", name="Devices").get_by_role("row")).to_have_count(2)

            messages = page.get_by_role("region", name="Messages").get_by_role("row")
            await expect(messages.nth(2)).to_contain_text("Delivered")
            await page.get_by_role("button", name="Not delivered").click()
            await expect(messages).to_have_count(2)
            await expect(messages.nth(1)).to_contain_text("too late")
            await expect(messages.nth(1)).to_contain_text("comes with the next sync")
            assert await visit.faults_of_accessibility() == []
            await messages.nth(1).get_by_role("button", name="Delete").click()
            await page.get_by_role("dialog").get_by_role("button", name="Delete").click()
            await expect(messages.nth(1)).to_contain_text("(erased)")

            await page.get_by_role("button", name="Day before").click()
            await expect(page.get_by_text("None on this day.", exact=True)).to_be_visible()
            assert visit.complaints == []
