"""Nodes and slots in the format of WuKongIM's console, and refused changes."""

from collections.abc import AsyncIterator

import pytest

from tests.api.accounts import BOSS, CLERK, logins, signed
from tests.api.calls import FORBIDDEN, Api
from tests.api.fake_cluster import REPORT, ClusterEnvironment
from wukong.raft.log import Member

CHANNEL = "/cluster/channels/g/2"
SLOT = "/cluster/slots/0"


@pytest.fixture
def env() -> ClusterEnvironment:
    """Node 2 answers, node 3 is gone."""
    env = ClusterEnvironment()
    env.set_report(2, {**REPORT, "uptime_s": 3_723})
    env.controller.disconnected(3)
    return env


@pytest.fixture
async def api(env: ClusterEnvironment) -> AsyncIterator[Api]:
    async with Api(cluster=env.admin, logins=logins(BOSS, CLERK)) as api:
        yield api


async def test_nodes_are_listed_without_zero_values(api: Api) -> None:
    found = await api.get("/cluster/nodes")
    one, two, three = found["data"]
    joined = {"role": 0, "allow_vote": 1, "status": 3, "status_format": "已加入", "slot_count": 3, "term": 1}
    assert found["total"] == 3
    assert (
        one.items() >= {**joined, "id": 1, "is_leader": 1, "online": 1, "slot_leader_count": 2, "uptime": "0s"}.items()
    )
    assert two == {
        **joined,
        "id": 2,
        "cluster_addr": two["cluster_addr"],
        "online": 1,
        "slot_leader_count": 1,
        "uptime": "1h2m3s",
        "app_version": "0.9",
        "config_version": 1_000,
    }
    assert three == {**joined, "id": 3, "cluster_addr": three["cluster_addr"]}
    assert await api.get("/cluster/node") == one
    simple = await api.get("/cluster/simpleNodes")
    omitted = {"term", "uptime", "app_version", "config_version"}
    assert simple == {
        "total": 3,
        "data": [{name: value for name, value in node.items() if name not in omitted} for node in found["data"]],
    }


@pytest.mark.slow
async def test_a_joining_node_is_no_voter_yet(api: Api, env: ClusterEnvironment) -> None:
    env.groups[1].members = tuple(Member(node, 10 * node, node != 2) for node in (1, 2, 3))
    env.groups[2].members = tuple(Member(node, 10 * node, True) for node in (1, 2))
    _, learner, joining = (await api.get("/cluster/nodes"))["data"]
    assert (learner["allow_vote"], learner["status"]) == (0, 3)
    assert (joining["allow_vote"], joining["status"], joining["slot_count"]) == (0, 2, 2)


async def test_slots_are_listed(api: Api, env: ClusterEnvironment) -> None:
    env.groups[2].leader = None
    found = await api.get("/cluster/allslot")
    assert found["total"] == 3
    assert found["data"][1] == {
        "id": 1,
        "leader_id": 2,
        "term": 1,
        "replicas": [1, 2, 3],
        "channel_count": 0,
        "log_index": 1_200,
        "status": 0,
        "status_format": "正常",
    }
    lost = found["data"][2]
    assert (lost["leader_id"], lost["status"], lost["log_index"]) == (0, 1, 1_000)
    assert [slot["id"] for slot in await api.get("/cluster/slots?ids=2,0,99")] == [0, 2]
    for query in ("", "?ids=", "?ids=x", "?ids=9", "?ids=-1", "?ids=" + "9" * 30):
        assert await api.get(f"/cluster/slots{query}") == []


async def test_a_slot_is_described_with_its_log_indexes(api: Api) -> None:
    assert await api.get("/cluster/slots/1/config") == {
        "id": 1,
        "leader_id": 2,
        "term": 1,
        "replicas": [1, 2, 3],
        "log_max_index": 1_000,
        "leader_log_max_index": 1_200,
        "applied_index": 1_000,
    }
    here, leader = await api.get("/cluster/slots/1/replicas")
    assert (here["replica_id"], here["role"], here["last_log_seq"]) == (1, 1, 1_000)
    assert (leader["replica_id"], leader["role"], leader["last_log_seq"]) == (2, 3, 1_200)
    assert (leader["applied_index"], leader["committed_index"], leader["term"]) == (1_180, 1_190, 4)
    local = await api.get("/cluster/slots/1/localReplica")
    assert local == {name: here[name] for name in local}
    assert here.keys() - local.keys() == {"role", "role_format", "last_log_time_format"}
    page = {"next": 0, "pre": 0, "applied": 1_180, "last": 1_200, "more": 0, "logs": []}
    assert await api.get("/cluster/logs?node_id=2&log_type=2&slot=1") == page
    first = page | {"applied": 1_000, "last": 1_000}
    assert await api.get("/cluster/logs?node_id=2&log_type=1&slot=7") == first
    assert (await api.call("GET", "/cluster/devtools/checkLogConflict")).body == ""


async def test_the_configuration_has_wukongims_keys_and_no_zeros(api: Api) -> None:
    found = await api.get("/cluster/info")
    assert found.keys() == {"version", "slotCount", "slotReplicaCount", "channelReplicaCount", "term", "nodes", "slots"}
    assert found["slots"][0] == {"leader": 1, "term": 1, "replicas": [1, 2, 3]}
    address = found["nodes"][2]["clusterAddr"]
    assert found["nodes"][2] == {"id": 3, "clusterAddr": address, "allowVote": True, "status": 3}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/cluster/logs", "node not found"),
        ("/cluster/logs?node_id=9", "node not found"),
        ("/cluster/logs?node_id=3", "node offline"),
        ("/cluster/logs?node_id=1&log_type=2&slot=-1", "slot not found"),
        *(
            (f"/cluster/slots/{slot}/{part}", "slot not found")
            for slot in (3, 10**8)
            for part in ("config", "replicas")
        ),
        ("/cluster/slots/3/localReplica", "slot not found"),
        ("/cluster/slots/x/config", "invalid syntax"),
        ("/cluster/slots/-1/localReplica", "invalid syntax"),
        ("/cluster/nodes/9/channels", "node not found"),
        ("/cluster/nodes/3/channels", "node offline"),
        ("/cluster/channels?node_id=9", "node not found"),
    ],
)
async def test_unknown_nodes_and_slots_are_refused(api: Api, path: str, text: str) -> None:
    assert text in await api.refused(path, method="GET")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "user", "instead"),
    [
        (f"{SLOT}/migrate", "boss", "/cluster/member/replace"),
        (f"{SLOT}/migrate", "clerk", ""),
        (f"{SLOT}/migrate", "", ""),
        (f"{SLOT}/election", "boss", "/cluster/transfer"),
        (f"{SLOT}/election", "clerk", "/cluster/transfer"),
        (f"{SLOT}/election", "nobody", ""),
        ("/cluster/slots/x/election", "", ""),
        ("/cluster/slots/9/election", "boss", "slot not found"),
        (f"{CHANNEL}/start", "boss", "not individual channels"),
        (f"{CHANNEL}/start", "clerk", ""),
        (f"{CHANNEL}/stop", "boss", "not individual channels"),
        (f"{CHANNEL}/stop", "", ""),
        (f"{CHANNEL}/migrate", "boss", "not individual channels"),
        (f"{CHANNEL}/migrate", "", "not individual channels"),
    ],
)
async def test_refused_changes_name_the_alternative_to_permitted_users(
    api: Api, path: str, user: str, instead: str
) -> None:
    headers = {"Authorization": f"Bearer {signed(username=user)}"} if user else {}
    answer = await api.call("POST", path, {"migrate_from": 1, "migrate_to": 2}, headers={"token": "", **headers})
    assert answer.status == 400
    if instead:
        assert answer.body["status"] == 400 and instead in answer.body["msg"]
    else:
        assert answer.v2_body == FORBIDDEN
