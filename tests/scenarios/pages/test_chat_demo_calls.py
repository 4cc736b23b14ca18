"""The chat demo's calls on a real node, without its page."""

import asyncio
from pathlib import Path

import aiohttp
import pytest

from tests.scenarios.demo_page import running
from wukong.client import AdminClient, ChannelType, text_payload
from wukong.console.chat_demo import ACTION, ACTION_HEADER

pytestmark = pytest.mark.timeout(120)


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
