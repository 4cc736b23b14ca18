"""Lets an operator confirm the time on all nodes, and a new node learn of the jumps that the others have seen."""

from typing import Annotated, Final

import msgspec

from wukong.api.data.node_rpc import NodeRpc
from wukong.api.data.slots import Slots
from wukong.api.http.route import operator_post
from wukong.cluster.control_channel import Body, int_field
from wukong.limits import HOUR_MS
from wukong.util.aging import AgingRecord

_CONFIRM: Final = "confirm-clock"
_READ: Final = "read-clock"
_CALL_TIMEOUT_S: Final = 3.0


class ConfirmClockBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    now_ms: Annotated[int, "The true time in unix ms. A node whose clock differs by over an hour doesn't confirm it"]


class ConfirmedClockShape(msgspec.Struct, frozen=True):
    differing: Annotated[list[int], "Ids of the nodes whose clock differs from `now_ms`"]
    away: Annotated[list[int], "Ids of the nodes that have not answered"]


class Clocks:
    """Shares the nodes' knowledge of their clocks."""

    def __init__(self, slots: Slots, nodes: NodeRpc) -> None:
        self._slots, self._nodes = slots, nodes
        nodes.register(_CONFIRM, self._confirm_own)
        nodes.register(_READ, self._read_own)

    @operator_post("/retention/confirm_clock", example={"now_ms": 1_767_225_600_000})
    async def confirm(self, body: ConfirmClockBody) -> ConfirmedClockShape:
        """Confirm the time after a downtime or a jump of the clock, so that deletion by age catches up immediately."""
        answers = await self._nodes.call_all(_CONFIRM, {"now_ms": body.now_ms}, bool, _CALL_TIMEOUT_S)
        return ConfirmedClockShape(
            [node for node, is_confirmed in answers.items() if is_confirmed is False],
            [node for node, is_confirmed in answers.items() if is_confirmed is None],
        )

    async def _confirm_own(self, args: Body) -> bytes:
        if is_right := abs(self._slots.now_ms - int_field(args, "now_ms")) <= HOUR_MS:
            self._slots.aging.confirm()
        return msgspec.json.encode(is_right)

    async def _read_own(self, args: Body) -> bytes:
        return msgspec.json.encode(self._slots.aging.copy_record())


async def learn_from_other_nodes(slots: Slots, nodes: NodeRpc) -> None:
    """On a node without its own record of the clock, take that of another node. It deletes nothing by age before."""
    if slots.aging.copy_record().is_provisional:
        records = await nodes.call_all(_READ, {}, AgingRecord, _CALL_TIMEOUT_S)
        slots.aging.adopt([each for each in records.values() if each and not each.is_provisional])
