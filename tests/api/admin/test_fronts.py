"""The table of fronts, and which of them /route returns."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import msgspec

from tests.api.calls import Api
from tests.support.clock import FakeClock
from wukong.api.admin.fronts import FrontTable
from wukong.api.monitoring.status import FrontStatus
from wukong.api.options import Addresses, ApiOptions
from wukong.fronts.handshake import Addresses as FrontAddresses


class FakeControl:
    """A control channel that delivers messages between two nodes immediately."""

    def __init__(self) -> None:
        self.handler: Callable[[int, dict[str, Any]], None]

    def register(self, op: str, act: Callable[[int, dict[str, Any]], None]) -> None:
        self.handler = act


def fake_front(number: int, connections: int) -> SimpleNamespace:
    addresses = FrontAddresses(f"front{number}:5100", f"ws://front{number}:5200", "", f"10.0.0.{number}:5100")
    heartbeat = SimpleNamespace(connections=connections, reload_failed=False)
    return SimpleNamespace(node_id=number, version="0.3.0", last_heartbeat=heartbeat, addresses=addresses)


def create_table(node: int, *fronts: SimpleNamespace, clock: FakeClock | None = None) -> tuple[FrontTable, FakeControl]:
    control = FakeControl()
    seen: Any = SimpleNamespace(serving=list(fronts))
    return FrontTable(node, seen, control, list, clock or FakeClock()), control  # type: ignore[arg-type]


def test_the_front_with_the_fewest_clients_of_all_nodes_is_chosen() -> None:
    clock = FakeClock()
    table, control = create_table(1, fake_front(7, 10), fake_front(8, 12), clock=clock)
    assert [table.choose_for_client().id for _ in range(4)] == [7, 7, 7, 8]  # type: ignore[union-attr]
    others, _ = create_table(2, fake_front(9, 0))
    control.handler(2, {"fronts": msgspec.to_builtins(others.all())})
    assert [(front.id, front.node) for front in table.all()] == [(7, 1), (8, 1), (9, 2)]
    assert table.choose_for_client() == others.all()[0]
    clock.advance(6.0)
    assert [front.id for front in table.all()] == [7, 8], "a node that says nothing has none"


def test_fronts_with_the_same_number_both_get_clients() -> None:
    one, two = fake_front(7, 10), fake_front(7, 0)
    two.addresses = two.addresses._replace(tcp="other:5100")
    table, _ = create_table(1, two, one)
    assert {table.choose_for_client().tcp_addr for _ in range(12)} == {"other:5100", "front7:5100"}  # type: ignore[union-attr]


async def test_route_returns_a_front_if_there_is_one() -> None:
    own = Addresses("node:5100", "ws://node:5200", "wss://node:5210", "10.0.0.99:5100")

    async def route(front: FrontStatus | None, intranet: int = 0) -> tuple[str, ...]:
        async with Api(options=ApiOptions(addresses=own, next_front=lambda: front)) as api:
            return tuple((await api.get(f"/route?intranet={intranet}")).values())

    (front,) = create_table(1, fake_front(7, 0))[0].all()
    assert await route(None) == ("node:5100", "ws://node:5200", "wss://node:5210")
    # Web pages that use https need wss, which this front does not have.
    assert await route(front) == ("front7:5100", "ws://front7:5200", "wss://node:5210")
    assert await route(front, intranet=1) == ("10.0.0.7:5100", "", "")
    assert await route(msgspec.structs.replace(front, intranet_tcp_addr=""), intranet=1) == ("10.0.0.99:5100", "", "")
