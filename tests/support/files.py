"""Files for tests with real servers: their settings, and the three steps that send one."""

import io
import json
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.http import Api
from tests.support.server import free_ports


def file_settings(**keys: Any) -> dict[str, Any]:
    """The section `wukong.files` of one node, with a port of its own. Nodes of a cluster also need the same store."""
    (port,) = free_ports(1)
    return {"url": f"http://127.0.0.1:{port}", "addr": f"127.0.0.1:{port}", **keys}


def stored_files(directory: Path) -> set[bytes]:
    """The contents of the files in a store or a backup."""
    return {path.read_bytes() for path in directory.rglob("wkfile*")}


async def request(method: str, url: str, **options: Any) -> tuple[int, bytes]:
    async with aiohttp.ClientSession() as session, session.request(method, url, **options) as response:
        return response.status, await response.read()


async def download(url: str) -> bytes | int:
    """A file's bytes, or the status of the refusal."""
    status, body = await request("GET", url)
    return body if status == 200 else status


async def reserve(api: Api, uid: str, group: str, size: int, name: str = "photo.png") -> dict[str, Any]:
    body = {"from_uid": uid, "channel_id": group, "channel_type": 2, "name": name, "size": size}
    return await api.post("/file/upload", body)


async def upload(api: Api, uid: str, group: str, data: bytes, name: str = "photo.png") -> str:
    """Upload a file without sending it. Returns its address."""
    target = await reserve(api, uid, group, len(data), name)
    status, body = await request("PUT", target["uploadUrl"], data=io.BytesIO(data))
    assert status == 200, body
    return target["url"]


async def send_file(api: Api, uid: str, group: str, data: bytes, name: str = "photo.png") -> tuple[str, dict[str, Any]]:
    """Upload a file and send it. Returns its address, and the answer of /message/send."""
    url = await upload(api, uid, group, data, name)
    return url, await api.send(uid, group, json.dumps({"type": 2, "url": url, "name": name}).encode())
