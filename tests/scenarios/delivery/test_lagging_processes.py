"""A logout, a reload or a plugin is confirmed only when no paused process can still act without it."""

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.plugins.fake_plugin import install_fake_plugin, recorded_lines
from tests.scenarios.conftest import Clients
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import open_api
from tests.support.server import KEEP_PAUSED_WORKERS, ServerProcess, also_in_workers, changed
from tests.support.waiting import TIMEOUT_S, until
from tests.support.wire import PERSON, Unanswered, unique

LOGOUTS: dict[str, dict[str, Any]] = {
    "/user/token": {"token": "new", "device_flag": 0, "device_level": 1},
    "/user/device_quit": {"device_flag": -1},
    "/user/ban": {},
    "/user/forget": {},
}
# A wait that used these limits would give up during the pause.
SHORT_LIMITS = changed("wukong.app.workers._REPORT_TIMEOUT_S", 0.01)
SHORT_LIMITS += changed("wukong.api.admin.connections._WORKERS_TIMEOUT_S", 0.01)
# A new token does not wait for a node whose link has closed, and a pause that includes an election may last that long.
KEEP_SILENT_LINKS = """
from functools import partial
from wukong.cluster.links import links
links.LinkOptions = partial(links.LinkOptions, silence_ms=3_600_000)
"""
QUIET_S = 0.3
"""Time in which a confirmation must not come."""


@contextmanager
def paused(process: psutil.Process) -> Iterator[None]:
    process.suspend()
    try:
        yield
    finally:
        process.resume()


async def confirm(node: ServerProcess, path: str, body: object) -> Any:
    """Repeat a request until it succeeds, each time on a new connection."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            async with open_api(node.http_url) as api:
                if (response := await api.call("POST", path, body)).status == 200:
                    return response.body
            await asyncio.sleep(0.05)


async def wait_until_avoided(node: ServerProcess) -> None:
    """Wait until the core serves requests in place of its paused worker."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            try:
                await asyncio.wait_for(confirm(node, "/user/onlinestatus", ["ann"]), 0.5)
                return
            except TimeoutError:
                continue


@pytest.fixture(scope="module")
def nodes(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    """Nodes 1 and 2 have a worker. No pause ends a process, its links or its sessions."""
    own = {number: {"wukong": {"workers": 1}} for number in (1, 2)}
    before = KEEP_PAUSED_WORKERS + KEEP_SILENT_LINKS + SHORT_LIMITS
    options = {"own_settings": own, "proxied": False, "before": before}
    with running_cluster(tmp_path_factory.mktemp("lagging"), 3, {"wukong": {"nodeGoneAfter": "1h"}}, **options) as made:
        yield made
        assert made.complaints() == []


@pytest.mark.parametrize(("process", "asked"), [("worker", 1), ("worker", 2), ("core", 2)])
async def test_a_logout_and_its_repetition_wait_for_the_process_with_the_session(
    nodes: ClusterProcesses, own_clients: Clients, process: str, asked: int
) -> None:
    await asyncio.to_thread(nodes.wait_healthy)
    devices = {path: await own_clients.connect(unique("ann"), to=nodes[1]) for path in LOGOUTS}
    elsewhere = await own_clients.connect(unique("bob"), to=nodes[3])

    def log_out(node: ServerProcess) -> list[asyncio.Task[Any]]:
        return [asyncio.create_task(confirm(node, at, {"uid": devices[at].uid, **LOGOUTS[at]})) for at in LOGOUTS]

    for device in (*devices.values(), elsewhere):
        device.leaving = True
    with paused(nodes[1].process(process)):
        await wait_until_avoided(nodes[asked])
        requests = log_out(nodes[asked])
        # The session with the replaced token stays online until its socket is closed.
        while len(await confirm(nodes[3], "/user/onlinestatus", [each.uid for each in devices.values()])) > 1:
            await asyncio.sleep(0.05)
        requests += log_out(nodes[3])
        await confirm(nodes[asked], "/user/device_quit", {"uid": elsewhere.uid, "device_flag": -1})
        done, _ = await asyncio.wait(requests, timeout=QUIET_S)
        assert not done
    await asyncio.gather(*requests)
    for device in devices.values():
        await device.until(lambda device=device: device.kicked is not None or not device.is_open)


@pytest.mark.parametrize("process", ["worker", "core"])
@pytest.mark.parametrize("field", ["device_id", "session_id"])
async def test_the_logout_of_one_device_and_its_repetition_wait_too(
    nodes: ClusterProcesses, own_clients: Clients, process: str, field: str
) -> None:
    await asyncio.to_thread(nodes.wait_healthy)
    phone = await own_clients.connect(unique("ann"), to=nodes[1])
    (entry,) = await confirm(nodes[3], "/user/onlinestatus", [phone.uid])
    body = {"uid": phone.uid, field: entry[field]}
    with paused(nodes[1].process(process)):
        requests = [asyncio.create_task(confirm(nodes[2], "/user/device_quit", body))]
        while await confirm(nodes[3], "/user/onlinestatus", [phone.uid]):
            await asyncio.sleep(0.05)
        requests.append(asyncio.create_task(confirm(nodes[3], "/user/device_quit", body)))
        done, _ = await asyncio.wait(requests, timeout=QUIET_S)
        assert not done
    await asyncio.gather(*requests)
    await phone.until(lambda: phone.kicked is not None)


@pytest.mark.cluster
async def test_a_node_that_has_expired_stores_nothing_of_a_device_that_was_logged_out(
    tmp_path: Path, own_clients: Clients
) -> None:
    with running_cluster(tmp_path, 3, {"wukong": {"nodeGoneAfter": "3s"}}, proxied=False) as cluster:
        ann = await own_clients.connect("ann", to=cluster[1])
        ann.leaving = True
        with paused(cluster[1].process("core")):
            await confirm(cluster[2], "/user/device_quit", {"uid": "ann", "device_flag": -1})
            sent = [ann.send(f"friend-{number}", b"please send money", kind=PERSON) for number in range(20)]
        assert {type(each) for each in await asyncio.gather(*sent, return_exceptions=True)} == {Unanswered}
        await asyncio.to_thread(cluster.wait_healthy)
        assert await confirm(cluster[1], "/conversation/sync", {"uid": "ann", "msg_count": 1}) == []


async def test_a_kick_a_plugin_and_a_reload_wait_for_a_paused_worker(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server(wukong={"workers": 1})
    server.before = KEEP_PAUSED_WORKERS + SHORT_LIMITS
    await asyncio.to_thread(server.start)
    ann, bob = [await own_clients.connect(uid, to=server) for uid in ("ann", "bob")]
    async with open_api(server.http_url) as api, asyncio.timeout(TIMEOUT_S):
        while not (listed := (await api.get("/connz", uid="ann"))["connections"]):
            await asyncio.sleep(0.05)
        with paused(server.process("worker")):
            kick = asyncio.create_task(api.post("/conn/kick", {"uid": "ann", "conn_id": listed[0]["id"]}))
            install_fake_plugin(server.directory / "plugins")
            await until(lambda: recorded_lines(server.directory / "plugins"))
            await asyncio.sleep(QUIET_S)
            assert not kick.done() and await api.get("/plugins") == []
        await kick
        await ann.until(lambda: ann.kicked is not None)
        while not await api.get("/plugins"):
            await asyncio.sleep(0.05)
        assert (await bob.send("ann", b"bad", kind=PERSON)).reason_code == 13

        for old, new in (("", "the-first-long-token"), ("the-first-long-token", "another-long-token")):
            count = server.log_path.read_text().count("configuration reloaded")
            with paused(server.process("worker")):
                server.settings["managerToken"] = new
                server.write_config()
                server.signal(signal.SIGHUP)
                await asyncio.sleep(QUIET_S)
                assert server.log_path.read_text().count("configuration reloaded") == count
            await until(lambda count=count: server.log_path.read_text().count("configuration reloaded") > count)
            for token, status in ((old, 401), (new, 200)):
                assert (await api.call("POST", "/user/onlinestatus", [], headers={"token": token})).status == status


NEVER_CONFIRM_AFTER_A_LOGIN = """
from wukong.dispatch.sessions import Sessions
from wukong.node.workers.follower import Follower
answer = Sessions._answer_login
Sessions._answer_login = lambda *arguments: (answer(*arguments), setattr(Follower, "handle", lambda *_: None))
"""


async def test_a_logout_ends_a_worker_that_sends_heartbeats_but_confirms_nothing(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server(wukong={"workers": 1})
    server.before = changed("wukong.node.workers.confirmations.STUCK_CHECKS", 2) + also_in_workers(
        NEVER_CONFIRM_AFTER_A_LOGIN
    )
    await asyncio.to_thread(server.start)
    ann = await own_clients.connect("ann", to=server)
    ann.leaving = True
    await confirm(server, "/user/ban", {"uid": "ann"})
    await until(lambda: "worker 1 has ended: it stopped confirming" in server.log_tail() and not ann.is_open)
