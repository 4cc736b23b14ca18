"""Logins with an old token race its revocation, on three nodes with a worker and a front."""

import asyncio
import random
from collections.abc import Iterator
from contextlib import suppress

import pytest

from tests.scenarios.delivery.test_lagging_processes import confirm, paused
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.server import ServerProcess
from tests.support.wire import PERSON, Client, Kind, LoginRefused, Unanswered, unique
from wukong.client import AdminClient, sign_token

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

SECRET = "a secret of the back end and of the server"
LOGINS_COUNT = 200


@pytest.fixture(scope="module")
def cluster(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    own_keys = {"slotCount": 3, "tokenSecret": SECRET, "nodeGoneAfter": "3s"}
    settings = {"tokenAuthOn": True, "wukong": own_keys}
    options = {"own_settings": {1: {"wukong": {"workers": 1}}}, "secret": unique("secret"), "fronts": 1}
    with running_cluster(tmp_path_factory.mktemp("revocation"), 3, settings, proxied=False, **options) as made:
        yield made


async def log_in(uid: str, token: str, gateway: ServerProcess, kind: Kind = Kind.TCP) -> Client:
    port = gateway.tcp_port if kind is Kind.TCP else gateway.ws_port
    return await Client(uid, kind, token=token).open("127.0.0.1", port)


@pytest.mark.parametrize("fault", ["none", "lagging node", "failover"])
async def test_no_session_survives_the_response(cluster: ClusterProcesses, fault: str) -> None:
    rng = random.Random(seed := random.randrange(1 << 32))
    print("seed", seed)
    await asyncio.to_thread(cluster.wait_healthy)
    uid = unique("ann")
    old = sign_token(SECRET, uid)
    leader = cluster[await asyncio.to_thread(cluster.leader_of, uid)]
    asked, follower = (node for node in cluster if node is not leader)
    sessions = [await log_in(uid, old, gateway) for gateway in cluster.all]

    async def race() -> None:
        # The revocation is stored two to three seconds after its request.
        await asyncio.sleep(rng.uniform(1.5, 3.5))
        with suppress(LoginRefused, OSError):
            sessions.append(await log_in(uid, old, rng.choice(cluster.all), rng.choice(list(Kind))))

    async def disturb() -> None:
        await asyncio.sleep(rng.uniform(1.8, 2.6))
        if fault == "failover":
            leader.kill()
        elif fault == "lagging node":
            with paused(follower.process("core")):
                await asyncio.sleep(1.5)

    others = asyncio.gather(disturb(), *(race() for _ in range(LOGINS_COUNT)))
    try:
        await confirm(asked, "/user/revoke_tokens", {"uid": uid})
        sent = [each.send("bob", b"please send money", kind=PERSON) for each in sessions if each.is_open]
        assert await confirm(asked, "/user/onlinestatus", [uid]) == []
        assert {type(each) for each in await asyncio.gather(*sent, return_exceptions=True)} <= {Unanswered}
        await others
        for session in sessions:
            await session.until(session.closed.is_set)
        assert [each.kicked for each in sessions if each.kicked] == []
        assert await confirm(asked, "/conversation/sync", {"uid": "bob", "msg_count": 1}) == []

        for node in cluster.running:
            with pytest.raises(LoginRefused):
                await log_in(uid, old, node)
            sessions.append(await log_in(uid, sign_token(SECRET, uid), node))
        token = (asked.data_dir / "operator.token").read_text().strip()
        async with AdminClient(asked.http_url, token) as admin:
            logins = (await admin.ask(dict, "GET", "/user/logins", query={"uid": uid}))["logins"]
        reasons = {each["why"] for each in logins if each["refused"]}
        assert reasons and all("tokens were revoked" in why for why in reasons)
    finally:
        await others
        await asyncio.gather(*(each.close() for each in sessions))
        if not leader.is_running:
            await asyncio.to_thread(leader.start)
