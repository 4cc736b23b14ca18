"""Checks what the cluster of scripts/test-compose offers as a trial, and that production settings end it.

    python -m scripts.lib.compose_trial first-steps|calls|locked DIRECTORY CLUSTER_HOST

`first-steps` saves a token of the chat demo in DIRECTORY, and `locked` tries to log in with it.
"""

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import expect

from tests.scenarios.demo_page import line, say, window
from tests.scenarios.examples.test_first_chat import PAGE, chat_in_two_browsers, serving_folder
from tests.support.browser import browsing, visiting
from tests.support.pages import ROOT, blocks_of
from wukong.client import AdminClient, LoginRefused, connect, text_payload
from wukong.console.chat_demo import ACTION, ACTION_HEADER, DEVICE_FLAG

TCP_PORTS = range(5100, 5107)
"""Of five nodes and two fronts."""
DEMO_UID = "demo-visitor"
TIMEOUT_S = 60


async def get_status(url: str) -> int:
    async with aiohttp.request("GET", url) as response:
        return response.status


async def request_demo_token(host: str) -> str:
    url, headers = f"http://{host}:5172/chatdemo/session", {ACTION_HEADER: ACTION}
    async with aiohttp.request("POST", url, json={"uid": DEMO_UID}, headers=headers) as response:
        return str((await response.json())["token"])


async def check_first_steps(directory: Path, host: str) -> None:
    own_host = (f"outside: http://{re.escape(host)}:",)
    page = directory / "chat" / "index.html"
    page.parent.mkdir(exist_ok=True)
    page.write_text(PAGE.text.replace("127.0.0.1", host))
    async with browsing() as browser:
        with serving_folder(page.parent) as url:
            await chat_in_two_browsers(browser, url, own_host)
        async with visiting(browser, forgiven=own_host) as visit:
            await visit.page.goto(f"http://{host}:5172/chatdemo/")
            await say(window(visit, "alice"), "from a cluster")
            await expect(line(window(visit, "bob"), "from a cluster")).to_be_visible()
            assert visit.complaints == [], visit.complaints
    (directory / "demo-token").write_text(await request_demo_token(host))
    assert await get_status(f"http://{host}:5001/docs") == 200

    async with AdminClient(f"http://{host}:5001") as admin:
        await admin.add_subscribers("team", 2, ["alice", "bob"])
    [hello] = [block for block in blocks_of((ROOT / "README.md").read_text()) if "hello.py" in block.words]
    command = [sys.executable, "-c", hello.text.replace("127.0.0.1", host)]
    output = await asyncio.to_thread(subprocess.check_output, command, text=True, timeout=TIMEOUT_S)
    assert output == "bob received from alice: Welcome!\n", output


async def check_calls(directory: Path, host: str) -> None:
    async with AdminClient(f"http://{host}:5001") as admin:
        await admin.add_subscribers("offline", 2, ["alice", *(f"user{port}" for port in TCP_PORTS)])
        await admin.send_message("offline", 2, text_payload("hello"), from_uid="alice")
    for port in TCP_PORTS:
        async with connect(f"{host}:{port}", f"user{port}", start="unread") as client:
            assert (await asyncio.wait_for(anext(client), TIMEOUT_S)).text == "hello"


async def check_locked(directory: Path, host: str) -> None:
    for port in TCP_PORTS:
        for uid, token in (("alice", "made-up"), (DEMO_UID, (directory / "demo-token").read_text())):
            with pytest.raises(LoginRefused):
                async with connect(f"{host}:{port}", uid, token=token, device_flag=DEVICE_FLAG):
                    print(f"{uid} has logged in on port {port}")
    with pytest.raises(aiohttp.ClientConnectionError):
        await request_demo_token(host)
    assert await get_status(f"http://{host}:5001/connz") == 401


if __name__ == "__main__":
    checks = {"first-steps": check_first_steps, "calls": check_calls, "locked": check_locked}
    asyncio.run(checks[sys.argv[1]](Path(sys.argv[2]), sys.argv[3]))
