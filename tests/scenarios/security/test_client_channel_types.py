"""`wukong.clientChannelTypes` on real servers: where strangers and blocked users can send, through which gateways."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.app.test_server import config_of
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import open_api
from tests.support.wire import GROUP, PERSON, Client, Kind, fence, unique
from wukong.app.server import Server
from wukong.constants import INFO, NO_PERSIST, OPEN_CHANNEL_TYPES, SYNC_ONCE
from wukong.protocol.reasons import ReasonCode

REFUSED = ReasonCode.NOT_SUPPORT_CHANNEL_TYPE
KINDS = [*range(14), 255]


@pytest.fixture(scope="module")
def nodes(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    """Node 1 is one process, node 2 has a worker, and there is a front."""
    types = [kind for kind in KINDS if kind and kind not in OPEN_CHANNEL_TYPES]
    settings = {"wukong": {"clientChannelTypes": types, "slotCount": 2}}
    workers = {1: {"wukong": {"workers": 0}}, 2: {"wukong": {"workers": 1}}}
    options = {"own_settings": workers, "secret": unique("a-secret"), "fronts": 1, "proxied": False}
    with running_cluster(tmp_path_factory.mktemp("types"), 2, settings, **options) as started:
        yield started
        assert started.complaints() == []


@pytest.mark.parametrize("protocol", [Kind.WS, Kind.JSON])
@pytest.mark.parametrize("index", [0, 1, 2], ids=["in process", "worker", "front"])
async def test_without_the_open_types_no_type_or_id_leads_from_a_blocked_user_to_the_blocker(
    nodes: ClusterProcesses, index: int, protocol: Kind
) -> None:
    ann, bob, port = unique("ann"), unique("bob"), nodes.all[index].ws_port
    receiver, sender = [await Client(uid, protocol).open("127.0.0.1", port) for uid in (ann, bob)]
    async with open_api(nodes.http_url, fence_slots=nodes.slot_count) as api:
        await api.change_list("blacklist_add", ann, [bob], kind=PERSON)
        names = ann, f"{ann}|x", f"{ann}|{bob}", f"{ann}@{bob}", f"{bob}@{ann}", f"{ann}____cmd"
        for kind in KINDS:
            sends = [
                sender.send(name, b"hi", kind=kind, flags=flags)
                for name in names
                for flags in (0, SYNC_ONCE, NO_PERSIST)
            ]
            reasons = {(await each).reason_code for each in sends}
            assert reasons == {REFUSED} if kind in (0, *OPEN_CHANNEL_TYPES) else REFUSED not in reasons
        assert (await api.post("/user/call", {"uid": ann, "call": "sync", "body": {}}))["chats"] == []
        await fence(api, [receiver])
        assert [each for each in receiver.received if each.from_uid == bob] == []

        await sender.send(f"{ann}|x", b"hi", kind=3, client_msg_no="mine")
        explained = await api.get("/message/explain", channel_id=f"{ann}|x", channel_type=3, client_msg_no="mine")
        (refusal,) = explained["questions"]
        assert (refusal["by"], refusal["reason"], refusal["from_uid"]) == ("wukong.clientChannelTypes", REFUSED, bob)
    for client in (receiver, sender):
        await client.close()


async def test_a_block_holds_in_the_types_whose_ids_name_a_user(tmp_path: Path) -> None:
    server = Server(config_of(tmp_path))
    services = await server.start()
    try:
        client = await Client("bob", Kind.JSON).open("127.0.0.1", services.ws_port)
        async with open_api(f"http://127.0.0.1:{services.http_port}") as api:
            await api.post("/channel", {"channel_id": "ann", "channel_type": 10, "subscribers": ["bob"]})
            for path, expected in (("blacklist_add", 4), ("blacklist_remove", ReasonCode.SUCCESS)):
                await api.change_list(path, "ann", ["bob"], kind=PERSON)
                for name, kind in (("ann|x", 3), ("ann", 10), ("ann", 11), ("ann@bob", 11)):
                    assert (await client.send(name, b"hi", kind=kind)).reason_code == expected, (name, kind)
        await client.close()
    finally:
        await server.stop()


async def test_a_reload_applies_to_open_sessions_but_not_to_back_ends_and_system_accounts(tmp_path: Path) -> None:
    server = Server(config_of(tmp_path))
    services = await server.start()
    try:
        client = await Client("ann", Kind.JSON).open("127.0.0.1", services.ws_port)
        assert (await client.send("news", b"1", kind=INFO)).reason_code == ReasonCode.SUCCESS
        await server.reload(config_of(tmp_path, WK_WUKONG_CLIENTCHANNELTYPES=str(GROUP)))
        assert (await client.send("news", b"2", kind=INFO)).reason_code == REFUSED
        async with open_api(f"http://127.0.0.1:{services.http_port}") as api:
            assert (await api.send("ann", "news", b"3", kind=INFO))["message_seq"] == 2
            await api.post("/user/systemuids_add", {"uids": ["ann"]})
        assert (await client.send("news", b"4", kind=INFO)).message_seq == 3
        await client.close()
    finally:
        await server.stop()
