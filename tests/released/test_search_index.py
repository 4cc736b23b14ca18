"""After an upgrade, a node rebuilds a search index that lacks some texts."""

import json
from pathlib import Path

import pytest

from tests.scenarios.backups import started, wukong
from tests.support.http import Api, open_api
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

CHAT = {"channel_id": "office", "channel_type": 2}


async def find(api: Api, text: str) -> list[int]:
    while (answer := await api.call("GET", f"/message/search?text={text}")).status == 503:
        pass
    return [each["message_seq"] for each in answer.body["messages"]]


async def test_the_names_of_earlier_files_are_found_until_their_messages_are_erased(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2}})
    server.program = released_program("0.8")
    with started(server):
        async with open_api(server.http_url) as api:
            await api.post("/channel", {**CHAT, "subscribers": ["ann"]})
            for number in (1041, 1042):
                payload = {"type": 8, "url": "/a", "name": f"Invoice {number}.pdf", "content": "paid"}
                await api.send("ann", "office", json.dumps(payload).encode())
            assert (await find(api, "paid"), await find(api, "invoice")) == ([2, 1], [])

    server.program = ROOT
    with started(server):
        async with open_api(server.http_url) as api:
            assert (await find(api, "invoice+paid"), await find(api, "1041")) == ([2, 1], [1])
            await api.post("/message/erase", {**CHAT, "message_seq": 1})
            assert await find(api, "invoice") == [2]
            await wukong("purge", "--yes", "--api", server.http_url)
            assert await find(api, "invoice") == [2]


async def test_the_texts_that_0_16_has_skipped_are_found(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2}})
    server.program = released_program("0.16")
    with started(server):
        async with open_api(server.http_url) as api:
            await api.post("/channel", {**CHAT, "subscribers": ["ann"]})
            for text in ("paid", "a " * 20_000 + "paid", "paid" + " a" * 40_000, "paid \ud83d"):
                await api.send("ann", "office", json.dumps({"type": 1, "content": text}).encode())
            assert await find(api, "paid") == [1]

    server.program = ROOT
    with started(server):
        async with open_api(server.http_url) as api:
            assert await find(api, "paid") == [4, 3, 2, 1]
