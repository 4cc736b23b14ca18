"""A client with default options on servers that don't allow user calls."""

import asyncio
import re
from pathlib import Path

import pytest

from tests.client.connection.test_calls import GROUP, SETTINGS, Link, Scene, node, running, scene, scene_on
from wukong.client import ApiRefused, Client, State

__all__ = ["node", "scene"]
pytestmark = pytest.mark.slow


async def check_that_it_only_sends(scene: Scene, client: Client, advice: str) -> None:
    for _ in range(2):
        with pytest.raises(ApiRefused, match=f"{advice}.*HttpSyncProvider.*calls=False"):
            await anext(client)
    positions = client.positions
    await scene.write("unread")
    async with scene.offline():
        scene.link.requests = b""
    assert (await client.send(scene.group, GROUP, "secret")).message_seq
    assert scene.link.requests and not re.search(b"secret|c2VjcmV0", scene.link.requests)
    assert client.positions == positions
    with pytest.raises(ApiRefused, match=advice):
        await client.call("sync")
    await client.close()
    assert [each async for each in client] == []


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ({"wukong": SETTINGS["wukong"] | {"userCalls": ["write"]}}, r"wukong\.userCalls"),
        ({"disableJSONRPC": True, "wukong": SETTINGS["wukong"] | {"userCalls": []}}, "disableJSONRPC"),
    ],
)
async def test_without_calls_sending_works_and_a_read_names_the_remedies(tmp_path: Path, settings, advice) -> None:
    with running(tmp_path, SETTINGS | settings) as node:
        async with scene_on(node) as scene:
            await check_that_it_only_sends(scene, await scene.connect(), advice)


class Foreign(Link):
    """Behaves as WuKongIM does. Version 2 responds to a call with an error, and version 3 closes the connection."""

    version = 2

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_request: bool) -> None:
        while data := await reader.read(65_536):
            self.requests += data * is_request
            if b'"method":"call"' in data and self.version == 3:
                break
            writer.write(data.replace(b'"method":"call"', b'"method":"nope"').replace(b'"installation"', b'"other"'))
        writer.close()


@pytest.mark.parametrize("version", [2, 3])
async def test_on_a_wukongim_server_the_client_only_sends(scene: Scene, monkeypatch, version: int) -> None:
    monkeypatch.setattr("tests.client.connection.test_calls.Link", Foreign)
    monkeypatch.setattr(Foreign, "version", version)
    await check_that_it_only_sends(scene, await scene.connect(), "does not support user calls")


async def test_a_server_that_starts_between_two_logins_keeps_its_calls(scene: Scene, monkeypatch) -> None:
    forward = Link.forward

    async def close_once(link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if link.requests:
            await forward(link, reader, writer)
        else:
            link.requests = await reader.read(65_536)
            writer.close()

    monkeypatch.setattr(Link, "forward", close_once)
    await scene.connect()
    async with scene.offline():
        await scene.write("missed")
    assert await scene.texts(1) == ["missed"]


async def test_after_calls_are_disabled_the_queued_messages_arrive_and_sending_goes_on(tmp_path: Path) -> None:
    with running(tmp_path, SETTINGS) as node:
        async with scene_on(node) as scene:
            client = await scene.connect()
            await scene.write("queued")
            await client.send(scene.group, GROUP, "after it")
            async with scene.offline():
                node.kill()
                node.settings = SETTINGS | {"wukong": SETTINGS["wukong"] | {"userCalls": []}}
                await asyncio.to_thread(node.start)
            await client.wait_for(State.SYNCED)
            assert (await anext(client)).text == "queued"
            await check_that_it_only_sends(scene, client, "are disabled")
