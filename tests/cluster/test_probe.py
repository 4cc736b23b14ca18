import asyncio
import socket
from unittest.mock import patch

import msgspec
import pytest

from tests.support.name_server import name_server
from tests.support.waiting import until
from wukong import __version__
from wukong.cluster import probe
from wukong.cluster.bootstrap import NodeInfo
from wukong.cluster.links.handshake import RefusalReason
from wukong.cluster.links.links import Links
from wukong.cluster.probe import PeerReport

SECRET = "a-secret-of-20-chars"


class Quiet:
    """A links handler that ignores all events."""

    def __init__(self) -> None:
        self.nodes_with_info: list[int] = []

    def connected(self, node: int) -> None: ...
    def disconnected(self, node: int) -> None: ...
    def message_received(self, node: int, kind: int, group: int, body: object) -> None: ...
    def node_info_received(self, node: int, info: object, is_answer: bool) -> bool:
        self.nodes_with_info.append(node)
        return True


@pytest.fixture
async def node() -> tuple[Links, int, Quiet]:
    handler = Quiet()
    links = Links(node_id=2, secret=SECRET, handler=handler)
    port = await links.listen("127.0.0.1", 0)
    links.allow_unknown_nodes(True)
    links.set_node_info(msgspec.to_builtins(NodeInfo(disk=7, slots=16, cluster=9, version=__version__)))
    yield links, port, handler
    await links.stop()


async def test_node_with_the_same_secret_sends_its_info(node: tuple[Links, int, Quiet]) -> None:
    _, port, handler = node
    answer = await probe.query_peer(1_000, 2, "127.0.0.1", port, [SECRET])
    assert answer.info is not None
    assert (answer.info.cluster, answer.info.slots, answer.info.version) == (9, 16, __version__)
    assert handler.nodes_with_info == [], "nothing was told to the node"


async def test_a_slow_lookup_does_not_count_towards_the_timeout(node: tuple[Links, int, Quiet]) -> None:
    with name_server() as names:
        with patch.object(probe, "TIMEOUT_S", 0):
            query = asyncio.create_task(probe.query_peer(1_000, 2, "slow-peer.test", node[1], [SECRET]))
            await until(lambda: names.slow_threads)
        names.may_answer.set()
        assert (await query).info is not None


async def test_refusal_of_an_unknown_node_proves_the_secret(node: tuple[Links, int, Quiet]) -> None:
    links, port, _ = node
    links.allow_unknown_nodes(False)
    assert await probe.query_peer(1_000, 2, "127.0.0.1", port, [SECRET]) == PeerReport()


async def test_reasons_for_failed_connections(node: tuple[Links, int, Quiet]) -> None:
    _, port, _ = node
    assert (await probe.query_peer(1_000, 2, "127.0.0.1", port, ["another-secret-of-20"])).reason is RefusalReason.PROOF
    assert (await probe.query_peer(1_000, 3, "127.0.0.1", port, [SECRET])).reason is RefusalReason.IDENTITY
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        assert (await probe.query_peer(1_000, 2, "127.0.0.1", unused.getsockname()[1], [SECRET])).connect_error

    async def web(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(web, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        assert (await probe.query_peer(1_000, 2, "127.0.0.1", port, [SECRET])).refusal


async def test_query_uses_an_unused_node_id(node: tuple[Links, int, Quiet]) -> None:
    _, port, _ = node
    answers = await probe.query_peers({2: ("127.0.0.1", port)}, [SECRET])
    assert answers[2].info is not None
