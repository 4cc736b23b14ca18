"""The pause of uploads between a move and the last node's restart."""

import pytest
from msgspec.structs import replace

from tests.api.files.site import DATA, id_of
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.files import move_end
from wukong.api.files.move_end import MoveEnd
from wukong.errors import Unavailable
from wukong.files.owner import read_owner, write_owner


class TwoNodes(NodeRpc):
    known_nodes = (1, 2)
    has_new_store = False
    """Of node 2. None: it is down."""

    async def _call_remote(self, node, name, args):
        if self.has_new_store is None:
            raise Unavailable("node 2 does not respond")
        return b"true" if self.has_new_store else b"false"


@pytest.fixture
async def moved(site):
    """Returns the nodes, and a function that takes a step and tells whether uploads work."""
    site.url, _ = await site.send_file()
    await write_owner(site.store, replace(await read_owner(site.store), awaits_nodes=True))
    await site.files.ownership.check()
    end = MoveEnd(site.files.ownership, nodes := TwoNodes(1))

    async def takes_uploads():
        await end.step()
        body = {"channel_id": "b", "channel_type": 1, "size": 1}
        return (await site.api.call("POST", "/file/upload", body)).status == 200

    return nodes, takes_uploads


async def test_only_uploads_wait_for_a_node_with_the_old_store(site, moved):
    nodes, takes_uploads = moved
    assert not await takes_uploads()
    assert "on every node, and restart" in (await site.api.get("/file/status"))["detail"]
    assert await site.download(site.url) == DATA
    await site.api.post("/file/delete", {"file": site.url})
    assert id_of(site.url) not in site.stored()
    nodes.has_new_store = True
    assert await takes_uploads()


async def test_a_node_that_is_down_delays_uploads_only_for_a_while(moved, monkeypatch):
    nodes, takes_uploads = moved
    nodes.has_new_store = None
    assert not await takes_uploads()
    monkeypatch.setattr(move_end, "SILENCE_LIMIT_S", 0)
    assert await takes_uploads()


async def test_an_operator_can_end_the_wait(site, moved):
    _, takes_uploads = moved
    await site.api.post("/file/adopt", {})
    assert await takes_uploads()
