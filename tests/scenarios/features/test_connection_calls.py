"""Calls and hints over a client's own connection, on real servers: who may call, and through which gateways."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import jwt
import pytest

from tests.app.test_server import config_of
from tests.support.cluster import ClusterProcesses, NodeProcess, running_cluster
from tests.support.http import Api, open_api
from tests.support.server import changed
from tests.support.wire import GROUP, PERSON, CallFailed, Client, Kind, Unanswered, fence, unique
from wukong.app.server import Server
from wukong.channel.permissions import IN_DENYLIST
from wukong.constants import VISITORS_SUFFIX
from wukong.limits import HOUR_MS, MAX_BLOCKS_PER_DAY
from wukong.protocol.edit_hints import BLOCKS_CHANGED, CHAT_CHANGED

SECRET = "a secret that signs the tokens of this test"
SETTINGS = {
    "tokenAuthOn": True,
    "customerService": {"visitorsOn": True},
    "wukong": {"userCalls": ["read", "write", "block"], "tokenSecret": SECRET, "slotCount": 2},
}


def signed_token(uid: str, valid_s: float = 3_600) -> str:
    return jwt.encode({"sub": uid, "exp": time.time() + valid_s}, jwt.Key.load(SECRET, "HS256"))


@pytest.fixture(scope="module")
def nodes(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    """Node 1 is one process, node 2 has a worker, and there is a front."""
    workers = {1: {"wukong": {"workers": 0}}, 2: {"wukong": {"workers": 1}}}
    options = {"own_settings": workers, "secret": unique("a-secret"), "fronts": 1, "proxied": False}
    # So that a flood reaches the limit on a slow machine too.
    options["before"] = changed("wukong.limits.CALL_UNITS_PER_SECOND", 1)
    with running_cluster(tmp_path_factory.mktemp("calls"), 2, SETTINGS, **options) as started:
        yield started
        assert started.complaints() == []


@pytest.fixture
async def api(nodes: ClusterProcesses) -> AsyncIterator[Api]:
    async with open_api(nodes.http_url, fence_slots=nodes.slot_count) as opened:
        yield opened


class Devices:
    def __init__(self) -> None:
        self.all: list[Client] = []

    async def log_in(self, ws_port: int, uid: str, token: str | None = None, **options: Any) -> Client:
        """Log in over JSON-RPC, by default with a signed token."""
        client = Client(uid, Kind.JSON, token=signed_token(uid) if token is None else token, **options)
        self.all.append(await client.open("127.0.0.1", ws_port))
        return client


@pytest.fixture
async def devices() -> AsyncIterator[Devices]:
    made = Devices()
    yield made
    for client in made.all:
        await client.close()
        assert client.faults == []


async def refusal(client: Client, name: str = "sync", **body: Any) -> CallFailed:
    with pytest.raises(CallFailed) as failed:
        await client.call(name, **body)
    return failed.value


async def set_token(api: Api, uid: str, token: str, level: int = 0) -> None:
    await api.post("/user/token", {"uid": uid, "token": token, "device_flag": 0, "device_level": level})


@pytest.mark.parametrize("index", [0, 1, 2], ids=["in process", "worker", "front"])
async def test_calls_work_through_every_gateway(
    nodes: ClusterProcesses, api: Api, devices: Devices, index: int
) -> None:
    ann, ben, room = unique("ann"), unique("ben"), unique("room")
    chat = {"channel_id": room, "channel_type": GROUP}
    await api.create(room, [ann, ben])
    # The largest payload makes an answer that is larger than any limit for unsent data of calls.
    message_id = str((await api.send(ben, room, b"x" * 640 * 1024))["message_id"])
    client = await devices.log_in(nodes.all[index].ws_port, ann)

    ready = await client.enable_hints(chats=True)
    assert ready["chats"] and {"sync", "react"} <= set(ready["calls"])
    assert not {"pin", "search", "conversations"} & set(ready["calls"])
    assert await client.call("sync") == await api.post("/user/call", {"uid": ann, "call": "sync", "body": {}})
    await client.call("react", **chat, message_id=message_id, emoji="👍", uid=ben, login_uid=ben)
    (message,) = (await client.call("history", **chat))["messages"]
    assert [each["uid"] for each in message["reactions"]] == [ann]

    failed = await refusal(client, "recall", **chat, message_id=message_id)
    assert (failed.status, failed.code) == (403, "not_author")
    failed = await refusal(client, "pin", **chat, message_id=message_id)
    assert (failed.status, failed.code, "wukong.userCalls" in failed.text) == (403, "not_granted", True)
    failed = await refusal(client, "history", channel_id=5)
    assert (failed.status, "channel_id" in failed.text) == (400, True)


async def test_a_flood_ends_at_the_rate_limit_and_shows_in_the_metrics(
    nodes: ClusterProcesses, api: Api, devices: Devices
) -> None:
    node, ann, room = nodes[1], unique("ann"), unique("room")
    await api.create(room, [ann])
    message_id = str((await api.send(ann, room, b"hi"))["message_id"])
    client, other = await devices.log_in(node.ws_port, ann), await devices.log_in(node.ws_port, unique("ben"))
    with pytest.raises(CallFailed) as failed:
        while True:
            await client.start_call("react", channel_id=room, channel_type=GROUP, message_id=message_id, emoji="a")
    assert (failed.value.status, failed.value.code, failed.value.retry_after_ms > 0) == (429, "rate_limited", True)
    assert (await other.start_call("sync"))["chats"] == []
    assert (await client.send(room, b"still here")).reason_code == 1
    metrics = await asyncio.to_thread(node.metrics)
    assert metrics['wukong_calls_total{status="429"}'] >= 1
    assert metrics["wukong_calls_busy_seconds_total"] > 0
    assert metrics["wukong_calls_running"] == metrics["wukong_calls_waiting"] == 0


async def test_only_a_login_with_a_checked_token_may_call(nodes: ClusterProcesses, api: Api, devices: Devices) -> None:
    ann, visitor, port = unique("ann"), unique("visitor") + VISITORS_SUFFIX, nodes[1].ws_port
    await set_token(api, ann, "right")
    await set_token(api, visitor, "right")
    for uid, token in [(ann, "right"), (ann, None), (visitor, "right"), (visitor, None)]:
        assert (await (await devices.log_in(port, uid, token)).call("sync"))["chats"] == []
    forged = jwt.encode({"sub": visitor, "exp": time.time() + 60}, jwt.Key.load(SECRET.upper(), "HS256"))
    for uid, token in [(visitor, ""), (visitor, "wrong"), (visitor, forged)]:
        client = await devices.log_in(port, uid, token)
        assert (await client.enable_hints(chats=True))["calls"] == []
        failed = await refusal(client)
        assert (failed.status, failed.code) == (403, "token_not_checked")


async def test_the_login_of_a_second_tab_leaves_the_calls_of_the_first(
    nodes: ClusterProcesses, api: Api, devices: Devices
) -> None:
    ann = unique("ann")
    await set_token(api, ann, "first")
    client = await devices.log_in(nodes[2].ws_port, ann, "first")
    await set_token(api, ann, "second")
    assert (await client.call("sync"))["chats"] == []


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/user/token", {"token": "new", "device_flag": 0, "device_level": 1}),
        ("/user/device_quit", {"device_flag": -1}),
        ("/user/ban", {}),
        ("/user/forget", {}),
    ],
)
async def test_whatever_ends_a_session_ends_its_calls_before_its_socket_closes(
    nodes: ClusterProcesses, api: Api, devices: Devices, path: str, body: dict[str, Any]
) -> None:
    ann = unique("ann")
    client = await devices.log_in(nodes[2].ws_port, ann)
    await api.post(path, {"uid": ann, **body})
    with pytest.raises(Unanswered):
        answer = client.start_call("sync")
        await client.until(lambda: client.kicked is not None or answer.done())
        await client.close()
        await answer


async def test_a_server_without_a_file_answers_any_token_until_it_is_protected(
    tmp_path: Path, devices: Devices
) -> None:
    server = Server(config_of(tmp_path))
    services = await server.start()
    try:
        client = await devices.log_in(services.ws_port, "ann", "anything")
        assert {"sync", "edit", "pin", "members", "presence", "search"} <= set(
            (await client.enable_hints(chats=True))["calls"]
        )
        # A local page of another origin can open the WebSocket, and the API is just as open to it.
        async with open_api(f"http://127.0.0.1:{services.http_port}") as api:
            request, origin = {"uid": "ann", "call": "sync", "body": {}}, {"Origin": "http://localhost:3000"}
            forwarded = await api.call("POST", "/user/call", request, headers=origin)
        assert (forwarded.body, forwarded.headers["access-control-allow-origin"]) == (await client.call("sync"), "*")

        await server.reload(config_of(tmp_path, WK_MANAGERTOKEN="secret"))
        failed = await refusal(client)
        assert (failed.status, failed.code, "wukong.userCalls" in failed.text) == (403, "calls_off", True)
        await server.reload(config_of(tmp_path, WK_MANAGERTOKEN="secret", WK_WUKONG_USERCALLS="read"))
        failed = await refusal(client)
        assert (failed.status, failed.code, "tokenAuthOn: true" in failed.text) == (403, "token_not_checked", True)
    finally:
        await server.stop()


# Hints ---------------------------------------------------------------------------------------------------------------


async def device_with_hints(devices: Devices, gateway: NodeProcess, uid: str, **more: bool) -> Client:
    client = await devices.log_in(gateway.ws_port, uid)
    await client.enable_hints(**more)
    return client


async def test_the_other_devices_of_a_user_learn_that_a_chat_has_changed(
    nodes: ClusterProcesses, api: Api, devices: Devices
) -> None:
    ann, ben, room = unique("ann"), unique("ben"), unique("room")
    phone, laptop, _ = [await device_with_hints(devices, each, ann, chats=True) for each in nodes.all]
    released = await device_with_hints(devices, nodes[2], ann)
    await device_with_hints(devices, nodes[2], ben, chats=True)
    assert released.events_of("message_updates.ready") == [{"enabled": True, "epoch": "0"}]

    async def take_hints() -> list[set[tuple[str, int]]]:
        """Return the chats of the hints since the last call: of Ann's devices that asked, and of Ben."""
        await fence(api, devices.all)
        found = [{tuple(hint.values()) for hint in each.events_of(CHAT_CHANGED)} for each in devices.all]
        for each in devices.all:
            each.events.clear()
        assert found[0] == found[1] == found[2] and not found[3]
        return [found[0], found[4]]

    await api.send(ben, ann, b"hi", kind=PERSON)
    assert await take_hints() == [set(), set()]
    for name, body in [("read", {}), ("unread", {}), ("set_chat", {"muted": True}), ("set_chat", {"deleted": True})]:
        await phone.call(name, channel_id=ben, channel_type=PERSON, **body)
        assert await take_hints() == [{(ben, PERSON)}, set()], name

    group = {(room, GROUP)}
    await api.create(room, [ben])
    assert await take_hints() == [set(), group]
    for change in ("blacklist_add", "blacklist_remove"):
        await api.change_list(change, room, [ann])
        assert await take_hints() == [set(), set()]
    await api.add(room, [ann])
    assert await take_hints() == [group, set()]
    assert room in [each["channel_id"] for each in (await laptop.call("sync"))["chats"]]
    for change in ("blacklist_add", "blacklist_remove", "blacklist_set", "blacklist_remove_all"):
        await api.change_list(change, room, [] if change.endswith("_all") else [ann])
        assert (await take_hints())[0] == group, change
    await api.remove(room, [ann])
    assert await take_hints() == [group, set()]
    await api.add(room, [ann], reset=True)
    assert await take_hints() == [group, group]
    await api.remove_all(room)
    assert await take_hints() == [group, set()]
    await api.add(room, [ann, ben])
    await take_hints()
    await api.post("/channel/delete", {"channel_id": room, "channel_type": GROUP})
    assert await take_hints() == [group, group]

    await api.create(live := unique("live"), [ann], kind=9)
    assert await take_hints() == [set(), set()]
    await api.remove(live, [ann], kind=9)
    assert await take_hints() == [{(live, 9)}, set()]


@pytest.mark.parametrize(("member_count", "hint_count"), [(100, 1), (101, 0)])
async def test_an_author_learns_of_a_read_only_in_a_small_chat(
    nodes: ClusterProcesses, api: Api, devices: Devices, member_count: int, hint_count: int
) -> None:
    room, uids = unique("room"), [unique("member") for _ in range(member_count)]
    await api.create(room, uids)
    await api.send(uids[0], room, b"hi")
    author = await device_with_hints(devices, nodes[2], uids[0], chats=True)
    reader = await devices.log_in(nodes[1].ws_port, uids[1])
    await reader.call("read", channel_id=room, channel_type=GROUP)
    await fence(api, [author])
    assert len(author.events_of("message_read")) == hint_count


async def test_a_block_applies_on_every_node_and_reaches_the_devices_that_asked_for_its_hint(
    nodes: ClusterProcesses, api: Api, devices: Devices
) -> None:
    ann, ben = unique("ann"), unique("ben")
    asking = [await device_with_hints(devices, each, ann, chats=True, blocks=True) for each in nodes.all]
    released = await device_with_hints(devices, nodes[1], ann, chats=True)
    blocked = await device_with_hints(devices, nodes[2], ben, chats=True, blocks=True)
    assert [each.events_of("message_updates.ready")[0].get("blocks") for each in (*asking, released)] == [
        *[True] * len(asking),
        None,
    ]
    await asking[0].call("block", uid=ben)
    assert (await blocked.send(ann, b"hi", kind=PERSON)).reason_code == IN_DENYLIST
    await api.change_list("blacklist_remove", ann, [ben], kind=PERSON)
    await fence(api, devices.all)
    assert [each.events_of(BLOCKS_CHANGED) for each in devices.all] == [[{}, {}]] * len(asking) + [[], []]

    for number in range(MAX_BLOCKS_PER_DAY):
        await api.post("/user/call", {"uid": ben, "call": "block", "body": {"uid": f"u{number}"}, "grants": ["block"]})
    # `call` would wait and repeat it.
    with pytest.raises(CallFailed) as refused:
        await blocked.start_call("block", uid=ann)
    failed = refused.value
    assert (failed.status, failed.code, failed.retry_after_ms > 23 * HOUR_MS) == (429, "daily_limit", True)
