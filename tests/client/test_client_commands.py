"""Command messages of users and of back ends in one group. A real server numbers them differently."""

import asyncio
from pathlib import Path

import pytest

from tests.support.binary_client import connect
from tests.support.server import ServerProcess
from wukong.client import AdminClient, ChannelType, HttpSyncProvider

GROUP = ChannelType.GROUP


@pytest.mark.slow
async def test_commands_are_delivered_once_and_delay_no_message(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    await asyncio.to_thread(server.start)
    tcp = f"127.0.0.1:{server.tcp_port}"
    async with AdminClient(server.http_url) as admin:
        await admin.create_channel("g", subscribers=["ann", "ben", "cid"])
        of_cid = HttpSyncProvider(admin, "cid")
        async with (
            connect(tcp, "ann", sync=HttpSyncProvider(admin, "ann")) as ann,
            connect(tcp, "ben", gap_wait_s=60) as ben,
            connect(tcp, "cid", sync=of_cid, commands=of_cid, gap_wait_s=60) as cid,
        ):
            await ann.send("g", GROUP, "one")
            await ann.send("g", GROUP, "two")
            await ann.send("g", GROUP, "of a user", sync_once=True)
            await admin.send_message("g", GROUP, "of a back end", sync_once=True)
            await admin.send_message("g", GROUP, "another", sync_once=True)
            await ann.send("g", GROUP, "three")
            await ben.send("g", GROUP, "end")
            messages = ["another", "of a back end", "of a user", "one", "three", "two"]
            for client, expected in (
                (ben, messages),
                (cid, [*messages, "end"]),
                (ann, ["another", "end", "of a back end"]),
            ):
                async with asyncio.timeout(60):
                    received = [(await anext(client)).text for _ in expected]
                assert sorted(received) == sorted(expected), client.uid
            assert cid.positions["g", GROUP] == 5
    await asyncio.to_thread(server.stop)


@pytest.mark.slow
async def test_a_clients_own_command_hides_no_message_with_the_same_seq(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"apiVersion": 3}})
    await asyncio.to_thread(server.start)
    try:
        async with asyncio.timeout(60), connect(server.ws_url, "ann") as ann, connect(server.ws_url, "ben") as ben:
            command = await ann.send("ben", ChannelType.PERSON, "do it", sync_once=True)
            assert (await anext(ben)).sync_once
            first = await ben.send("ann", ChannelType.PERSON, "one")
            await ben.send("ann", ChannelType.PERSON, "two")
            assert command.message_seq == first.message_seq == 1
            assert (await anext(ann)).text == "one"
    finally:
        server.kill()
