"""Full-text search, limited to the messages that a user may read."""

import asyncio
import base64
import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.binary_client import connect
from tests.support.http import ApiError, open_api
from tests.support.server import ServerProcess

pytestmark = pytest.mark.slow


async def send_text(api: Any, sender: str, group: str, text: str) -> None:
    payload = base64.b64encode(json.dumps({"type": 1, "content": text}).encode()).decode()
    body = {"from_uid": sender, "channel_id": group, "channel_type": 2, "payload": payload}
    assert (await api.post("/message/send", body))["status"] == 200


async def texts(api: Any, text: str, **more: Any) -> list[str]:
    """Return the texts of all result pages, newest first."""
    found, cursor = [], ""
    while True:
        options = "&".join(f"{name}={value}" for name, value in {"text": text, "cursor": cursor, **more}.items())
        page = await api.get(f"/message/search?{options}")
        found += [json.loads(base64.b64decode(each["payload"]))["content"] for each in page["messages"]]
        if not (cursor := page["cursor"]):
            return found


@pytest.mark.timeout(120)
async def test_users_find_the_messages_they_may_read_also_after_a_restart(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        for group, members in (("lunch", ["alice", "bob"]), ("work", ["alice"])):
            await api.post("/channel", {"channel_id": group, "channel_type": 2, "subscribers": members})
        await send_text(api, "alice", "lunch", "今天中午吃饭吗")
        await send_text(api, "bob", "lunch", "Noon is fine")
        await send_text(api, "alice", "work", "吃饭以后开会")
        # The first search builds the index, which includes the existing messages.
        assert not (server.data_dir / "search").exists()
        assert await texts(api, "吃饭", uid="alice", limit=1) == ["吃饭以后开会", "今天中午吃饭吗"]
        assert await texts(api, "吃饭", uid="bob") == ["今天中午吃饭吗"]
        assert await texts(api, "noon", from_uid="bob") == ["Noon is fine"]
        assert await texts(api, "吃饭", channel_type=2) == ["吃饭以后开会", "今天中午吃饭吗"]
        assert await texts(api, "吃饭", channel_type=1) == []
        await api.post("/channel/subscriber_remove", {"channel_id": "lunch", "channel_type": 2, "subscribers": ["bob"]})
        assert await texts(api, "吃饭", uid="bob") == []
    await asyncio.to_thread(server.kill)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        assert await texts(api, "吃饭", uid="alice") == ["吃饭以后开会", "今天中午吃饭吗"]
    assert await asyncio.to_thread(server.stop) == 0
    assert server.complaints() == []


async def test_a_disabled_feature_deletes_the_data_it_had_written(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api, connect(server.ws_url, "alice"):
        await api.create("lunch", ["alice"])
        await send_text(api, "alice", "lunch", "a secret")
        assert await texts(api, "secret") == ["a secret"]
    assert await asyncio.to_thread(server.stop) == 0
    folders = [server.data_dir / "search", server.data_dir / "logins"]
    assert all(list(folder.iterdir()) for folder in folders)
    server.settings["wukong"] = {"searchOn": False, "loginRetention": "off"}
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        with pytest.raises(ApiError, match="search is off on this node"):
            await texts(api, "secret")
    assert [folder for folder in folders if folder.exists()] == []
    assert await asyncio.to_thread(server.stop) == 0
