"""`GET /message/explain` on real processes: a message's recipients and why, and the delivery to each device.

Data that only one node has is requested from that node. Data that no node has any more is reported as unknown.
"""

import asyncio
import select
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.scenarios.conftest import Clients, Deployment
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess
from tests.support.wire import GROUP, Client, Kind, unique

PATH = "/message/explain"
WAIT_S = 60.0

# any: JSON of a response.
Json = dict[str, Any]


async def explained(api: Api, channel: str, seq: int, **query: str | int) -> Json:
    return dict(await api.get(PATH, channel_id=channel, **{"message_seq": seq, "channel_type": GROUP, **query}))


async def of_user(api: Api, channel: str, seq: int, uid: str, **query: str | int) -> Json:
    (user,) = (await explained(api, channel, seq, uid=uid, **query))["users"]
    assert user["uid"] == uid
    return dict(user)


async def until(fetch: Callable[[], Any], condition: Callable[[Json], bool]) -> Json:
    """Poll until the response matches, because the server handles a RECVACK or a closed socket a moment later."""
    answer: Json = {}
    try:
        async with asyncio.timeout(WAIT_S):
            while not condition(answer := await fetch()):
                await asyncio.sleep(0.02)
    except TimeoutError:
        pytest.fail(f"waited {WAIT_S} s in vain; the last answer was {answer}")
    return answer


async def sent(client: Client, channel: str, payload: bytes = b"hi", **options: Any) -> int:
    """The seq of a SEND."""
    ack = await client.send(channel, payload, **options)
    assert ack.reason_code == 1, ack
    return ack.message_seq


def verdict_of(user: Json) -> tuple[bool | None, str]:
    return user["recipient"], user["why"]


# -- recipients: on one node and on three --


async def test_a_connected_member_is_shown_to_have_received_and_confirmed_the_message(
    clients: Clients, api: Api, deployment: Deployment
) -> None:
    alice, bob = await clients.connect_all([unique("alice"), unique("bob")])
    pc = await clients.connect(bob.uid, device_flag=2)
    channel = unique("room")
    await api.create(channel, [alice.uid, bob.uid])
    seq = await sent(alice, channel)
    user = await until(
        lambda: of_user(api, channel, seq, bob.uid),
        lambda user: len(user["sessions"]) == 2 and all(each["acknowledged_ms"] for each in user["sessions"]),
    )
    assert verdict_of(user) == (True, "member")
    assert user["membership"]["from_seq"] == 0
    assert user["membership"]["from_log_index"] > 0
    assert "until_seq" not in user["membership"]
    assert {(each["device_flag"], each["device_id"]) for each in user["sessions"]} == {
        (bob.device_flag, bob.device_id),
        (2, pc.device_id),
    }
    nodes = {getattr(node, "node_id", 1001) for node in deployment.nodes}
    for session in user["sessions"]:
        assert session["opened_ms"] <= session["pushed_ms"] <= session["acknowledged_ms"]
        assert (session["state"], session["repeated_ms"]) == ("connected", [])
        assert session["node"] in nodes
    everybody = await explained(api, channel, seq)
    assert everybody["counts"] == {"recipients": 1, "pushed": 1, "acknowledged": 1, "by_sync": 0, "exact": True}
    assert {user["uid"] for user in everybody["users"]} == {alice.uid, bob.uid}
    assert [node["covers"] for node in everybody["nodes"]] == [True] * len(deployment.nodes)
    sender = await of_user(api, channel, seq, alice.uid)
    assert sender["sender"]
    assert [each["pushed_ms"] for each in sender["sessions"]] == [0]


# -- delivery outcomes: on private servers --


async def test_a_client_that_does_not_read_is_reported_as_closed_for_that_reason(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server(
        wukong={"sessionOutboundBytes": "64KiB", "payloadBytes": "32KiB"}, messageRetry={"interval": "60s"}
    )
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        alice = await own_clients.connect(unique("alice"), to=server)
        slow = await own_clients.connect(unique("slow"), Kind.TCP, to=server)
        slow.leaving = True
        channel = unique("room")
        await api.create(channel, [alice.uid, slow.uid])
        slow.stop_reading()
        payload = b"x" * 24_000
        for _ in range(100):
            seq, *_ = [await sent(alice, channel, payload) for _ in range(10)]
            user = await of_user(api, channel, seq, slow.uid)
            if user["sessions"][0]["state"] == "ended":
                break
        (session,) = user["sessions"]
        assert (session["state"], session["why"]) == ("ended", "slow")
        assert session["pushed_ms"] <= session["ended_ms"]
        assert session["acknowledged_ms"] == 0
        assert (user["connected"], user["sync"]["way"]) == (False, "conversation")
        later = await sent(alice, channel)
        user = await of_user(api, channel, later, slow.uid)
        assert [(each["pushed_ms"], each["why"]) for each in user["sessions"]] == [(0, "slow")]
        alice.leaving = True
    await asyncio.to_thread(server.stop)
    server.settings = {"wukong": {"deliveryRecordBytes": "off"}}
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        [node] = (await explained(api, channel, later))["nodes"]
        assert (node["recording"], node["covers"]) == (False, False)


async def close_with_unread_data(client: Client) -> None:
    """With unread data, the kernel resets the connection instead of closing it normally."""
    client.stop_reading()
    client.ping()
    readable, _, _ = await asyncio.to_thread(select.select, [client.socket], [], [], WAIT_S)
    assert readable
    await client.close()


async def test_ended_sessions_are_reported_with_their_reasons(server: ServerProcess, own_clients: Clients) -> None:
    async with open_api(server.http_url) as api:
        alice = await own_clients.connect(unique("alice"), to=server)
        bob = unique("bob")
        channel = unique("room")
        await api.create(channel, [alice.uid, bob])

        async def end_of(client: Client, end: Callable[[], Any]) -> tuple[str, str]:
            seq = await sent(alice, channel)
            await client.until(lambda: any(each.message_seq == seq for each in client.received))
            client.leaving = True
            await end()
            user = await until(
                lambda: of_user(api, channel, seq, bob),
                lambda user: any(each["pushed_ms"] and each["state"] == "ended" for each in user["sessions"]),
            )
            (session,) = [each for each in user["sessions"] if each["pushed_ms"] and each["state"] == "ended"]
            return session["why"], session["text"]

        client = await own_clients.connect(bob, to=server)
        assert await end_of(client, client.close) == ("client_closed", "")
        client = await own_clients.connect(bob, to=server)
        assert await end_of(client, lambda: close_with_unread_data(client)) == ("client_closed", "")
        client = await own_clients.connect(bob, to=server)
        quit_device = {"uid": bob, "device_flag": -1}
        await api.post("/user/token", {"uid": bob, "token": "t", "device_flag": 0, "device_level": 0})
        assert await end_of(client, lambda: api.post("/user/device_quit", quit_device)) == ("kicked", "")
        client = await own_clients.connect(bob, to=server)
        connz = await api.get("/connz", uid=bob)
        removal = {"uid": bob, "conn_id": connz["connections"][-1]["id"]}
        assert await end_of(client, lambda: api.post("/conn/remove", removal)) == ("let_go", "")
        client = await own_clients.connect(bob, to=server, device_id="the-same")
        assert await end_of(client, lambda: own_clients.connect(bob, to=server, device_id="the-same")) == (
            "replaced",
            "",
        )


# -- three nodes, of which one is killed --


@pytest.fixture
def nodes(starts_cluster: None, tmp_path: Path) -> Iterator[ClusterProcesses]:
    settings = {"wukong": {"slotCount": 4, "nodeGoneAfter": "2100ms"}}
    with running_cluster(tmp_path, settings=settings, proxied=False) as cluster:
        yield cluster


async def test_the_deliveries_by_a_killed_node_are_reported_as_unknown(
    nodes: ClusterProcesses, own_clients: Clients
) -> None:
    channel = unique("room")
    alice = await own_clients.connect(unique("alice"), to=nodes[1])
    bob = await own_clients.connect(unique("bob"), to=nodes[3])
    carol = await own_clients.connect(unique("carol"), to=nodes[2])
    async with open_api(nodes[1].http_url) as api:
        await api.create(channel, [alice.uid, bob.uid, carol.uid])
        first = await sent(alice, channel)
        user = await until(
            lambda: of_user(api, channel, first, bob.uid), lambda user: bool(user["sessions"][0]["acknowledged_ms"])
        )
        assert user["sessions"][0]["node"] == 3

        # The node is suspended before it is killed, so it never applies the next message.
        bob.leaving = True
        await asyncio.to_thread(nodes[3].pause)
        second = await sent(alice, channel)
        nodes[3].kill()
        await carol.until_received(2)

        answer = await until(
            lambda: explained(api, channel, second),
            lambda answer: not next(user for user in answer["users"] if user["uid"] == bob.uid)["connected"],
        )
        assert {node["node"]: node["answered"] for node in answer["nodes"]} == {1: True, 2: True, 3: False}
        assert (answer["counts"]["pushed"], answer["counts"]["by_sync"], answer["counts"]["exact"]) == (1, 1, False)
        user = await of_user(api, channel, second, bob.uid)
        assert verdict_of(user) == (True, "member")
        (session,) = user["sessions"]
        assert (session["node"], session["state"], session["known"], session["pushed_ms"]) == (3, "lost", False, 0)
        assert (session["why"], session["device_id"]) == ("node_ended", bob.device_id)
        assert user["sync"]["way"] == "conversation"
        # Data from another node is still reported.
        user = await until(
            lambda: of_user(api, channel, second, carol.uid), lambda user: bool(user["sessions"][0]["acknowledged_ms"])
        )
        assert user["sessions"][0]["node"] == 2

        await asyncio.to_thread(nodes[3].start)
        answer = await until(
            lambda: explained(api, channel, second), lambda answer: bool(answer["nodes"][2]["answered"])
        )
        assert not answer["nodes"][2]["covers"]
        assert answer["nodes"][2]["since_ms"] > answer["message"]["sent_ms"]
