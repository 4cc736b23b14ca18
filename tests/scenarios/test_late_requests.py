"""Requests that their callers have given up, and requests that compete, on real processes."""

import asyncio
import json
import signal

from tests.support.cluster import running_cluster
from wukong.node.callers import STALL_S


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


async def test_a_frozen_node_applies_only_those_changes_in_its_sockets_that_can_undo_nothing(own_server):
    server = own_server()
    await asyncio.to_thread(server.start)
    await confirm(server, "subscriber_add", "ann")
    server.signal(signal.SIGSTOP)
    # The node cannot tell in which order the two requests for Bob were sent.
    rivals = [await send(server, "subscriber_add", "bob", half_close=half_close) for half_close in (False, True)]
    other = await send(server, "subscriber_add", "dan", half_close=True)
    await asyncio.sleep(1.5 * STALL_S)  # the freeze itself
    server.signal(signal.SIGCONT)
    assert sorted([await status(each) for each in rivals]) == [200, 503]
    assert await status(other) == 200
    assert await status(await send(server, "subscriber_remove", "bob", half_close=True)) == 200
    with server.open("/channel/subscribers?channel_id=team&channel_type=2", 10) as answer:
        assert json.load(answer)["subscribers"] == ["ann", "dan"]


async def test_an_add_that_has_failed_does_not_undo_a_later_removal(tmp_path):
    with running_cluster(tmp_path, proxied=False) as cluster:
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
        cluster[1].pause()
        cluster[2].resume()
        cluster[3].resume()
        await confirm(cluster[2], "subscriber_add", "bob")
        await confirm(cluster[2], "subscriber_remove", "bob")
        cluster[1].resume()
        # This follows the failed add in the node's queue.
        await confirm(cluster[1], "subscriber_add", "cat")
        assert members(cluster[2]) == ["ann", "cat"]
