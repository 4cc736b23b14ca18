"""Cluster statuses, and a fake cluster that accepts changes."""

import contextlib
import threading
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from tests.support.fake_server import Answer, FakeServer, Request, in_thread
from wukong.api.monitoring.health_rules import check_cluster
from wukong.api.monitoring.status import ClusterStatus, MemberStatus, NodeStatus, SlotStatus


def node_status(number: int, **facts: object) -> NodeStatus:
    given = {
        "state": "voter",
        "connected": True,
        "addr": f"host{number}:11110",
        "api_url": "",
        "disk": "",
        "leads": 0,
        "lag_entries": 0,
        "version": "1",
        **facts,
    }
    return NodeStatus(number, **given)  # type: ignore[arg-type]


def slot_status(number: int, leader: int, voters: Iterable[int], learners: Iterable[int] = ()) -> SlotStatus:
    members = [MemberStatus(each, "", True, 10) for each in voters] + [
        MemberStatus(each, "", False, 4) for each in learners
    ]
    return SlotStatus(number, leader, 1, members, 10, 10)


def cluster_status(*nodes: NodeStatus, slots: list[SlotStatus], **facts: object) -> ClusterStatus:
    counted = [msgspec.structs.replace(each, leads=sum(one.leader == each.id for one in slots)) for each in nodes]
    return ClusterStatus("c1", 1001, counted, slots, **facts)  # type: ignore[arg-type]


def with_problems(status: ClusterStatus) -> ClusterStatus:
    """Add the problems that a server would report, unless the test has chosen some."""
    return msgspec.structs.replace(status, troubles=status.troubles or check_cluster(status))


def healthy_cluster(slot_count: int = 4) -> ClusterStatus:
    """Return the status of three nodes without problems."""
    members = (1001, 1002, 1003)
    slots = [slot_status(number, members[number % 3], members) for number in range(slot_count)]
    return cluster_status(*map(node_status, members), slots=slots)


class FakeCluster(FakeServer):
    """HTTP API of a cluster with a given status, which records requested changes."""

    def __init__(
        self,
        status: ClusterStatus | None = None,
        status_after_change: ClusterStatus | None = None,
        *,
        refusal: str = "",
    ) -> None:
        changes = ("member/add", "member/remove", "member/replace", "transfer", "settings/adopt", "upgrade")
        super().__init__(
            {"/cluster/status": self._send_status, **{f"/cluster/{verb}": self._record_change for verb in changes}}
        )
        self.status = status or healthy_cluster()
        self.status_after_change = status_after_change
        self.refusal = refusal
        self.unavailable_count = 0
        self.changes: list[tuple[str, dict[str, Any]]] = []
        self.status_requests_count = 0
        self.change_requested = threading.Event()

    def _send_status(self, request: Request) -> Answer:
        self.status_requests_count += 1
        if self.unavailable_count:
            self.unavailable_count -= 1
            return 503, {"msg": "electing", "status": 503}
        status = self.status
        if self.changes and self.status_after_change is not None:
            self.status = self.status_after_change
        return 200, msgspec.to_builtins(with_problems(status))

    def _record_change(self, request: Request) -> Answer:
        self.changes.append((request.path.removeprefix("/cluster/"), request.body))
        self.change_requested.set()
        return (400, {"msg": self.refusal, "status": 400}) if self.refusal else (200, {"status": 200})


@contextlib.contextmanager
def fake_cluster(*statuses: ClusterStatus, refusal: str = "") -> Iterator[FakeCluster]:
    """Run a FakeCluster in a thread. `statuses`: the initial one, and the one after a change."""
    cluster = FakeCluster(*statuses, refusal=refusal)
    with in_thread(cluster):
        yield cluster
