"""msg.offline names the users of a failed node, worker or front, once for each message that they have not received."""

import asyncio
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest

from tests.support.cluster import ClusterProcesses, NodeProcess, running_cluster
from tests.support.connection import Connection
from tests.support.http import open_api
from tests.support.webhooks import WebhookReceiver, webhook_receiver
from wukong.app import lost_sessions
from wukong.protocol.packets import Recvack

pytestmark = pytest.mark.cluster

OFFLINE = "msg.offline"
TOKEN = "a-long-secret"
PHONES = ["awake", "deaf"]
RARE = pytest.mark.exhaustive


def named(receiver: WebhookReceiver) -> list[tuple[str, str]]:
    return sorted((item["client_msg_no"], uid) for item in receiver.items(OFFLINE) for uid in item["to_uids"])


async def send(node: NodeProcess, name: str) -> None:
    """Send a message to each phone and to their group. A request may reach a worker that has just failed."""
    for channel_id, channel_type in (("awake", 1), ("deaf", 1), ("team", 2)):
        message = {"from_uid": "ann", "client_msg_no": f"{name} {channel_type}", "payload": "e30="}
        for is_last in [False] * 10 + [True]:
            with suppress(*(() if is_last else (aiohttp.ClientError, TimeoutError))):
                async with open_api(node.http_url) as api, asyncio.timeout(5):
                    await api.post("/message/send", message | {"channel_id": channel_id, "channel_type": channel_type})
                break


def choose_nodes(cluster: ClusterProcesses, failure: str) -> tuple[NodeProcess, NodeProcess]:
    """The process to which the phones connect, and the node that gets the messages."""
    if len(cluster.nodes) == 1:
        return cluster.gateways[0], cluster[1]
    leader = cluster.wait_leaders()[0]
    victim = leader if "leader" in failure else leader % 3 + 1
    return cluster[victim], cluster[victim % 3 + 1]


def fail(cluster: ClusterProcesses, victim: NodeProcess, failure: str) -> None:
    if failure == "killed worker":
        victim.workers()[0].kill()
    elif failure == "frozen worker":
        victim.workers()[0].suspend()
    elif failure.startswith("frozen"):
        victim.pause()
    elif failure.startswith("cut off"):
        cluster.links.block(cluster.links.around(victim.node_id))
    elif failure.startswith("stopped"):
        victim.stop()
    else:
        victim.kill()
    if failure == "restarted node":
        victim.start()


@pytest.mark.parametrize(
    ("failure", "nodes", "fronts", "wukong"),
    [
        ("killed follower", 3, 0, {}),
        pytest.param("killed follower", 3, 0, {"workers": 1}, marks=RARE),
        ("killed front", 1, 1, {"apiVersion": 3}),
        pytest.param("killed worker", 1, 0, {"workers": 1}, marks=RARE),
        pytest.param("restarted node", 1, 0, {}, marks=RARE),
        pytest.param("restarted node", 1, 0, {"workers": 1}, marks=RARE),
        pytest.param("killed leader", 3, 0, {"slotCount": 4}, marks=RARE),
        pytest.param("frozen leader", 3, 0, {"apiVersion": 3}, marks=RARE),
        pytest.param("cut off follower", 3, 0, {}, marks=RARE),
        pytest.param("stopped follower", 3, 0, {}, marks=RARE),
        pytest.param("frozen front", 1, 1, {"workers": 1}, marks=RARE),
        pytest.param("frozen worker", 1, 0, {"workers": 1}, marks=RARE),
    ],
    ids=str,
)
async def test_the_users_of_a_failed_process_get_one_push_for_each_lost_message(
    tmp_path: Path, failure: str, nodes: int, fronts: int, wukong: dict[str, int]
) -> None:
    with webhook_receiver() as receiver:
        settings = {
            "tokenAuthOn": True,
            "webhook": {"httpAddr": receiver.address},
            "wukong": {"slotCount": 1, "nodeGoneAfter": "3s", "recvackTimeout": "off"} | wukong,
        }
        options = {"fronts": fronts, "secret": "s" * 32, "proxied": failure.startswith("cut")}
        with running_cluster(tmp_path, nodes, settings, **options) as cluster:
            victim, survivor = choose_nodes(cluster, failure)

            phones = []
            async with open_api(survivor.http_url) as api:
                await api.post(
                    "/channel", {"channel_id": "team", "channel_type": 2, "subscribers": [*PHONES, "ann", "away"]}
                )
                for uid in PHONES:
                    await api.post("/user/token", {"uid": uid, "token": TOKEN, "device_flag": 0, "device_level": 1})
                    phones.append(await Connection.open("tcp", victim.tcp_port))
                    assert (await phones[-1].login(uid, token=TOKEN)).reason_code == 1
            await send(survivor, "early")
            for _ in range(2):
                recv = await phones[0].recv()
                phones[0].send_packet(Recvack(recv.flags, recv.message_id, recv.message_seq))
            # Until the log has the acknowledgements, which nothing shows from outside.
            await asyncio.sleep(4 * lost_sessions.INTERVAL_S)
            assert named(receiver) == [("early 2", "away")]

            await send(survivor, "before")
            await asyncio.to_thread(fail, cluster, victim, failure)
            await send(survivor, "after")
            expected = [(f"{number} 2", "away") for number in ("early", "before", "after")]
            expected += [(f"early {kind}", "deaf") for kind in (1, 2)]
            expected += [(f"{when} {kind}", uid) for when in ("before", "after") for kind in (1, 2) for uid in PHONES]
            await asyncio.to_thread(receiver.wait, lambda: set(named(receiver)) >= set(expected), 40)
            assert set(named(receiver)) == set(expected)
            # A new sender of webhooks may repeat the last requests.
            if failure in ("killed follower", "cut off follower", "killed front", "frozen front"):
                assert named(receiver) == sorted(expected)
            for phone in phones:
                phone.abort()
