"""Requests that their callers have given up, and requests that compete, on real processes."""

import asyncio
import json

import pytest

from tests.support.cluster import running_cluster
from tests.support.http import open_api
from tests.support.server import KEEP_PAUSED_WORKERS, changed
from wukong.node.proposals.callers import STALL_S

with_each_process_paused = pytest.mark.parametrize(("workers", "paused"), [(0, "node"), (1, "core"), (1, "worker")])
USE_PAUSED_WORKERS = KEEP_PAUSED_WORKERS + changed("wukong.gateway.pool.handle._LATE_HEARTBEATS", 1_000)


async def send(node, path, *uids, half_close=False, **fields):
    """Send a request about the group `team`, and return its connection."""
    host, port = node.http_url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    body = json.dumps({"channel_id": "team", "channel_type": 2, "subscribers": uids, **fields})
    writer.write(f"POST /channel/{path} HTTP/1.1\r\nHost: test\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    if half_close:
        writer.write_eof()
    return reader, writer


async def status(connection):
    reader, writer = connection
    line = await reader.readline()
    writer.close()
    return int(line.split()[1])


async def confirm(node, path, *uids, **options):
    """Repeat a request until it succeeds, as the promise asks."""
    async with asyncio.timeout(60):
        while await status(await send(node, path, *uids, **options)) != 200:
            await asyncio.sleep(0.05)


def members(node):
    return node.ask("/channel/subscribers?channel_id=team&channel_type=2")["subscribers"]


@with_each_process_paused
async def test_a_frozen_node_applies_only_those_changes_in_its_sockets_that_can_undo_nothing(
    own_server, workers, paused
):
    server = own_server(wukong={"workers": workers})
    server.before = USE_PAUSED_WORKERS
    await asyncio.to_thread(server.start)
    await confirm(server, "subscriber_add", "ann")
    server.process(paused).suspend()
    # The node cannot tell in which order the two requests for Bob were sent.
    rivals = [await send(server, "subscriber_add", "bob", half_close=half_close) for half_close in (False, True)]
    # As behind a proxy, which keeps both connections open.
    proxied = [await send(server, "subscriber_remove", "eve") for _ in range(2)]
    other = await send(server, "subscriber_add", "dan", half_close=True)
    await asyncio.sleep(1.5 * STALL_S)  # the freeze itself
    server.process(paused).resume()
    for pair in (rivals, proxied):
        assert sorted([await status(each) for each in pair]) == [200, 503]
    assert await status(other) == 200
    assert await status(await send(server, "subscriber_remove", "bob", half_close=True)) == 200
    with server.open("/channel/subscribers?channel_id=team&channel_type=2", 10) as answer:
        assert json.load(answer)["subscribers"] == ["ann", "dan"]


async def test_a_request_for_the_core_that_waited_in_a_frozen_worker_undoes_nothing(own_server):
    server = own_server(wukong={"workers": 1})
    server.before = USE_PAUSED_WORKERS
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as in_worker, open_api(server.http_url) as in_core:
        await in_worker.online(["troll"])
        server.process("worker").suspend()
        late = asyncio.create_task(in_worker.call("POST", "/user/unban", {"uid": "troll"}))
        await asyncio.sleep(2 * STALL_S)  # the shortest timeout that the promise allows for
        await in_core.post("/user/ban", {"uid": "troll"})
        server.process("worker").resume()
        assert (await late).status == 503


@pytest.mark.cluster
@with_each_process_paused
async def test_an_add_that_has_failed_does_not_undo_a_later_removal(tmp_path, workers, paused):
    own = {1: {"wukong": {"workers": workers}}}
    with running_cluster(tmp_path, proxied=False, own_settings=own, before=USE_PAUSED_WORKERS) as cluster:
        await asyncio.gather(
            *(confirm(node, "subscriber_add", "ann", reset=1, half_close=True) for node in cluster for _ in range(5)),
            *(confirm(node, "subscriber_remove", "bob") for node in cluster for _ in range(5)),
        )
        cluster[2].pause()
        cluster[3].pause()
        while cluster[1].is_healthy:
            await asyncio.sleep(0.05)
        _, late = await send(cluster[1], "subscriber_add", "bob")
        await asyncio.sleep(2 * STALL_S)  # the shortest timeout that the promise allows for
        assert cluster[1].metrics()["wukong_commands_in_flight"]
        late.close()
        cluster[1].process(paused).suspend()
        cluster[2].resume()
        cluster[3].resume()
        await confirm(cluster[2], "subscriber_add", "bob")
        await confirm(cluster[2], "subscriber_remove", "bob")
        cluster[1].process(paused).resume()
        # This follows the failed add in the node's queue.
        await confirm(cluster[1], "subscriber_add", "cat")
        assert members(cluster[2]) == ["ann", "cat"]
