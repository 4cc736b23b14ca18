"""Fixtures for links over real sockets, on uvloop and on asyncio's own event loop."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
import uvloop

from tests.cluster.links.environment import Environment


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    loops = {"uvloop": uvloop.new_event_loop, "asyncio": asyncio.new_event_loop}
    # Attacks take long, and both event loops run the same code.
    return {"uvloop": loops["uvloop"]} if item.path.name == "test_links_attacks.py" else loops


@pytest.fixture
async def env() -> AsyncIterator[Environment]:
    before = asyncio.all_tasks()
    made = Environment()
    yield made
    for node in made.nodes:
        await node.links.stop()
    # After any input: no exception in a callback, no error in a handler, and no task left.
    assert made.faults == []
    left = [task for task in asyncio.all_tasks() - before if "link" in task.get_name()]
    assert left == []
    await made.close()
