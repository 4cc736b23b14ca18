"""Clients with several node addresses connect to another node when theirs fails."""

import asyncio
from pathlib import Path

import pytest

from tests.support.binary_client import connect
from tests.support.cluster import running_cluster
from tests.support.fake_server import FakeServer
from wukong.client import AdminClient, ChannelType, ConnectFailed, HttpSyncProvider, State
from wukong.client.connection import heartbeat

GROUP = ChannelType.GROUP
MESSAGES_COUNT = 60
# Takes about a second; the limit is for slow machines.
WITHIN_S = 15.0


@pytest.mark.cluster
async def test_failover_to_another_node_misses_nothing(tmp_path: Path) -> None:
    with running_cluster(tmp_path, proxied=False) as cluster:
        async with AdminClient([node.http_url for node in cluster]) as admin:
            await admin.create_channel("g", subscribers=["ann", "ben"])
            nodes = {f"127.0.0.1:{node.tcp_port}": node for node in cluster}
            async with connect(",".join(nodes), "ben", sync=HttpSyncProvider(admin, "ben")) as ben:
                killed = nodes[ben.address]
                others = [address for address in nodes if address != ben.address]
                # Also stop the node whose API is used first.
                admin.base_url = killed.http_url
                async with connect(admin.route, "ann") as watcher, connect(others, "ann", device_id="phone") as ann:
                    assert watcher.address == ben.address

                    async def send_all() -> None:
                        for number in range(MESSAGES_COUNT):
                            await ann.send("g", GROUP, str(number), timeout=4 * WITHIN_S)
                            if number == MESSAGES_COUNT // 3:
                                killed.kill()

                    sending = asyncio.create_task(send_all())
                    async with asyncio.timeout(4 * WITHIN_S):
                        received = [(await anext(ben)).text for _ in range(MESSAGES_COUNT)]
                    await sending
                    async with asyncio.timeout(WITHIN_S):
                        await watcher.wait_for(State.SYNCED)
                assert received == [str(number) for number in range(MESSAGES_COUNT)]
                assert ben.address in others
                assert watcher.address in others


async def test_one_reachable_address_is_enough(server: FakeServer, unused_address: str) -> None:
    for _ in range(4):  # the client starts at a random address
        async with connect(f"{unused_address}, {server.tcp}", "a") as client:
            assert client.address == server.tcp
    async with AdminClient(["http://" + unused_address, server.url]) as admin:
        await admin.health()


async def test_error_names_all_unreachable_addresses(unused_address: str) -> None:
    with pytest.raises(ConnectFailed, match=f"{unused_address}, {unused_address}: connection refused"):
        await connect([unused_address, unused_address], "a")
    with pytest.raises(ValueError, match="the server address is missing"):
        connect(" , ", "a")


async def test_address_function_is_called_before_each_attempt(server: FakeServer, unused_address: str) -> None:
    addresses = [server.tcp, unused_address]

    async def next_address() -> str:
        return addresses.pop()

    async with connect(next_address, "a", retry_first=True) as client:
        assert client.address == server.tcp
    assert addresses == []


@pytest.mark.usefixtures("idle_time")
async def test_unanswered_send_detects_a_dead_node_quickly(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a node does not close the connection, and the next PING of an idle client may be far away."""
    monkeypatch.setattr(heartbeat, "ANSWER_S", 0.05)
    server.channel("g", GROUP).members.add("a")
    async with connect(server.tcp, "a", ping_interval_s=3_600) as a:
        await a.send("g", GROUP, "one")
        await asyncio.sleep(0.1)  # the first PING is answered
        server.mute, server.sendacks_lost = True, 1
        async with asyncio.timeout(WITHIN_S):
            assert (await a.send("g", GROUP, "two")).message_seq == 2
    assert len(server.connects) >= 2
