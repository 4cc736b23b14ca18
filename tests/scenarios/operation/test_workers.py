"""A node with workers (`wukong.workers`) behaves like one process, and no client misses a message when a worker fails.

For a longer run: python -m tests.cluster.nemesis --nodes 1 --workers 2 --faults kill-worker,hang-worker --cycles 200
"""

import asyncio
import json
import random
import re
import resource
import signal
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.cluster.nemesis import line, run
from tests.support.certificates import write_certificate
from tests.support.connection import Connection
from tests.support.disk import read_files
from tests.support.http import Api, open_api
from tests.support.server import KEEP_PAUSED_WORKERS, ServerProcess, changed, free_ports
from tests.support.waiting import TIMEOUT_S, until
from tests.support.webhooks import WebhookReceiver, webhook_receiver
from tests.support.wire import PERSON, Client, Kind, unique
from wukong.dispatch.gateway import SESSION_NUMBER_STEP

RATE = 20


async def eventually(condition: Callable[[], Awaitable[object]]) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not await condition():
            await asyncio.sleep(0.05)


async def collect(api: Api) -> str:
    """The metrics, for which each worker sends the core a report."""
    return (await api.call("GET", "/metrics")).text


async def metric(api: Api, name: str) -> float:
    found = re.search(rf"^{re.escape(name)} (\S+)$", await collect(api), re.MULTILINE)
    return float(found[1]) if found else 0.0


async def gateway_of(api: Api, uid: str) -> int:
    """1 is the core, and its workers follow."""
    (connection,) = (await api.get("/connz", uid=uid))["connections"]
    return connection["id"] % SESSION_NUMBER_STEP


async def connect_to(gateway: int, server: ServerProcess, api: Api, uid: str) -> Client:
    """Log in until the core chooses that worker. Connections that stay open make it choose another one."""
    async with AsyncExitStack() as others, asyncio.timeout(TIMEOUT_S):
        while True:
            client = await Client(uid, Kind.TCP).open("127.0.0.1", server.tcp_port)
            sessions = (await api.get("/connz", uid=uid, sort="idDesc"))["connections"]
            number = next(each["id"] for each in sessions if each["device_id"] == client.device_id)
            if number % SESSION_NUMBER_STEP == gateway:
                return client
            filler = await Client(unique("filler"), Kind.TCP).open("127.0.0.1", server.tcp_port)
            others.push_async_callback(filler.close)
            await client.close()


@pytest.fixture(scope="module")
def receiver() -> Iterator[WebhookReceiver]:
    with webhook_receiver() as opened:
        yield opened


@pytest.fixture(scope="module")
def node(
    starts_server: None, tmp_path_factory: pytest.TempPathFactory, receiver: WebhookReceiver
) -> Iterator[ServerProcess]:
    wukong = {"workers": 2, "sendsPerSecond": RATE, "trustedProxies": ["127.0.0.1"]}
    settings = {"tokenAuthOn": False, "wukong": wukong, "webhook": {"httpAddr": receiver.address}}
    server = ServerProcess(tmp_path_factory.mktemp("workers"), settings | {"cluster": {"nodeId": 7}})
    server.start()
    yield server
    assert server.stop() == 0
    assert server.complaints() == []


@pytest.fixture
async def api(node: ServerProcess) -> AsyncIterator[Api]:
    async with open_api(node.http_url) as opened:
        yield opened


@pytest.fixture
async def pair(node: ServerProcess, api: Api) -> AsyncIterator[list[Client]]:
    """Two users, each on a worker of their own."""
    clients = [await connect_to(gateway, node, api, unique("user")) for gateway in (2, 3)]
    yield clients
    for client in clients:
        await client.close()


@pytest.mark.cluster
@pytest.mark.parametrize(("nodes", "slots", "workers"), [(1, 6, 2), (3, 1, 1)])
async def test_no_message_is_lost_and_no_recipient_is_missed_when_workers_die_under_load(
    tmp_path: Path, nodes: int, slots: int, workers: int
) -> None:
    seed = random.randrange(1 << 32)
    nemesis = await run(
        tmp_path, ["kill-worker"], seed, nodes=nodes, slots=slots, workers=workers, report=lambda row: print(line(row))
    )
    assert nemesis.faults == [], "\n".join(nemesis.faults[:20])
    for what in ("acknowledged", "changes", "reads"):
        assert nemesis.totals[what] > 10, f"the load did nothing: {nemesis.totals}"


async def test_operators_see_the_clients_of_all_workers_as_those_of_the_node(api: Api, pair: list[Client]) -> None:
    alice, bob = pair
    sends = await metric(api, "wukong_sends_total")
    acks = await metric(api, "wukong_send_duration_seconds_count")
    sent = await alice.send(bob.uid, b"one", kind=PERSON)
    await bob.until_received(1)
    for text in (b"two", b"three"):
        await bob.send(alice.uid, text, kind=PERSON)
    assert await metric(api, "wukong_sends_total") == sends + 3
    assert await metric(api, "wukong_send_duration_seconds_count") >= acks + 2

    listed = (await api.get("/connz", uid="user", sort="inMsgDesc"))["connections"]
    assert [(each["uid"], each["in_msgs"], each["node_id"]) for each in listed[:2]] == [
        (bob.uid, 2, 7),
        (alice.uid, 1, 7),
    ]
    (second,) = (await api.get("/connz", uid="user", sort="inMsgDesc", offset=1, limit=1))["connections"]
    assert second["uid"] == alice.uid

    async def counts_two() -> bool:
        figures = await api.get("/varz")
        counts = [figures[name] for name in ("connections", "user_handler_count", "user_handler_conn_count")]
        return counts == [2, 2, 2] and await metric(api, "wukong_sessions") == 2

    await eventually(counts_two)

    explained = await api.get(
        "/message/explain", channel_id=bob.uid, channel_type=PERSON, login_uid=alice.uid, message_id=sent.message_id
    )
    (session,) = [each for user in explained["users"] for each in user["sessions"] if each["pushed_ms"]]
    assert (session["uid"], session["node"], explained["counts"]["exact"]) == (bob.uid, 7, True)

    await api.post("/conn/kick", {"uid": bob.uid, "conn_id": listed[0]["id"]})
    await bob.until(lambda: bob.kicked is not None)
    assert alice.is_open


async def test_the_memory_and_cpu_time_of_a_node_include_its_workers(node: ServerProcess, api: Api) -> None:
    own = psutil.Process(node.pid)
    cpu_s = sum(own.cpu_times()[:2])
    workers_s = await metric(api, "wukong_worker_cpu_seconds_total")
    assert 0 < workers_s <= await metric(api, "process_cpu_seconds_total") - cpu_s + 0.1
    smallest_bytes = min(worker.memory_info().rss for worker in node.workers())
    assert await metric(api, "process_resident_memory_bytes") > own.memory_info().rss + 1.5 * smallest_bytes


async def test_forgetting_a_user_deletes_the_logins_that_workers_have_recorded(
    node: ServerProcess, api: Api, pair: list[Client]
) -> None:
    alice, bob = pair
    for client in pair:
        (login,) = [each for each in (await api.get("/user/logins", uid=client.uid))["logins"] if not each["ended_ms"]]
        assert (login["node"], login["device_id"]) == (7, client.device_id)
    assert (await api.post("/user/forget", {"uid": bob.uid}))["pending_nodes"] == []
    await asyncio.wait_for(bob.closed.wait(), TIMEOUT_S)
    assert (await api.get("/user/logins", uid=bob.uid))["logins"] == []
    stored = read_files(node.data_dir / "logins")
    assert alice.uid.encode() in stored and bob.uid.encode() not in stored


async def test_a_rate_limit_counts_what_a_user_sends_through_all_workers(node: ServerProcess, api: Api) -> None:
    uid, loop = unique("hasty"), asyncio.get_running_loop()
    devices = [await connect_to(gateway, node, api, uid) for gateway in (2, 3)]
    started_at = loop.time()
    for device in devices:
        # The burst of five seconds, and a little more.
        await asyncio.gather(*(device.send("nobody", b"hi", kind=PERSON) for _ in range(5 * RATE // 2 + RATE)))
        # Each report takes the charges to the core, and the second answer follows them in the other worker's pipe.
        await collect(api)
        await collect(api)
    assert loop.time() - started_at >= 1.9
    for device in devices:
        await device.close()


async def test_workers_send_each_webhook_event_once_in_the_name_of_their_node(
    api: Api, receiver: WebhookReceiver
) -> None:
    before = await metric(api, 'wukong_webhook_delivered_total{event="msg.offline"}')
    uids = [unique("away") for _ in range(40)]
    await api.send_each("robot", uids, b"hello", no_persist=False)

    def events() -> list[Any]:
        return [each for each in receiver.items("msg.offline") if each["to_uids"][0] in uids]

    async def is_counted() -> bool:
        return await metric(api, 'wukong_webhook_delivered_total{event="msg.offline"}') >= before + len(uids)

    await until(lambda: len(events()) >= len(uids))
    await eventually(is_counted)
    assert sorted((each["to_uids"][0], each["source_id"]) for each in events()) == [(uid, 7) for uid in sorted(uids)]


async def test_the_version_of_a_sync_is_as_new_as_in_one_process(api: Api) -> None:
    uid = unique("reader")
    for _ in range(20):
        await api.send("robot", uid, b"hello", kind=PERSON)
        began_ms = time.time_ns() // 1_000_000
        (conversation,) = await api.post("/conversation/sync", {"uid": uid, "msg_count": 1})
        # A sync leaves the millisecond in which it begins to the next one.
        assert conversation["version"] // 1_000_000 >= min(1_000 * conversation["timestamp"], began_ms - 1)


def request(path: str, body: object = None, *headers: str) -> bytes:
    data = b"" if body is None else json.dumps(body).encode()
    start = f"{'GET' if body is None else 'POST'} {path} HTTP/1.1"
    return "\r\n".join([start, "Host: 127.0.0.1", f"Content-Length: {len(data)}", *headers, "", ""]).encode() + data


async def read_response(reader: asyncio.StreamReader) -> Any:
    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"Content-Length: (\d+)", head)
    assert head.startswith(b"HTTP/1.1 200") and length is not None, head
    return json.loads(await reader.readexactly(int(length[1])))


async def test_one_connection_serves_routes_of_the_core_and_of_workers_in_any_order(node: ServerProcess) -> None:
    message = {"from_uid": "robot", "channel_id": unique("user"), "channel_type": PERSON, "payload": "e30="}
    send, health = request("/message/send", message), request("/health")
    reader, writer = await asyncio.open_connection("127.0.0.1", node.http_port)
    seqs = []
    # Alone, pipelined, and with the body apart from its head.
    for pieces in ([send], [health], [send], [send + health + send], [send], [health + send], [send[:-5], send[-5:]]):
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
        count = b"".join(pieces).count(b" HTTP/1.1")
        seqs += [(await read_response(reader)).get("message_seq") for _ in range(count)]
    writer.write(health)
    writer.write_eof()
    assert await read_response(reader) == {"status": "ok"}
    assert seqs == [1, None, 2, 3, None, 4, 5, None, 6, 7]
    writer.close()


async def test_a_worker_records_the_changes_of_operators_in_the_audit_log(node: ServerProcess, api: Api) -> None:
    channel = {"channel_id": unique("team"), "channel_type": 2, "subscribers": ["alice"], "count": 1 << 70}
    headers = {"token": (node.data_dir / "operator.token").read_text().strip()}
    assert (await api.call("POST", "/channel", channel, headers=headers)).status == 200
    newest = (await api.get("/manager/changes"))["changes"][0]
    assert (newest["what"], newest["of"], newest["node"], newest["address"]) == ("/channel", channel, 7, "127.0.0.1")
    async with open_api(node.http_url) as proxy:
        await proxy.call("POST", "/channel", channel, headers=headers | {"X-Forwarded-For": "203.0.113.7"})
    assert (await api.get("/manager/changes"))["changes"][0]["address"] == "203.0.113.7"


async def test_a_worker_that_dies_or_hangs_loses_only_its_own_clients(own_server: Callable[..., ServerProcess]) -> None:
    server = own_server(wukong={"workers": 2})
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        bob, numbers = await connect_to(3, server, api, "bob"), set()
        for count, signal_number in enumerate((signal.SIGKILL, signal.SIGSTOP), 1):
            alice = await connect_to(2, server, api, "alice")
            numbers |= {each["id"] for each in (await api.get("/connz", uid="alice"))["connections"]}
            await alice.send("bob", b"hi", kind=PERSON)
            await bob.until_received(count)
            sends = await metric(api, "wukong_sends_total")
            port = alice.socket.getsockname()[1]
            (victim,) = [
                worker
                for worker in server.workers()
                if any(each.raddr and each.raddr.port == port for each in worker.net_connections())
            ]
            victim.send_signal(signal_number)
            await asyncio.wait_for(alice.closed.wait(), TIMEOUT_S)

            async def has_core_noticed(count: int = count) -> bool:
                return await metric(api, "wukong_workers_ended_total") == count

            async def is_only_bob_online() -> bool:
                return [each["uid"] for each in await api.online(["alice", "bob"])] == ["bob"]

            # Until then, the core may pass this test's HTTP connection to the dying worker.
            await eventually(has_core_noticed)
            await eventually(is_only_bob_online)
            logins = (await api.get("/user/logins", uid="alice"))["logins"]
            assert all(each["ended_ms"] for each in logins) and logins[0]["why"] == "node_ended"
            assert not (await api.get("/user/logins", uid="bob"))["logins"][0]["ended_ms"]
            assert await metric(api, "wukong_sends_total") == sends, "counters don't fall"
            await until(lambda count=count: server.log_tail().count("workers: 2") > count)
            assert await metric(api, "wukong_workers_ended_total") == count
        assert bob.is_open and len(numbers) == 2, "session numbers are never reused"
        assert await metric(api, "wukong_workers") == 2

        async def is_reported() -> bool:
            return "workers" in {each["name"] for each in (await api.get("/cluster/status"))["troubles"]}

        assert not await is_reported(), "only the third failure is a problem"
        server.workers()[0].kill()
        await eventually(is_reported)


REPORT_EACH_CALL = """
import sys
from wukong.api.data.worker_rpc import Peer
call = Peer.call
Peer.call = lambda self, method, argument: print("called", method.name, file=sys.stderr) or call(self, method, argument)
"""


async def test_a_frozen_worker_delays_operators_once_and_its_pushes_count_as_unknown(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(wukong={"workers": 1})
    server.before = KEEP_PAUSED_WORKERS + REPORT_EACH_CALL
    await asyncio.to_thread(server.start)
    (worker,) = server.workers()
    async with open_api(server.http_url) as api:
        alice, bob = [await connect_to(2, server, api, uid) for uid in ("alice", "bob")]
        sent = await alice.send("bob", b"hi", kind=PERSON)
        await bob.until_received(1)
        worker.suspend()
        assert (await api.get("/connz"))["connections"] == []
        assert re.findall(r"called (\w+) sessions", server.log_path.read_text())[-2:] == ["describe", "rank"]
        explained = await api.get(
            "/message/explain", channel_id="bob", channel_type=PERSON, login_uid="alice", message_id=sent.message_id
        )
        worker.resume()
        (of_bob,) = [user for user in explained["users"] if user["uid"] == "bob"]
        assert of_bob["result"]["template"].startswith("Unknown whether it was pushed")
        assert [each["known"] for each in of_bob["sessions"]] == [False] and not explained["counts"]["exact"]


async def test_a_new_worker_has_the_certificate_and_keeps_its_clients_at_its_limits(
    own_server: Callable[..., ServerProcess], tmp_path: Path
) -> None:
    (wss_port,), (cert_file, key_file) = free_ports(1), write_certificate(tmp_path)
    server = own_server(
        wssAddr=f"wss://127.0.0.1:{wss_port}",
        wssConfig={"certFile": str(cert_file), "keyFile": str(key_file)},
        wukong={"workers": 1, "strangers": 30},
    )
    await asyncio.to_thread(server.start)
    key_file.unlink()
    server.workers()[0].kill()
    await until(lambda: server.log_tail().count("workers: 1") == 2)
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    alice = await Connection.open("wss", wss_port, tls=trusting)
    assert (await alice.login("alice")).reason_code == 1
    async with open_api(server.http_url) as api:
        (listed,) = (await api.get("/connz"))["connections"]
        assert (listed["id"] % SESSION_NUMBER_STEP, listed["port"]) == (2, alice.writer.get_extra_info("sockname")[1])

        async def has_rejected(count: int) -> bool:
            return await metric(api, 'wukong_connections_ended_total{why="rejected"}') >= count

        silent = [await Connection.open("tcp", server.tcp_port) for _ in range(32)]
        await eventually(lambda: has_rejected(2))
        for connection in silent:
            connection.abort()

        async def is_alone() -> bool:
            return await metric(api, "wukong_connections") == 1

        await eventually(is_alone)
        # Clients get only the descriptors below 30 then. The rest is reserved for the store.
        resource.prlimit(server.workers()[0].pid, resource.RLIMIT_NOFILE, (48, 48))
        silent = [await Connection.open("tcp", server.tcp_port) for _ in range(28)]
        await eventually(lambda: has_rejected(3))
        await alice.ping()
    for connection in (alice, *silent):
        connection.abort()


async def test_workers_end_with_their_core_and_a_start_without_them_ends_their_sessions(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(wukong={"workers": 1})
    for end in (server.stop, server.kill):
        await asyncio.to_thread(server.start)
        (worker,) = server.workers()
        alice = await Client("alice", Kind.TCP).open("127.0.0.1", server.tcp_port)
        # A terminal or service manager signals all processes at once. The core decides when workers stop.
        worker.send_signal(signal.SIGTERM)
        assert (await alice.send("bob", b"hi", kind=PERSON)).reason_code == 1
        worker.suspend()
        await asyncio.to_thread(end)
        await asyncio.wait_for(alice.closed.wait(), TIMEOUT_S)
    server.settings["wukong"] = {}
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        assert await api.online(["alice"]) == []
        assert len(await api.history("bob", "alice", kind=PERSON)) == 2
        assert server.workers() == []


REPORT_EACH_DECISION_TO_MOVE = """
import sys
from wukong.app.workers import Workers
move = Workers._move_clients_to_workers
Workers._move_clients_to_workers = lambda self: (move(self), print("decided", file=sys.stderr, flush=True))
"""


@pytest.mark.parametrize("is_busy", [False, True])
async def test_clients_that_came_while_no_worker_served_leave_the_core_only_if_it_is_busy(
    own_server: Callable[..., ServerProcess], is_busy: bool
) -> None:
    server = own_server(wukong={"workers": 1})
    server.before = changed("wukong.node.workers.feed._BUSY_SHARE", -1 if is_busy else 2)
    server.before += changed("wukong.gateway.pool.handle._WAIT_HEARTBEATS", 0)
    server.before += KEEP_PAUSED_WORKERS + REPORT_EACH_DECISION_TO_MOVE
    await asyncio.to_thread(server.start)
    (worker,) = server.workers()
    async with open_api(server.http_url) as api:
        worker.suspend()
        # It waits for the frozen worker, which is then late and gets no connections.
        await api.get("/varz")
        alice = await Client("alice", Kind.TCP).open("127.0.0.1", server.tcp_port)
        alice.leaving = True
        worker.resume()
        if is_busy:
            await asyncio.wait_for(alice.closed.wait(), TIMEOUT_S)
        bob = await connect_to(2, server, api, "bob")
        later = server.log_path.read_text().count("decided") + 2
        await until(lambda: server.log_path.read_text().count("decided") >= later)
        assert [await gateway_of(api, each.uid) for each in (alice, bob) if each.is_open] == (
            [2] if is_busy else [1, 2]
        )


async def test_the_core_serves_clients_while_no_worker_can_start(own_server: Callable[..., ServerProcess]) -> None:
    server = own_server(wukong={"workers": 1})
    server.before = changed("sys.executable", "/nonexistent")
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        alice = await Client("alice", Kind.TCP).open("127.0.0.1", server.tcp_port)
        await api.send("bob", "alice", b"hi", kind=PERSON)
        await alice.until_received(1)
        assert await gateway_of(api, "alice") == 1
    assert "worker 1 has ended: it could not be started" in server.log_tail()
