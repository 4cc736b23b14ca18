"""Control messages between the cluster controllers of two nodes: progress reports, transfer requests and calls.

They are hints and queries. Anything that must hold is in the log, so a control message may be lost, repeated or late.
Bodies are maps with an `op`:

  progress   commits: [[slot, commit index]] of slots that the sender leads; well: whether the sender serves clients;
             clock_ms; no_room: whether its disk is full (below the reserve); watermark_ms: see
             wukong.node.watermarks; write_ms: how long its writes to the log take; ahead_ms: how far its clock was
             ahead of the receiver's last clock_ms when that arrived; fitness: see wukong.cluster.leader_ranking
  transfer   slot, to: transfer the slot to this voter, if you lead it
  pin        slot: an operator moves this slot to you, keep it for a while
  ask        id: request for a report, answered by `told` with id and report
  call       request of wukong.api.data.node_rpc, answered by `called`
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from wukong.cluster.links.kinds import CONTROL

log = logging.getLogger(__name__)

Body = dict[str, Any]
"""Untyped, because it arrives over the network: every field is checked where it is read."""

Send = Callable[[int, int, int, object], bool]
"""(node, kind, group, body): sends a message to another node. False if there is no link, or its queue is full."""

PENDING_REQUESTS_LIMIT = 1_000
"""Report requests without an answer. Above the limit no further request is sent."""


class ControlChannel:
    """Sends control messages to other nodes, and passes received ones to the handler of their `op`.

    handlers: op -> function of (node, body). report: builds this node's report for other nodes.
    """

    def __init__(
        self,
        *,
        send: Send,
        report: Callable[[], Body],
        handlers: dict[str, Callable[[int, Body], None]],
        first_id: int = 1,
    ) -> None:
        self._send = send
        self._report = report
        self._handlers = {**handlers, "ask": self._send_report, "told": self._handle_report}
        self._next_id = first_id
        self._pending: dict[tuple[int, int], asyncio.Future[Body]] = {}

    def register(self, op: str, handler: Callable[[int, Body], None]) -> None:
        """Add the handler for control messages with an `op`, from a component that is created after the controller."""
        self._handlers[op] = handler

    def send(self, node: int, op: str, **fields: object) -> bool:
        """Send a control message to another node. Returns False if there is no link to it, or its queue is full."""
        return self._send(node, CONTROL, 0, {"op": op, **fields})

    def handle_message(self, node: int, body: object) -> None:
        """Pass a control message received from another node to the handler of its `op`.

        A message that cannot be read is ignored: it may come from another version."""
        try:
            if isinstance(body, dict):
                self._handlers[body["op"]](node, body)
        except (KeyError, TypeError, ValueError, msgspec.ValidationError) as error:
            log.debug("node %d sent a control message that cannot be read: %r", node, error)

    async def fetch_reports(self, nodes: Iterable[int], timeout_s: float) -> dict[int, Body]:
        """Request the status reports of other nodes, and return those that arrive within timeout_s, by node."""
        requests: dict[tuple[int, int], asyncio.Future[Body]] = {}
        for node in nodes:
            self._next_id += 1
            key = node, self._next_id
            if len(self._pending) < PENDING_REQUESTS_LIMIT:
                self._pending[key] = asyncio.get_running_loop().create_future()
                if self.send(node, "ask", id=self._next_id):
                    requests[key] = self._pending[key]
                else:
                    del self._pending[key]
        try:
            if requests:
                await asyncio.wait(requests.values(), timeout=timeout_s)
            return {node: future.result() for (node, _), future in requests.items() if future.done()}
        finally:
            for key in requests:
                del self._pending[key]

    def _send_report(self, node: int, body: Body) -> None:
        self.send(node, "told", id=int_field(body, "id"), report=self._report())

    def _handle_report(self, node: int, body: Body) -> None:
        future = self._pending.get((node, int_field(body, "id")))
        report = body["report"]
        if future is not None and not future.done() and isinstance(report, dict):
            future.set_result(report)


def int_field(body: Body, name: str) -> int:
    """Read an integer field of a received control message. Raises KeyError or ValueError."""
    value = body[name]
    if type(value) is not int:
        raise ValueError(f"the field {name} of a control message from another node is not an integer")
    return value
