from collections.abc import AsyncIterator

import pytest

from tests.support.fake_server import GROUP, FakeServer
from wukong.client import Backoff, Client


@pytest.fixture
async def server() -> AsyncIterator[FakeServer]:
    """A fake server on which the users a and b are members of the group g."""
    async with FakeServer() as server:
        server.channel("g", GROUP).members.update("ab")
        yield server


@pytest.fixture(params=["tcp", "ws"])
def transport(request: pytest.FixtureRequest) -> str:
    return str(request.param)


QUICK = Backoff(base_s=0.001, cap_s=0.01)


def address_of(server: FakeServer, transport: str) -> str:
    return server.tcp if transport == "tcp" else server.ws


async def texts(client: Client, count: int) -> list[str]:
    return [(await anext(client)).payload.decode() for _ in range(count)]


async def publish(server: FakeServer, *texts: object) -> None:
    """Store messages of another user in the group g, and push them."""
    for text in texts:
        await server.store("g", GROUP, "x", str(text).encode())


async def miss(server: FakeServer, *texts: object) -> None:
    """Store messages in the group g without pushing them to the user b."""
    server.silent_for = {"b"}
    await publish(server, *texts)
    server.silent_for = set()
