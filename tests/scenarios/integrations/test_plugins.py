"""Plugins on the nodes of a cluster, one of which is killed."""

import asyncio
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from tests.plugins.fake_plugin import install_fake_plugin, recorded_lines
from tests.scenarios.conftest import open_clients
from tests.support.cluster import ClusterProcesses
from tests.support.http import ApiError, open_api
from tests.support.waiting import until
from tests.support.wire import PERSON, SUCCESS
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import THREAD

INDEX = "index"
SETTINGS = {"wukong": {"slotCount": 4, "pluginsOnEachNode": [INDEX]}}
MESSAGES = 30
ROOMS = 6


def stored(cluster: ClusterProcesses, node: int, no: str) -> list[str]:
    lines = recorded_lines(cluster[node].directory / "plugins", no)
    return [line.split()[-1] for line in lines if line.startswith("stored")]


def channels_seen(cluster: ClusterProcesses, no: str, *nodes: int) -> set[str]:
    """Return the channels of the messages that the plugin received on any of these nodes."""
    lines = [line for node in nodes for line in recorded_lines(cluster[node].directory / "plugins", no)]
    return {line.split()[1] for line in lines if line.startswith("stored")}


@pytest.mark.cluster
@pytest.mark.timeout(300)
async def test_plugins_of_a_cluster_receive_every_message_although_a_node_is_killed(tmp_path: Path) -> None:
    for node in (1, 2, 3):
        folder = tmp_path / f"node-{node}" / "plugins"
        install_fake_plugin(folder, "once")
        install_fake_plugin(folder, INDEX, methods=("PersistAfter",))
    install_fake_plugin(tmp_path / "node-1" / "plugins", "alone", methods=("Route", "Receive"))
    with closing(ClusterProcesses(tmp_path, settings=SETTINGS)) as cluster:
        await asyncio.to_thread(cluster.start)
        rooms = [f"room-{number}" for number in range(ROOMS)]
        async with open_api(cluster[2].http_url) as api, open_clients(cluster[2]) as clients:
            for room in rooms:
                await api.create(room, ["alice"])

            # The rooms lie in several slots. A plugin gets every message only after each slot has registered it.
            for node in (1, 2, 3):
                probing = 0
                while not {*rooms} <= channels_seen(cluster, INDEX, node) & channels_seen(cluster, "once", 1, 2, 3):
                    for room in rooms:
                        await api.send("alice", room, f"probe-{probing}".encode())
                    probing += 1
                    await asyncio.sleep(0.5)
            alice = await clients.connect("alice")
            names = [each["no"] for each in await api.get("/plugins", node_id=1)]
            assert names == ["alone", INDEX, "once"]
            with pytest.raises(ApiError, match=r'HTTP 201 \["POST", "/a"'):  # from another node
                await api.post("/plugins/alone/a?b=c", {})
            await api.post("/user/update_plugin_no", {"uid": "robot", "plugin_no": "alone"})
            root_id = (await alice.send("robot", b"hi", kind=PERSON)).message_id
            await until(lambda: "received alice robot hi" in recorded_lines(cluster[1].directory / "plugins", "alone"))
            await alice.send(Thread(ChannelId(PERSON, "robot"), root_id).id, b"reply", kind=THREAD)
            assert f"checked in robot 1 {root_id}" in recorded_lines(cluster[2].directory / "plugins", "once")
            received = f"received alice robot reply in robot 1 {root_id}"
            await until(lambda: received in recorded_lines(cluster[1].directory / "plugins", "alone"))
            sent = []
            for number in range(MESSAGES):
                if number == MESSAGES // 3:
                    cluster[1].kill()
                    await asyncio.to_thread(cluster.wait_leaders)
                text = f"text-{number}"
                assert (await alice.send(rooms[number % ROOMS], text.encode())).reason_code == SUCCESS
                sent.append(text)
            assert (await alice.send(rooms[0], b"bad")).reason_code == 13
            wanted = set(sent)
            await until(lambda: wanted <= {*stored(cluster, 2, INDEX)} and wanted <= {*stored(cluster, 3, INDEX)})
            await until(lambda: wanted <= {text for node in (1, 2, 3) for text in stored(cluster, node, "once")})
            await asyncio.to_thread(cluster[1].start)
            await until(lambda: wanted <= {*stored(cluster, 1, INDEX)})
        counts = Counter(text for node in (1, 2, 3) for text in stored(cluster, node, "once") if text in wanted)
        assert sum(counts.values()) <= MESSAGES * 4 // 3, "some come twice after a crash, and no others"
        for room in range(ROOMS):
            own = [text for text in dict.fromkeys(stored(cluster, 3, INDEX)) if text in sent[room::ROOMS]]
            assert own == sent[room::ROOMS], "in the order of their channel"
