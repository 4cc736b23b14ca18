"""Clusters for API tests: a real controller over fakes, and a ClusterAdmin that only records requests."""

from typing import Any, cast

from tests.cluster.control_fakes import ControllerEnvironment, FakeReplica, node_info
from wukong.api.admin.cluster import (
    AddNodeBody,
    ClusterAdmin,
    NodeReport,
    RemoveNodeBody,
    ReplaceNodeBody,
    SlotReport,
    TransferBody,
    TransferRequested,
)
from wukong.api.data.slots import Slots
from wukong.api.http.route import OK, Ok
from wukong.api.monitoring.status import ClusterStatus, MemberStatus, NodeStatus, SlotStatus
from wukong.channel.commands import Command
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.rows import Settings
from wukong.channel.state import State
from wukong.cluster.refusals import Refusal


class FakeSlots:
    """Stands for wukong.api.data.slots.Slots, over a FakeReplica."""

    def __init__(self, replica: FakeReplica) -> None:
        self.replica = replica
        self.caught_up: list[int] = []

    async def execute_in_slot(self, slot: int, command: Command) -> Reply:
        return await self.replica.execute(slot, command)

    async def catch_up_slot(self, slot: int) -> None:
        await self.replica.barrier([slot])
        self.caught_up.append(slot)

    def local_slot_state(self, slot: int) -> State:
        return self.replica.states[slot]


class ClusterEnvironment(ControllerEnvironment):
    """Node 1 of three leads slots 0 and 2, node 2 leads slot 1. No other node answers requests."""

    def __init__(self) -> None:
        super().__init__(count=3, cluster=0xC0FFEE, snapshot_progress=lambda: ["slot 2 to node 3: 40 %"])
        self.groups[1].leader = 2
        self.slots = FakeSlots(self.replica)
        self.own_refusal: Refusal | None = None
        self.admin = ClusterAdmin(
            slots=cast("Slots", self.slots),
            controller=self.controller,
            groups=self.groups,
            file_settings=Settings(token_auth_on=True),
            refusal=lambda: self.own_refusal,
        )

    def reject(self, node: int, finding: Refusal | None = None, *, answers: bool = False, **fields: Any) -> None:
        """Let the links reject a process, and the controller judge it."""
        info = node_info(node, cluster=self.controller.cluster, **fields)
        self.outsiders.record(info, is_answer=answers, finding=finding)
        self.controller.admission.step(self.replica.table)

    def set_report(self, node: int, report: dict[str, Any]) -> None:
        """Let a node answer every request for a report from now on."""
        send = self.links.__call__

        def answering(to: int, kind: int, group: int, body: object) -> bool:
            if isinstance(body, dict) and body["op"] == "ask":
                if to == node:
                    self.controller.control.handle_message(node, {"op": "told", "id": body["id"], "report": report})
                return to == node
            return send(to, kind, group, body)

        self.controller.control._send = answering


REPORT = {
    "version": "0.9",
    "slots": [
        [1, 1_000, 1_000, 1_000, 0, []],
        [4, 1_190, 1_180, 1_200, 1, [[1, 1_199], [2, 1_200], [3, 700]]],
        [1, 1_000, 1_000, 1_000, 0, []],
    ],
    "differ": ["webhook_on"],
    "snapshots": [],
    "health": ["ok", ""],
    "reaches": [1, 2, 3],
}


STATUS = ClusterStatus(
    "c0ffee",
    1001,
    [
        NodeStatus(1001, "10.0.0.1:11110", "http://one", "a1", "voter", True, 1, 0, "0.1.0"),
        NodeStatus(1002, "", "", "0", "joining", False, 0, 17),
    ],
    [SlotStatus(0, 1001, 3, [MemberStatus(1001, "a1", True, 40), MemberStatus(1002, "b2", False)], 40, 39)],
    ["token_auth_on"],
    ["slot 0 to node 1002"],
    "node 1002 is joining",
)


class FakeAdmin(ClusterAdmin):
    """Records the requested changes in `requests`."""

    node_id, slot_count = 1001, 1  # type: ignore[assignment]

    def __init__(self) -> None:
        self.requests: list[tuple[Any, ...]] = []

    async def status(self) -> ClusterStatus:
        return STATUS

    async def node_reports(self) -> dict[int, NodeReport]:
        return {1001: NodeReport("0.1.0", [SlotReport(3, 40, 39, 41, True, [])], [], [], ("ok", ""), 7)}

    def last_index(self, slot: int) -> int:
        return 41

    def applied_index(self, slot: int) -> int:
        return 39

    async def add_node(self, body: AddNodeBody) -> Ok:
        return self._record("add", body.node)

    async def remove_node(self, body: RemoveNodeBody) -> Ok:
        return self._record("remove", body.node)

    async def replace_node(self, body: ReplaceNodeBody) -> Ok:
        return self._record("replace", body.node, body.by)

    async def transfer_leadership(self, body: TransferBody) -> Ok | TransferRequested:
        return self._record("transfer", body.slot, body.node)

    async def adopt_settings(self) -> Ok:
        return self._record("adopt")

    def _record(self, *request: Any) -> Ok:
        self.requests.append(request)
        return OK
