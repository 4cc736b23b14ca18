"""Links between correct nodes."""

import asyncio
import contextlib
import logging
import socket

import pytest

from tests.cluster.links.environment import HOST, SECRET, Environment, Node, Peer, Wire, answer
from tests.support.name_server import name_server
from tests.support.ports import free_port
from tests.support.waiting import until
from wukong.cluster.links import dialer, handshake
from wukong.cluster.links.kinds import CONTROL, FORWARD, NODE_INFO, RAFT, SNAPSHOT
from wukong.errors import ConfigError, ListenError


async def test_messages_arrive_unchanged(env: Environment) -> None:
    one, two = await env.pair()
    body = {"a": [1, -2, 3.5, None, True], b"key": b"\x00\xff", "text": "猴"}
    for kind, group, sent in ((RAFT, 0, body), (FORWARD, 65_535, b"pack"), (SNAPSHOT, 3, {}), (CONTROL, 4, None)):
        assert one.links.send(2, kind, group, sent)
        await two.wait_for_event("received", 1, kind, group, sent)
    assert one.bodies() == []


async def test_messages_keep_their_order_in_both_directions(env: Environment) -> None:
    one, two = await env.pair(frame_bytes=1_000)
    for number in range(3_000):
        assert one.links.send(2, FORWARD, 1, b"%d" % number)
        assert two.links.send(1, FORWARD, 1, b"%d" % number)
        if number % 37 == 0:
            await asyncio.sleep(0)
    expected = [b"%d" % number for number in range(3_000)]
    assert await two.wait_for_bodies(3_000) == expected
    assert await one.wait_for_bodies(3_000) == expected


async def test_messages_of_one_loop_iteration_share_frames_up_to_the_limit(env: Environment) -> None:
    one, two = await env.pair(ping_ms=60_000, silence_ms=180_000)
    frames = one.links.counters.out_frames
    for _ in range(100):
        one.links.send(2, FORWARD, 1, bytes(300))
    await two.wait_for_bodies(100)
    assert one.links.counters.out_frames == frames + 1
    for _ in range(100):
        one.links.send(2, FORWARD, 1, bytes(10_000))
    await two.wait_for_bodies(200)
    assert one.links.counters.out_frames == frames + 1 + 17  # 6 fit into 64 KiB


async def test_a_body_is_encoded_at_once(env: Environment) -> None:
    one, two = await env.pair()
    body = {"entries": [1]}
    one.links.send(2, RAFT, 1, body)
    body["entries"].append(2)
    assert await two.wait_for_bodies(1) == [{"entries": [1]}]


async def test_the_receiver_accepts_the_largest_message_that_can_be_sent(env: Environment) -> None:
    one, two = await env.pair(message_limit_bytes=100_000, node_info_limit_bytes=1_000, frame_bytes=500)
    # array, kind, group, and the head of 99,992 bytes
    assert one.links.send(2, FORWARD, 1, bytes(100_000 - 8))
    assert not one.links.send(2, FORWARD, 1, bytes(100_000 - 7))
    assert len((await two.wait_for_bodies(1))[0]) == 100_000 - 8
    assert two.links.counters.oversized == 0


async def test_a_body_that_msgpack_cannot_encode_raises_at_the_sender(env: Environment) -> None:
    one, two = await env.pair()
    with pytest.raises(TypeError):
        one.links.send(2, RAFT, 1, object())
    assert one.links.send(2, RAFT, 1, {})
    await two.wait_for_bodies(1)


async def test_without_a_link_nothing_is_sent(env: Environment) -> None:
    one = await env.node(1)
    assert not one.links.send(2, RAFT, 1, {})
    assert one.links.counters.unsent_no_link == 1


async def test_node_infos_arrive_first_and_after_every_change(env: Environment) -> None:
    one, two = await env.node(1), await env.node(2)
    one.links.set_node_info({"disk": 1})
    one.on_event = lambda event: one.links.send(2, RAFT, 1, "first") if event[0] == "connected" else None
    env.introduce(one, two)
    await two.wait_for_bodies(1)
    assert two.events.index(("info", 1, {"disk": 1})) < two.events.index(("received", 1, RAFT, 1, "first"))
    await two.wait_for_event("info", 1, {"disk": 1}, times=2)
    one.links.set_node_info({"disk": 2})
    await two.wait_for_event("info", 1, {"disk": 2}, times=2)


async def test_a_peer_with_an_unknown_address_gets_node_infos_on_its_own_connection(env: Environment) -> None:
    one, two = await env.node(1), await env.node(2)
    one.links.set_peers({2: env.unreachable})
    one.links.set_node_info({"cluster": 5})
    two.links.set_peers({1: (HOST, one.port)})
    await two.wait_for_event("info", 1, {"cluster": 5})
    one.links.set_node_info({"cluster": 6})
    await two.wait_for_event("info", 1, {"cluster": 6})


async def test_an_oversized_node_info_is_refused(env: Environment) -> None:
    one = await env.node(1)
    with pytest.raises(ValueError, match="exceeds the limit"):
        one.links.set_node_info(bytes(70_000))


async def test_a_node_that_starts_later_gets_connected(env: Environment) -> None:
    two = await env.node(2)
    await two.links.stop()  # its port is free again
    one = await env.node(1)
    one.links.set_peers({2: (HOST, two.port)})
    await until(lambda: one.links.counters.dials_failed >= 3)
    again = Node(2, SECRET, {})
    env.nodes.append(again)
    await again.links.listen(HOST, two.port)
    again.links.set_peers({1: (HOST, one.port)})
    await one.wait_for_event("connected", 2)
    await again.wait_for_event("connected", 1)


async def test_a_lost_link_is_reported_once_and_reconnects(env: Environment) -> None:
    one, two = await env.node(1), await env.node(2)
    wire = await Wire.open(env, two.port)
    one.links.set_peers({2: (HOST, wire.port)})
    two.links.set_peers({1: (HOST, one.port)})
    for times in range(1, 4):
        await one.wait_for_event("connected", 2, times=times)
        await env.settled(two)
        for peer in env.peers:
            peer.close()
        await one.wait_for_event("disconnected", 2, times=times)
    await one.wait_for_event("connected", 2, times=4)
    events = [event for event in one.events if event[0] in ("connected", "disconnected")]
    assert events == [("connected", 2), ("disconnected", 2)] * 3 + [("connected", 2)]


async def test_both_connections_to_a_removed_node_close(env: Environment) -> None:
    one, two = await env.pair()
    one.links.set_peers({})
    assert not one.links.send(2, RAFT, 1, {})
    await one.wait_for_event("disconnected", 2)
    await two.wait_for_event("disconnected", 1)
    await until(lambda: one.links.counters.refused_stranger >= 2)  # it tries, and is rejected
    assert not two.links._incoming
    env.introduce(one, two)
    await one.wait_for_event("connected", 2, times=2)
    await two.wait_for_event("connected", 1, times=2)


async def test_a_handler_can_remove_the_node_whose_message_it_processes(env: Environment) -> None:
    one, two = await env.pair()
    two.on_event = lambda event: two.links.set_peers({}) if event[0] == "received" else None
    for number in range(10):
        one.links.send(2, RAFT, 1, number)
    await one.wait_for_event("disconnected", 2)
    assert two.bodies() == [0]


async def test_a_node_that_has_moved_is_connected_at_its_new_address(env: Environment) -> None:
    one, two = await env.pair()
    wire = await Wire.open(env, two.port)
    one.links.set_peers({2: (HOST, wire.port)})
    await one.wait_for_event("connected", 2, times=2)
    assert one.events[-2:] == [("disconnected", 2), ("connected", 2)]
    assert len(wire.passed) == 1
    # The same set again changes nothing.
    one.links.set_peers({2: (HOST, wire.port), 1: (HOST, one.port)})
    assert one.links.send(2, RAFT, 1, "here")
    assert await two.wait_for_bodies(1) == ["here"]
    assert len(wire.passed) == 1


async def test_a_newer_connection_replaces_the_old_one_after_its_node_info(env: Environment) -> None:
    one, old = await env.dialed_node()
    new = await env.dial(one.port, 2, 1)
    old.send((RAFT, 1, "still there"))
    assert await one.wait_for_bodies(1) == ["still there"]
    new.send((NODE_INFO, 0, "the same node"), (RAFT, 1, "new"))
    await old.is_closed()
    assert await one.wait_for_bodies(2) == ["still there", "new"]
    assert one.links.counters.incoming_replaced == 1


async def test_a_second_process_with_the_same_id_does_not_replace_the_first(env: Environment) -> None:
    one = await env.node(1)
    one.links.set_node_info("of node 1")
    one.links.set_peers({2: env.unreachable})
    one.is_known = lambda info: info == "real"
    real = await env.dial(one.port, 2, 1)
    assert await real.read_messages() == [(NODE_INFO, 0, "of node 1")]
    real.send((NODE_INFO, 0, "real"))
    for times in range(1, 4):
        second_process = await env.dial(one.port, 2, 1)
        second_process.send((NODE_INFO, 0, "twin"), (RAFT, 1, "of the twin"))
        assert await second_process.read_messages() == [(NODE_INFO, 0, "of node 1")], "it learns who rejects it"
        await second_process.is_closed()
        assert one.links.counters.refused_facts == times
    real.send((RAFT, 1, "of the real one"))
    assert await one.wait_for_bodies(1) == ["of the real one"]
    assert one.answers == []
    assert one.links.counters.incoming_replaced == 0


@pytest.mark.parametrize("sends", ["nothing", "a message"])
async def test_a_second_connection_may_not_send_messages_before_its_node_info(env: Environment, sends: str) -> None:
    one, old = await env.dialed_node()
    first = await env.dial(one.port, 2, 1)
    if sends == "nothing":
        # Only one of them is kept.
        await env.dial(one.port, 2, 1)
    else:
        first.send((RAFT, 1, "order"), (NODE_INFO, 0, "late"))
        await until(lambda: one.links.counters.stranger_violations == 1)
    await first.is_closed()
    old.send((RAFT, 1, "here"))
    assert await one.wait_for_bodies(1) == ["here"]
    assert one.links.counters.incoming_replaced == 0


async def test_a_waiting_connection_replaces_one_that_closes(env: Environment) -> None:
    one, old = await env.dialed_node()
    new = await env.dial(one.port, 2, 1)
    await until(lambda: one.links.counters.incoming_up == 2)
    old.close()
    await until(lambda: len(one.links._unconfirmed) == 0)
    new.send((RAFT, 1, "new"))
    assert await one.wait_for_bodies(1) == ["new"]


async def test_an_address_with_a_different_process_of_the_same_id_is_retried(env: Environment) -> None:
    one = await env.node(1)
    one.is_known = lambda info: info == "real"
    infos = ["twin", "real"]

    async def handle(peer: Peer) -> None:
        await answer(peer, 2)
        peer.send((NODE_INFO, 0, infos.pop(0)))
        await peer.is_closed()

    one.links.set_peers({2: (HOST, await env.serve(handle))})
    await one.wait_for_event("connected", 2, times=2)
    await one.wait_for_event("info", 2, "real")
    assert one.links.counters.refused_facts == 1
    assert one.events.count(("disconnected", 2)) == 1
    assert one.answers == ["twin", "real"]


async def test_disconnected_nodes_connect_again_in_both_directions(env: Environment) -> None:
    one, two = await env.pair()
    one.links.disconnect(2)
    await one.wait_for_event("connected", 2, times=2)
    await two.wait_for_event("connected", 1, times=2)


async def test_an_unreachable_peer_is_a_warning_unless_it_is_optional(
    env: Environment, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    one = await env.node(1)
    one.links.set_peers({2: env.unreachable, 3: env.unreachable}, optional={3})

    def levels() -> dict[str, int]:
        return {text.partition(" at ")[0]: level for _, level, text in caplog.record_tuples if "cannot reach" in text}

    await until(lambda: len(levels()) == 2)
    assert levels() == {"cannot reach node 2": logging.WARNING, "cannot reach node 3": logging.DEBUG}


async def test_an_unauthenticated_connection_replaces_nothing(env: Environment) -> None:
    one, two = await env.pair()
    fake = await env.dial_without_secret(one.port, 2, 1)
    await fake.is_closed()
    two.links.send(1, RAFT, 1, "still here")
    assert await one.wait_for_bodies(1) == ["still here"]
    assert one.links.counters.incoming_replaced == 0


@pytest.mark.slow
async def test_pings_keep_an_idle_link_open(env: Environment) -> None:
    one, two = await env.pair(ping_ms=20, silence_ms=1_000)
    # Longer than the silence that would have ended it.
    await until(lambda: one.links.counters.out_frames > 120 and two.links.counters.out_frames > 120)
    assert one.links.counters.silent == two.links.counters.silent == 0
    assert one.events == [("connected", 2)]


@pytest.mark.parametrize("side", ["dialer", "listener"])
async def test_the_link_to_a_silent_peer_is_closed(env: Environment, side: str) -> None:
    one = await env.node(1, ping_ms=20, silence_ms=100)

    if side == "listener":
        one.links.set_peers({2: (HOST, await env.serve(lambda peer: answer(peer, 2)))})
        await one.wait_for_event("disconnected", 2)
    else:
        one.links.set_peers({2: env.unreachable})
        await (await env.dial(one.port, 2, 1)).is_closed()
    assert one.links.counters.silent >= 1


async def test_a_slow_peer_only_fills_its_own_queue(env: Environment) -> None:
    one, three = await env.node(1, queue_limit_bytes=1 << 20), await env.node(3)

    async def handle(peer: Peer) -> None:
        await answer(peer, 2)
        peer.stop_reading()
        while True:  # it sends pings, but reads nothing
            peer.send()
            await asyncio.sleep(0.02)

    port = await env.serve(handle)
    one.links.set_peers({2: (HOST, port), 3: (HOST, three.port)})
    three.links.set_peers({1: (HOST, one.port)})
    await one.wait_for_event("connected", 2)
    await one.wait_for_event("connected", 3)
    sent_bytes = 0
    while one.links.send(2, FORWARD, 1, bytes(100_000)):
        sent_bytes += 100_000
        assert sent_bytes < 200 << 20, "no connection was refused"
        await asyncio.sleep(0)
    assert (1 << 20) - 110_000 < one.links._outgoing[2].queued_bytes <= 1 << 20
    assert one.links._outgoing[3].queued_bytes == 0
    assert one.links.counters.unsent_over_limit == 1
    for number in range(100):
        assert one.links.send(3, FORWARD, 1, b"%d" % number)
    assert await three.wait_for_bodies(100) == [b"%d" % number for number in range(100)]
    assert not one.links.send(2, FORWARD, 1, bytes(100_000))


@pytest.mark.slow
async def test_messages_queued_for_a_slow_socket_arrive_in_order(env: Environment) -> None:
    one, two = await env.pair(transport_bytes=1_000, slice_bytes=10_000, frame_bytes=4_000)
    expected = [bytes([number % 251]) * 5_000 for number in range(2_000)]
    for body in expected:
        assert one.links.send(2, FORWARD, 1, body)
    assert await two.wait_for_bodies(2_000) == expected


async def test_an_exception_in_the_handler_is_logged_and_counted(
    env: Environment, caplog: pytest.LogCaptureFixture
) -> None:
    one, two = await env.pair()

    def fail(event: object) -> None:
        raise RuntimeError("broken on purpose")

    two.on_event = fail
    for number in range(10):
        one.links.send(2, RAFT, 1, number)
    assert await two.wait_for_bodies(10) == list(range(10))
    assert two.links.counters.handler_errors == 10
    assert caplog.text.count("Traceback") == 1  # a limited rate


async def test_stop_writes_queued_messages_and_leaves_no_task(env: Environment) -> None:
    one, two = await env.pair(stop_flush_ms=20_000)
    for number in range(5_000):
        one.links.send(2, FORWARD, 1, number.to_bytes(2, "big") * 500)
    await one.links.stop()
    assert not one.links.send(2, RAFT, 1, {})
    assert [int.from_bytes(body[:2], "big") for body in await two.wait_for_bodies(5_000)] == list(range(5_000))
    await one.wait_for_event("disconnected", 2)
    await one.links.stop()
    one.links.set_peers({2: (HOST, two.port)})
    assert len(one.links._tasks) == len(one.links._connections) == 0


async def test_stop_has_a_time_limit(env: Environment) -> None:
    one = await env.node(1, stop_flush_ms=50)
    hold = asyncio.Event()

    async def handle(peer: Peer) -> None:
        await answer(peer, 2)
        peer.stop_reading()
        await hold.wait()

    # One peer that reads nothing, one whose handshake never ends, and one that does not exist.
    one.links.set_peers({2: (HOST, await env.serve(handle)), 3: (HOST, await env.serve(lambda peer: hold.wait()))})
    await one.wait_for_event("connected", 2)
    while one.links._outgoing[2].queued_bytes < 1 << 20:
        assert one.links.send(2, FORWARD, 1, bytes(1 << 20))
        await asyncio.sleep(0)
    async with asyncio.timeout(60):
        await one.links.stop()
    hold.set()
    assert len(one.links._tasks) == len(one.links._connections) == 0


async def test_peers_can_change_before_the_first_connection_attempt(env: Environment) -> None:
    one, two = await env.node(1), await env.node(2)
    two.links.set_peers({1: (HOST, one.port)})
    for _ in range(20):
        one.links.set_peers({2: (HOST, two.port)})
        one.links.set_peers({})
    one.links.set_peers({2: (HOST, two.port)})
    await one.wait_for_event("connected", 2)
    assert one.links.counters.outgoing_up == 1


# --- without a secret -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("host", ["0.0.0.0", "", "::", "192.0.2.1"])
async def test_without_a_secret_only_loopback_addresses_are_listened_on(env: Environment, host: str) -> None:
    node = Node(1, "", {})
    env.nodes.append(node)
    with pytest.raises(ConfigError, match=r"cluster\.secret"):
        await node.links.listen(host, 0)


async def test_without_a_secret_only_loopback_addresses_are_connected_to(
    env: Environment, caplog: pytest.LogCaptureFixture
) -> None:
    one = await env.node(1, secret="")
    one.links.set_peers({2: ("0.0.0.0", port := free_port())})
    await until(lambda: one.links.counters.dials_failed >= 2)
    assert (
        caplog.text.count(
            f"cannot reach node 2 at 0.0.0.0:{port}: the other node's address is not a loopback address, "
            "so a secret is required; set the same cluster.secret"
        )
        == 1
    )


async def test_without_a_secret_nodes_on_loopback_can_connect(env: Environment) -> None:
    one, two = await env.node(1, secret=""), await env.node(2, secret="")
    one.links.set_peers({2: ("localhost", two.port)})
    two.links.set_peers({1: (HOST, one.port)})
    await env.settled(one, two)
    one.links.send(2, RAFT, 1, "hello")
    assert await two.wait_for_bodies(1) == ["hello"]


@pytest.mark.slow
async def test_the_second_address_of_a_host_name_is_tried_too(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, two = await env.node(1, connect_timeout_ms=1_000), await env.node(2)

    async def two_addresses(host: str) -> list[str]:
        return ["127.0.0.2", HOST]

    monkeypatch.setattr(dialer, "resolve", two_addresses)
    with socket.create_server(("127.0.0.2", two.port), backlog=0), contextlib.ExitStack() as full:
        for _ in range(2):  # the kernel drops further connections
            waiting = full.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(("127.0.0.2", two.port))
        two.links.set_peers({1: (HOST, one.port)})
        one.links.set_peers({2: ("two.example", two.port)})
        await one.wait_for_event("connected", 2)
    assert one.links.counters.dials_failed == 1


async def test_hanging_lookups_delay_neither_other_nodes_nor_the_stop(env: Environment) -> None:
    one, two = await env.node(1), await env.node(2)
    two.links.set_peers({1: (HOST, one.port)})
    dead_nodes = {node: (f"slow-{node}.test", env.unreachable[1]) for node in range(3, 40)}
    with name_server():
        one.links.set_peers(dead_nodes | {2: ("two.test", two.port)})
        await one.wait_for_event("connected", 2)
        await one.links.stop()


async def test_a_slow_lookup_is_logged_and_outlasts_the_connect_timeout(
    env: Environment, caplog: pytest.LogCaptureFixture
) -> None:
    one, two = await env.node(1, connect_timeout_ms=100, slow_lookup_ms=150), await env.node(2)
    two.links.set_peers({1: (HOST, one.port)})
    with name_server() as names:
        one.links.set_peers({2: ("slow-two.test", two.port)})
        await until(lambda: "slow DNS lookup: slow-two.test (node 2)" in caplog.text)
        assert one.links.counters.dials_failed == 0
        names.may_answer.set()
        await one.wait_for_event("connected", 2)


async def test_an_address_in_use_raises_an_error(env: Environment) -> None:
    one, other = await env.node(1), Node(2, SECRET, {})
    with pytest.raises(ListenError, match=r"cluster\.addr"):
        await other.links.listen(HOST, one.port)
    await other.links.stop()


# --- unknown nodes --------------------------------------------------------------------------------------------------


async def test_an_unknown_node_is_refused(env: Environment, caplog: pytest.LogCaptureFixture) -> None:
    one, unknown_node = await env.node(1), await env.node(7)
    unknown_node.links.set_peers({1: (HOST, one.port)})
    await until(lambda: unknown_node.links.counters.refused_by_peer >= 2)
    assert one.links.counters.refused_stranger >= 2
    assert "node 7 is not known as a node or front of this cluster" in caplog.text
    assert "peer does not know this node" in caplog.text
    assert one.events == unknown_node.events == []


async def test_an_allowed_unknown_node_exchanges_node_infos(env: Environment) -> None:
    one, unknown_node = await env.node(1), await env.node(7)
    one.links.allow_unknown_nodes(True)
    one.links.set_node_info({"cluster": 5})
    unknown_node.links.set_node_info({"cluster": 0})
    unknown_node.links.set_peers({1: (HOST, one.port)})
    await one.wait_for_event("info", 7, {"cluster": 0})
    await unknown_node.wait_for_event("info", 1, {"cluster": 5})
    one.links.set_node_info({"cluster": 6})
    await unknown_node.wait_for_event("info", 1, {"cluster": 6})
    one.links.allow_unknown_nodes(False)
    await unknown_node.wait_for_event("disconnected", 1)


async def test_an_unknown_node_that_sends_messages_is_disconnected(env: Environment) -> None:
    one, unknown_node = await env.node(1), await env.node(7)
    one.links.allow_unknown_nodes(True)
    unknown_node.links.set_peers({1: (HOST, one.port)})
    await unknown_node.wait_for_event("connected", 1)
    unknown_node.links.send(1, RAFT, 1, {})
    await unknown_node.wait_for_event("disconnected", 1)
    assert one.links.counters.stranger_violations == 1
    assert one.events == []


async def test_an_unknown_node_that_becomes_a_peer_keeps_its_connection(env: Environment) -> None:
    one, unknown_node = await env.node(1), await env.node(7)
    one.links.allow_unknown_nodes(True)
    unknown_node.links.set_peers({1: (HOST, one.port)})
    await unknown_node.wait_for_event("connected", 1)
    await until(lambda: one.links.counters.incoming_up == 1)
    one.links.set_peers({7: (HOST, unknown_node.port)})
    one.links.allow_unknown_nodes(False)
    big = bytes(1 << 20)  # larger than an unknown node may send
    unknown_node.links.send(1, FORWARD, 1, big)
    assert await one.wait_for_bodies(1) == [big]
    assert unknown_node.events.count(("disconnected", 1)) == 0


# --- configuration errors -------------------------------------------------------------------------------------------


async def test_a_different_secret_is_logged_on_both_sides(env: Environment, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    one, two = await env.node(1), await env.node(2, secret="another secret of some length")
    env.introduce(one, two)
    await until(lambda: one.links.counters.refused_proof and two.links.counters.refused_proof)
    await until(lambda: one.links.counters.refused_by_peer and two.links.counters.refused_by_peer)
    assert "a node that claims to be node 2 has another cluster.secret" in caplog.text
    assert "link to node 1 is refused: peer has another cluster.secret" in caplog.text
    assert one.events == two.events == []


async def test_a_different_node_at_the_address_is_refused(env: Environment, caplog: pytest.LogCaptureFixture) -> None:
    one, three = await env.node(1), await env.node(3)
    one.links.set_peers({2: (HOST, three.port)})
    three.links.set_peers({1: (HOST, one.port)})
    await until(lambda: one.links.counters.refused_by_peer >= 1)
    assert "a node that claims to be node 1 expected node 2 here, but this is node 3" in caplog.text
    assert ("connected", 2) not in one.events


async def test_two_nodes_with_the_same_id_are_detected(env: Environment, caplog: pytest.LogCaptureFixture) -> None:
    one, second_process, two = await env.node(1), await env.node(1), await env.node(2)
    two.links.set_peers({1: (HOST, one.port)})
    peer = await env.bare(one.port)
    peer.writer.write(env.hello(node=1, target=1))
    await peer.is_closed()
    assert "another node has this node's id 1" in caplog.text
    assert one.links.counters.refused_identity == 1
    assert second_process.events == []


# --- replacing the secret -------------------------------------------------------------------------------------------

NEXT = "the secret that comes next, and is long enough"


async def test_links_reconnect_when_their_secret_is_no_longer_accepted(env: Environment) -> None:
    one, two = await env.pair()
    for node in (one, two):
        node.links.set_secrets([NEXT, SECRET])
    assert one.links.send(2, RAFT, 0, "still there")
    assert await two.wait_for_bodies(1) == ["still there"]
    one.links.set_secrets([NEXT])
    await one.wait_for_event("connected", 2, times=2)
    await two.wait_for_event("connected", 1, times=2)
    await env.settled(one, two)
    assert {link.secret for link in one.links._connections} == {NEXT.encode()}
    assert one.links.counters.refused_proof == two.links.counters.refused_proof == 0


async def test_a_node_that_checks_only_one_proof_is_connected_with_the_next_secret(
    env: Environment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """As version 0.2 does."""
    monkeypatch.setattr(handshake, "PROOFS_LIMIT", 1)
    one, two = await env.node(1), await env.node(2)
    one.links.set_secrets([NEXT, SECRET])
    env.introduce(one, two)
    await one.wait_for_event("connected", 2)
    await two.wait_for_event("connected", 1)
    assert "link to node 2 is refused" not in caplog.text


async def test_a_node_with_only_the_old_secret_is_refused(env: Environment) -> None:
    one, two = await env.pair()
    one.links.set_secrets([NEXT])
    await one.wait_for_event("disconnected", 2)
    await two.wait_for_event("disconnected", 1)
    await until(lambda: two.links.counters.refused_by_peer > 0)
    assert one.events.count(("connected", 2)) == two.events.count(("connected", 1)) == 1


# --- moved nodes ----------------------------------------------------------------------------------------------------


async def test_a_node_with_two_addresses_is_connected_at_the_working_one(env: Environment) -> None:
    one, two, other = await env.node(1), await env.node(2), await env.node(3)
    two.links.allow_unknown_nodes(True)
    for wrong in (env.unreachable[1], other.port):  # no listener, and a different node
        for first, second in ((wrong, two.port), (two.port, wrong)):
            ups = one.events.count(("connected", 2))
            one.links.set_peers({2: (HOST, first)}, {2: (HOST, second)})
            await one.wait_for_event("connected", 2, times=ups + 1)
            one.links.set_peers({})


async def test_a_link_stays_open_while_its_address_is_still_valid(env: Environment) -> None:
    one, two = await env.node(1), await env.node(2)
    two.links.allow_unknown_nodes(True)
    one.links.set_peers({2: (HOST, two.port)})
    await one.wait_for_event("connected", 2)
    one.links.set_peers({2: env.unreachable}, {2: (HOST, two.port)})
    (link,) = one.links._outgoing.values()
    assert link.is_up
    link.abort()
    await one.wait_for_event("connected", 2, times=2)
    one.links.set_peers({2: env.unreachable})
    await one.wait_for_event("disconnected", 2, times=2)
