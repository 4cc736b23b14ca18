"""Logouts of one device or session, and user.session.status, on three nodes with a worker and a front."""

import asyncio
import random
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import jwt
import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.delivery.test_lagging_processes import confirm
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.server import ServerProcess
from tests.support.waiting import until
from tests.support.webhooks import WebhookReceiver, webhook_receiver
from tests.support.wire import PERSON, Client, Kind, LoginRefused, Unanswered, unique
from wukong.client import sign_token

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

SECRET = "a secret of the back end and of the server"
EVENT = "user.session.status"
LOGINS_COUNT = 30


@pytest.fixture(scope="module")
def receiver() -> Iterator[WebhookReceiver]:
    with webhook_receiver() as opened:
        yield opened


@pytest.fixture(scope="module")
def cluster(
    starts_cluster: None, tmp_path_factory: pytest.TempPathFactory, receiver: WebhookReceiver
) -> Iterator[ClusterProcesses]:
    settings = {
        "tokenAuthOn": True,
        "webhook": {"httpAddr": receiver.address, "focusEvents": [EVENT], "msgNotifyEventPushInterval": "50ms"},
        "wukong": {"slotCount": 3, "tokenSecret": SECRET, "apiVersion": 3},
    }
    options = {"own_settings": {1: {"wukong": {"workers": 1}}}, "secret": unique("secret"), "fronts": 1}
    with running_cluster(tmp_path_factory.mktemp("devices"), 3, settings, proxied=False, **options) as made:
        yield made


async def session_ids(node: ServerProcess, uid: str) -> dict[str, int]:
    return {each["device_id"]: each["session_id"] for each in await confirm(node, "/user/onlinestatus", [uid])}


async def assert_cut_off(ended: list[Client], others: list[Client], bob: Client) -> None:
    """Call it directly after a logout's response."""
    uid, payload = others[0].uid, unique("secret").encode()
    sent = [each.send(bob.uid, b"please send money", kind=PERSON) for each in ended if each.is_open]
    sent += [each.start_call("sync") for each in ended if each.is_open and each.kind is not Kind.TCP]
    assert (await bob.send(uid, payload, kind=PERSON)).reason_code == 1
    for other in others:
        await other.until(lambda other=other: any(each.payload == payload for each in other.received))
        assert (await other.send(bob.uid, b"still here", kind=PERSON)).reason_code == 1
    assert {type(each) for each in await asyncio.gather(*sent, return_exceptions=True)} <= {Unanswered}
    for session in ended:
        await session.until(session.closed.is_set)
        assert payload not in [each.payload for each in session.received]
    assert b"please send money" not in [each.payload for each in bob.received]


@pytest.mark.parametrize("token_kind", ["own", "shared", "signed"])
async def test_a_device_that_races_its_logout_stays_out_and_the_others_stay_in(
    cluster: ClusterProcesses, own_clients: Clients, token_kind: str
) -> None:
    rng = random.Random(seed := random.randrange(1 << 32))
    print("seed", seed)
    await asyncio.to_thread(cluster.wait_healthy)
    uid, friend = unique("ann"), unique("bob")
    token = sign_token(SECRET, uid) if token_kind == "signed" else token_kind
    await confirm(cluster[1], "/user/token", {"uid": uid, "token": "shared", "device_flag": 1})
    if token_kind == "own":
        await confirm(cluster[2], "/user/token", {"uid": uid, "token": token, "device_flag": 1, "device_id": "lost"})
    bob = await own_clients.connect(friend, to=cluster[2], token=sign_token(SECRET, friend))
    others = [await own_clients.connect(uid, to=each, token="shared", device_flag=1) for each in cluster.all]
    lost: list[Client] = []

    async def log_in(gateway: ServerProcess, delay_s: float = 0) -> None:
        await asyncio.sleep(delay_s)
        kind = rng.choice(list(Kind))
        lost.append(await own_clients.connect(uid, kind, to=gateway, token=token, device_flag=1, device_id="lost"))
        lost[-1].leaving = True

    async def race() -> None:
        with suppress(LoginRefused, OSError):
            await log_in(rng.choice(cluster.all), rng.uniform(0, 0.4))

    await log_in(rng.choice(cluster.all))
    racing = asyncio.gather(*(race() for _ in range(LOGINS_COUNT)))
    await asyncio.sleep(0.2)
    await confirm(rng.choice(cluster.running), "/user/device_quit", {"uid": uid, "device_id": "lost"})
    await assert_cut_off(lost, others, bob)
    await racing
    assert (await session_ids(cluster[3], uid)).keys() == {each.device_id for each in others}
    for gateway in cluster.all:
        with pytest.raises(LoginRefused):
            await log_in(gateway)


async def test_a_session_id_names_one_session_on_any_node(cluster: ClusterProcesses, own_clients: Clients) -> None:
    await asyncio.to_thread(cluster.wait_healthy)
    uid, friend = unique("ann"), unique("bob")
    bob = await own_clients.connect(friend, to=cluster[2], token=sign_token(SECRET, friend))
    options: dict[str, Any] = {"token": sign_token(SECRET, uid), "device_flag": 1}
    devices = [await own_clients.connect(uid, Kind.JSON, to=each, **options) for each in (*cluster.all, cluster[2])]
    ids = await session_ids(cluster[1], uid)
    assert len(set(ids.values())) == len(devices) and max(ids.values()) < 2**53
    while len(devices) > 1:
        ended = devices.pop(0)
        body = {"uid": uid, "session_id": ids[ended.device_id], "reason": "bye", "reason_code": 200}
        await confirm(cluster[3], "/user/device_quit", body)
        await assert_cut_off([ended], devices, bob)
        assert (ended.kicked.reason_code, ended.kicked.reason) == (200, "bye")


async def test_the_backend_learns_why_each_session_has_ended(
    cluster: ClusterProcesses, own_clients: Clients, receiver: WebhookReceiver
) -> None:
    await asyncio.to_thread(cluster.wait_healthy)
    uid, node = unique("ann"), cluster[1]

    async def log_in(device_id: str, to: ServerProcess = node, token: str = "", **options: Any) -> Client:
        token = token or sign_token(SECRET, uid, device_level=0)
        client = await own_clients.connect(uid, to=to, token=token, device_id=device_id, **options)
        client.leaving = True
        return client

    def events() -> list[dict[str, Any]]:
        return [each for each in receiver.first_items(EVENT) if each["uid"] == uid]

    async def last_end(device_id: str) -> tuple[Any, ...]:
        def ends() -> list[dict[str, Any]]:
            return [each for each in events() if each["device_id"] == device_id and not each["online"]]

        await until(ends)
        return tuple(map(ends()[-1].get, ("close_reason", "reason_code", "reason")))

    await (await log_in("closed")).close()
    assert await last_end("closed") == ("peer_closed", None, None)
    await log_in("twice")
    await log_in("twice", cluster[2])
    assert await last_end("twice") == ("replaced", None, "presence_conflict")
    await until(lambda: len(events()) == 5)
    found = [(each["node_id"], each["online"], each["total_online_count"]) for each in events()[2:]]
    assert found == [(1, True, 1), (1, False, 0), (2, True, 1)]

    for path, cause in (
        ("/conn/kick", ("kicked", 12, "server kick")),
        ("/conn/remove", ("maintenance", None, "reconnect")),
    ):
        await log_in(path)
        await confirm(node, path, {"uid": uid, "conn_id": (await session_ids(node, uid))[path]})
        assert await last_end(path) == cause
    claims = {"sub": uid, "exp": events()[-1]["timestamp_ms"] // 1000 - 25}
    await log_in("expired", token=jwt.encode(claims, jwt.Key.load(SECRET, "HS256")))
    assert await last_end("expired") == ("policy_violation", None, "token_expired")

    await log_in("crashed", cluster[3])
    old_id = (await session_ids(node, uid))["crashed"]
    cluster[3].kill()
    await asyncio.to_thread(cluster[3].start)
    assert await last_end("crashed") == ("server_stop", None, "node_ended")
    await log_in("later", cluster[3])
    assert abs((await session_ids(node, uid))["later"] - old_id) > 10**9
    await confirm(node, "/user/revoke_tokens", {"uid": uid})
    assert await last_end("later") == ("kicked", None, "tokens revoked")
