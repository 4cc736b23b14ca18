"""Client SDKs, which cannot be changed, when nodes fail or a token is replaced."""

import asyncio
import random
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from tests.scenarios.conftest import Clients, open_clients
from tests.support import wire
from tests.support.cluster import DEFAULT_SLOTS, ClusterProcesses, running_cluster
from tests.support.http import Api, open_api
from tests.support.wire import PERSON, SUCCESS, Client, Kind, LoginRefused, unique

AUTH_FAIL = 2
WITHIN_S = 60.0


@pytest.fixture(scope="module")
def cluster(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    settings = {"tokenAuthOn": True, **DEFAULT_SLOTS}
    with running_cluster(tmp_path_factory.mktemp("phones"), settings=settings, proxied=False) as started:
        yield started
        assert started.complaints() == []


@pytest.fixture
async def clients() -> AsyncIterator[Clients]:
    async with open_clients() as opened:
        yield opened


async def give_token(api: Api, uid: str, token: str = "t") -> None:
    await api.post("/user/token", {"uid": uid, "token": token, "device_flag": 0, "device_level": 1})


async def test_clients_reconnect_by_themselves_when_two_of_three_nodes_fail(
    cluster: ClusterProcesses, clients: Clients, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Longer than a login may wait.
    monkeypatch.setattr(wire, "LOGIN_TIMEOUT_S", 2 * WITHIN_S)

    async def log_in(uid: str, kind: Kind = Kind.TCP) -> Client:
        """Log in as every SDK does, and again after a disconnect."""
        while True:
            phone = await clients.connect(uid, kind, to=left, token="t")
            await asyncio.sleep(0.5)
            if phone.is_open:
                return phone
            phone.leaving = True

    left, *away = random.sample(list(cluster), 3)
    uids = [unique("phone") for _ in range(12)]
    async with open_api(*(node.http_url for node in cluster)) as api:
        for uid in uids:
            await give_token(api, uid)
    stays, friend = [await clients.connect(uid, to=left, token="t") for uid in uids[:2]]
    for node in away:
        node.kill()
    # Some log in before the node notices that it is alone, some after.
    logins = [asyncio.create_task(log_in(uid)) for uid in uids[2:7]]
    while "no leader with a majority" not in await asyncio.to_thread(left.why_unhealthy):
        await asyncio.sleep(0.1)
    logins += [asyncio.create_task(log_in(uid, Kind.WS)) for uid in uids[7:]]
    for node in away:
        node.launch()
    written = stays.send(friend.uid, b"written meanwhile", kind=PERSON)
    stays.ping()
    await stays.until(lambda: stays.pongs == 1)
    assert not any(login.done() for login in logins), (
        "neither refused nor closed, because some SDKs would never reconnect"
    )
    assert stays.is_open
    assert all(phone.is_open for phone in await asyncio.gather(*logins))
    assert (await written).reason_code == SUCCESS
    await friend.until_received(1)
    assert stays.is_open
    await asyncio.to_thread(cluster.wait_healthy)


async def test_a_new_token_is_valid_on_every_node_at_once(cluster: ClusterProcesses, clients: Clients) -> None:
    uid = unique("phone")
    nodes = list(cluster)

    async def log_in(number: int, token: str) -> Client:
        client = Client(uid, Kind.TCP, token=token, device_id="d")
        await client.open("127.0.0.1", nodes[number % 3].tcp_port)
        return client

    async with open_api(nodes[0].http_url) as api:
        for number in range(60):
            await give_token(api, uid, f"token-{number}")
            client = await log_in(number, f"token-{number}")
            client.abort()
    before = applied(cluster, uid)
    for number in range(30):
        with pytest.raises(LoginRefused) as refused:
            await log_in(number, "token-0")
        assert refused.value.args == LoginRefused(AUTH_FAIL).args
    # The logout of the last client may arrive late.
    assert applied(cluster, uid) - before <= 5


def applied(cluster: ClusterProcesses, uid: str) -> Any:
    return max(each.applied for node in cluster for each in node.slots() if each.slot == cluster.slot(uid))
