"""Listing and closing client connections, on this node and on others."""

import asyncio
import json
import time
from itertools import pairwise

import pytest

from tests.api.calls import OK, Api, FakeNodes
from tests.support.clock import START_MS
from tests.support.stack import NODE_ID, connection_info
from wukong.api.admin import connections
from wukong.api.http.times import format_age, format_time
from wukong.errors import RequestRefused, Unavailable
from wukong.util.work_queue import TimeSlice

OTHER = 7


def others(answer: bytes | Exception = b'{"of":7}') -> FakeNodes:
    return FakeNodes({OTHER: answer})


async def test_a_query_for_another_node_is_forwarded_with_all_fields() -> None:
    nodes = others()
    async with Api(nodes=nodes) as api:
        assert await api.get("/connz?node_id=7&uid=u&offset=2&limit=3&sort=inMsgDesc") == {"of": OTHER}
        assert await api.get("/connz?node_id=7") == {"of": OTHER}
        assert nodes.calls == [
            (OTHER, "connz", {"uid": "u", "offset": 2, "limit": 3, "sort": "inMsgDesc"}),
            (OTHER, "connz", {"uid": "", "offset": 0, "limit": 0, "sort": ""}),
        ]


async def test_requests_of_other_nodes_get_the_same_answer() -> None:
    nodes = others()
    async with Api(nodes=nodes) as api:
        for number, uid in enumerate(("u1", "u2", "v"), start=1):
            await api.stack.connect(uid, number)
        query = {"uid": "u", "offset": 0, "limit": 1, "sort": "idDesc"}
        expected = json.loads(await nodes.call(NODE_ID, "connz", query))
        here = await api.get("/connz?uid=u&limit=1&sort=idDesc")
        assert expected == {**here, "now": expected["now"]}
        assert [row["uid"] for row in expected["connections"]] == ["u2"]
        await nodes.call(NODE_ID, "kick", {"uid": "u1", "conn_id": 1})
        await nodes.call(NODE_ID, "remove", {"uid": "u2", "conn_id": 2})
        await nodes.call(NODE_ID, "remove", {"uid": "somebody", "conn_id": 3})
        assert api.stack.connections.calls == [("end_session", 1, 12, "server kick", 2_000), ("disconnect", 2)]
        varz = json.loads(await nodes.call(NODE_ID, "varz", {"conn": True, "limit": 2}))
        assert varz["server_id"] == str(NODE_ID)
        assert len(varz["conns"]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/conn/kick", "/conn/remove"])
@pytest.mark.parametrize(
    ("fields", "called_node"),
    [
        ({}, None),
        ({"node_id": NODE_ID}, None),
        ({"op_node_id": NODE_ID}, None),
        ({"node_id": OTHER}, OTHER),
        ({"op_node_id": OTHER}, OTHER),
        ({"node_id": OTHER, "op_node_id": NODE_ID}, OTHER),
        ({"node_id": NODE_ID, "op_node_id": OTHER}, None),
    ],
)
async def test_a_connection_is_closed_by_the_node_that_has_its_socket(
    path: str, fields: dict[str, int], called_node: int | None
) -> None:
    nodes = others()
    async with Api(nodes=nodes) as api:
        await api.stack.connect("u", 1)
        assert await api.post(path, {"uid": "u", "conn_id": 1, **fields}) == OK
        assert (len(api.stack.connections.calls) == 1) == (called_node is None)
        if called_node is not None:
            assert nodes.calls == [(called_node, path.rpartition("/")[2], {"uid": "u", "conn_id": 1})]


async def test_an_unknown_op_node_id_is_refused_and_an_unknown_node_id_is_not() -> None:
    nodes = others()
    async with Api(nodes=nodes) as api:
        body = {"uid": "u", "conn_id": 1}
        for conn_id in (1, 0):
            wrong = {**body, "conn_id": conn_id, "op_node_id": 9}
            assert await api.refused("/conn/kick", wrong) == "node not found"
        assert await api.post("/conn/kick", {**body, "node_id": 9}) == OK
        assert await api.refused("/conn/kick", {**body, "conn_id": 0, "node_id": OTHER}) == "conn_id is 0"
        assert nodes.calls == []


@pytest.mark.parametrize(
    ("error", "status"), [(Unavailable("node 7 cannot be called_node now"), 503), (RequestRefused("no"), 400)]
)
async def test_an_unreachable_node_is_reported(error: Exception, status: int) -> None:
    async with Api(nodes=others(error)) as api:
        for method, path, body in (
            ("GET", "/connz?node_id=7", None),
            ("GET", "/varz?node_id=7", None),
            ("POST", "/conn/kick", {"uid": "u", "conn_id": 1, "node_id": OTHER}),
        ):
            answer = await api.call(method, path, body)
            assert (answer.status, answer.body) == (status, {"msg": str(error), "status": status})


# -- of this node --


async def connected(api: Api) -> None:
    for number, uid in enumerate(("alice", "bob", "alicia"), start=1):
        await api.stack.connect(uid, number, flag=number - 1, level=number % 2)
    facts = api.stack.connections.facts
    facts[1] = connection_info(in_messages=5, idle_ms=9_000)
    facts[2] = connection_info(in_messages=9, idle_ms=1_000)
    facts[3] = connection_info(in_messages=7, idle_ms=5_000)


async def test_a_connection_has_the_gateways_counters_and_the_logins_level(api: Api) -> None:
    await connected(api)
    await api.stack.connect("x", 4, flag=99)
    found = await api.get("/connz")
    assert found.keys() == {"connections", "now", "total", "offset", "limit"}
    assert found["connections"][0] == {
        "id": 1,
        "uid": "alice",
        "ip": "198.51.100.4",
        "port": 50122,
        "last_activity": format_time(START_MS),
        "uptime": "3m20s",
        "idle": "9s",
        "pending_bytes": 0,
        "in_msgs": 5,
        "out_msgs": 2,
        "in_msg_bytes": 3,
        "out_msg_bytes": 4,
        "in_packets": 5,
        "out_packets": 6,
        "in_packet_bytes": 7,
        "out_packet_bytes": 8,
        "device": "App(主)",
        "device_id": "device-1",
        "version": 5,
        "proxy_type_format": "本地连接",
        "leader_id": NODE_ID,
        "node_id": NODE_ID,
    }
    assert [each["device"] for each in found["connections"]] == ["App(主)", "Web(从)", "PC(主)", "未知(从)"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "ids"),
    [
        ("", [1, 2, 3]),
        ("uid=ali", [1, 3]),
        ("uid=nobody", []),
        ("limit=2", [1, 2]),
        *((f"limit={limit}", [1, 2, 3]) for limit in ("0", "-5", "x")),
        ("offset=1", [2, 3]),
        ("offset=-1", [1, 2, 3]),
        ("offset=9", []),
        ("sort=idDesc", [3, 2, 1]),
        ("sort=inMsg", [1, 3, 2]),
        ("sort=inMsgDesc&limit=2", [2, 3]),
        ("sort=idle", [2, 3, 1]),
        ("sort=pendingBytes", [1, 2, 3]),
        ("sort=nonsenseDesc", [1, 2, 3]),
    ],
)
async def test_connections_are_filtered_sorted_and_paged(api: Api, query: str, ids: list[int]) -> None:
    await connected(api)
    found = await api.get(f"/connz?{query}")
    assert ([each["id"] for each in found["connections"]], found["total"]) == (ids, 4)
    del api.stack.connections.facts[2]
    found = await api.get(f"/connz?{query}&limit=9")
    assert 2 not in [each["id"] for each in found["connections"]], "its socket is gone"


async def test_listing_many_connections_does_not_block_the_event_loop(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(30):
        await api.stack.connect("u", number)
    described: list[int] = []
    monkeypatch.setattr(connections, "format_age", lambda age_ms: described.append(age_ms) or "")
    monkeypatch.setattr(connections, "TimeSlice", lambda: TimeSlice(slice_s=-1.0))
    listing = asyncio.create_task(api.stack.use_cases.local_connections.page(connections.ConnectionsQuery(limit=30)))
    at_each_turn = [0]
    while not listing.done():
        await asyncio.sleep(0)
        at_each_turn.append(len(described))
    assert at_each_turn[-1] == 60
    assert max(after - before for before, after in pairwise(at_each_turn)) <= 4


@pytest.mark.parametrize(
    ("path", "expected"),
    [("/conn/kick", ("end_session", 1, 12, "server kick", 2_000)), ("/conn/remove", ("disconnect", 1))],
)
async def test_closing_a_connection_leaves_the_others_open(api: Api, path: str, expected: tuple[object, ...]) -> None:
    await connected(api)
    for uid, number, node in (("alice", 1, 7), ("alice", 2, 0), ("alice", 99, 0)):
        assert await api.post(path, {"uid": uid, "conn_id": number, "node_id": node}) == OK
    assert "uid is missing" in await api.refused(path, {"conn_id": 1})
    assert api.stack.connections.calls == []
    assert await api.post(path, {"uid": "alice", "conn_id": 1, "node_id": NODE_ID, "op_node_id": NODE_ID}) == OK
    assert api.stack.connections.calls == [expected]


@pytest.mark.parametrize(
    ("age_ms", "text"),
    [
        (0, "0s"),
        (-5, "0s"),
        (999, "0s"),
        (5_000, "5s"),
        (60_000, "1m0s"),
        (200_000, "3m20s"),
        (3_600_000, "1h0m0s"),
        (93_784_000, "1d2h3m4s"),
    ],
)
def test_ages_leave_out_leading_zeros(age_ms: int, text: str) -> None:
    assert format_age(age_ms) == text


def test_times_are_rfc_3339_with_milliseconds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    assert format_time(START_MS + 5) == "2023-11-14T22:13:20.005Z"
    monkeypatch.setenv("TZ", "Asia/Shanghai")
    time.tzset()
    assert format_time(START_MS) == "2023-11-15T06:13:20.000+08:00"
    monkeypatch.undo()
    time.tzset()
