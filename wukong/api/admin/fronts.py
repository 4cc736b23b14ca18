"""Table of the fronts of all nodes, which every node keeps for /route and the cluster status.

A front is a gateway process that holds client connections for a node (`cluster.role: proxy`).
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from wukong.api.monitoring.status import FrontStatus
from wukong.cluster.control_channel import Body, ControlChannel
from wukong.fronts.fronts import Fronts
from wukong.util.clock import Clock

_SEND_INTERVAL_S: Final = 1.0
_ENTRY_TTL_S: Final = 5.0
"""Fronts of another node are listed for this long after its last message."""


class FrontTable:
    """Tracks the fronts (remote gateway processes) of all nodes, and chooses one for each new client."""

    def __init__(
        self,
        node: int,
        fronts: Fronts,
        control: ControlChannel,
        reachable_nodes: Callable[[], Iterable[int]],
        clock: Clock,
    ) -> None:
        self._node = node
        self._fronts = fronts
        self._control = control
        self._reachable_nodes = reachable_nodes
        self._monotonic = clock.monotonic
        self._received: dict[int, tuple[float, list[FrontStatus]]] = {}
        self._recent_choices: Counter[tuple[int, str]] = Counter()
        control.register("fronts", self._handle_fronts)

    async def run(self) -> None:
        """Send this node's fronts to all other nodes every second until cancelled. Without fronts, send nothing."""
        while True:
            self._recent_choices.clear()
            if fronts := self._local_fronts():
                message = msgspec.to_builtins(fronts)
                for node in self._reachable_nodes():
                    self._control.send(node, "fronts", fronts=message)
            await asyncio.sleep(_SEND_INTERVAL_S)

    def _local_fronts(self) -> list[FrontStatus]:
        return [
            FrontStatus(
                front.node_id,
                self._node,
                front.version,
                front.last_heartbeat.connections,
                *front.addresses,
                reload_failed=front.last_heartbeat.reload_failed,
            )
            for front in self._fronts.serving
        ]

    def _handle_fronts(self, node: int, body: Body) -> None:
        self._received[node] = self._monotonic(), msgspec.convert(body["fronts"], list[FrontStatus])

    def all(self) -> list[FrontStatus]:
        since = self._monotonic() - _ENTRY_TTL_S
        others = [front for at, fronts in self._received.values() if at >= since for front in fronts]
        return sorted([*self._local_fronts(), *others], key=lambda front: (front.id, front.node))

    def choose_for_client(self) -> FrontStatus | None:
        """Choose the front with the fewest clients when /route is requested, and count the choice; None without fronts.

        Clients that were sent to a front since its last report count too.
        """
        chosen = min(
            self.all(),
            key=lambda front: front.connections + self._recent_choices[front.node, front.tcp_addr],
            default=None,
        )
        if chosen is not None:
            self._recent_choices[chosen.node, chosen.tcp_addr] += 1
        return chosen
