"""Fakes for the reconcilers: logs, links and state of a cluster without disks, elections and network."""

import math
import random
from collections.abc import Callable, Iterable
from typing import Any
from unittest.mock import Mock

from tests.channel.slot import Slot
from tests.support.clock import FakeClock
from wukong.channel.cluster import nodes
from wukong.channel.commands import Command, NodeRow, PutNode, StartIncarnation
from wukong.channel.schema.formats import FINAL_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.replies import Reply
from wukong.channel.state import State
from wukong.cluster.bootstrap import NodeInfo
from wukong.cluster.controller import Controller
from wukong.cluster.led_slots import LedSlots
from wukong.cluster.outsiders import Outsiders
from wukong.cluster.peers import Peers
from wukong.cluster.proposer import Proposer
from wukong.cluster.reconciler import Context
from wukong.errors import NotLeader, Unavailable
from wukong.node.proposals.proposal_queue import OnReply
from wukong.node.watermarks import Watermarks
from wukong.raft.log import Change, Member, Snapshot, after_change
from wukong.util.metrics import Histogram


def node_info(node: int, **fields: Any) -> NodeInfo:
    """Info of a process of this version in cluster 77. By default it matches `row(node)`."""
    defaults = {"disk": 10 * node, "cluster": 77, "addr": f"10.0.0.{node}:11110"}
    return NodeInfo(**{**defaults, "format": NEWEST_FORMAT, "final_format": FINAL_FORMAT, **fields}, node=node)


class Group:
    def __init__(self, members: tuple[Member, ...], leader: int | None) -> None:
        self.members = members
        self.applied_members: tuple[Member, ...] | None = None  # if they differ from those at the log's end
        self.leader = leader
        self.term = 1
        self.last = self.commit = self.applied = 1_000
        self.match = {member.node: 1_000 for member in members}
        self.silence_s = 0.0
        self.changes: list[Change] = []
        self.transfers: list[int] = []
        self.takes_over = True  # whether a transfer succeeds
        self.accepts = True  # whether membership changes are accepted


class FakeGroups:
    """The logs as node `node_id` sees them. An accepted transfer or membership change takes effect at once."""

    def __init__(self, node_id: int, count: int, members: tuple[Member, ...], leader: int | None = None) -> None:
        self.node_id = node_id
        self.groups = [Group(members, leader or node_id) for _ in range(count)]
        self.disk_busy_seconds = 0.0
        self.write_s = Histogram()
        self.is_suspended = False
        self.log_bytes = 0

    def set_suspended(self, on: bool) -> None:
        self.is_suspended = on

    def limit_log_size(self, size_bytes: int) -> None:
        self.log_bytes = size_bytes

    def __getitem__(self, group: int) -> Group:
        return self.groups[group]

    @property
    def group_count(self) -> int:
        return len(self.groups)

    @property
    def leaders(self) -> list[int | None]:
        return [group.leader for group in self.groups]

    def set_leader(self, node: int | None) -> None:
        for group in self.groups:
            group.leader = node

    def is_leader(self, group: int) -> bool:
        return self.groups[group].leader == self.node_id

    def __getattr__(self, name: str) -> Callable[[int], Any]:
        """leader, term, members, silence_s, last_index, commit_index and applied_index of a group."""
        return lambda group: getattr(self.groups[group], name.removesuffix("_index"))

    def match_index(self, group: int, node: int) -> int:
        return self.groups[group].match.get(node, 0)

    def disk_busy_s(self) -> float:
        return self.disk_busy_seconds

    def snapshot_at(self, group: int, index: int) -> Snapshot:
        found = self.groups[group]
        return Snapshot(index, found.term, found.members if found.applied_members is None else found.applied_members)

    def change_members(self, group: int, change: Change) -> bool:
        found = self.groups[group]
        if found.leader != self.node_id:
            raise NotLeader(group, found.leader)
        if not found.accepts:
            return False
        found.changes.append(change)
        changed = after_change(found.members, change)
        if changed == found.members:
            return False
        found.members = changed
        if change.kind != "add":
            found.match.pop(change.node, None)
        return True

    def transfer(self, group: int, node: int) -> bool:
        found = self.groups[group]
        found.transfers.append(node)
        if found.takes_over:
            found.leader = node
            found.term += 1
        return found.takes_over


class FakeReplica:
    """State of every slot. While `hold` is True, commands wait, as without a majority.

    settings: the options of `Slot`."""

    def __init__(self, count: int, **settings: Any) -> None:
        self.slots = [Slot(slot, **settings) for slot in range(count)]
        self.live = True
        self.hold = False
        self.proposed: list[tuple[int, Command]] = []
        self.waiting: list[tuple[int, Command, OnReply | None]] = []
        self.barriers = 0
        self.barrier_fails = False
        self.refusal_reason, self.only_deletions = "", False
        self.in_flight_bytes = 0
        self.backpressure = self
        self.now_ms = 50_000
        self.watermarks = Mock(Watermarks)

    def watermark_ms(self) -> int:
        return self.now_ms - 7

    def refuse_growth(self, reason: str, *, only_deletions: bool) -> None:
        self.refusal_reason, self.only_deletions = reason, only_deletions

    def lower_limit(self, size_bytes: int) -> None:
        self.in_flight_bytes = size_bytes

    @property
    def states(self) -> list[State]:
        return [slot.state for slot in self.slots]

    @property
    def is_live(self) -> bool:
        return self.live

    def propose(self, slot: int, command: Command, on_reply: OnReply | None) -> None:
        if not self.live:
            raise Unavailable("not live")
        self.proposed.append((slot, command))
        if self.hold:
            self.waiting.append((slot, command, on_reply))
            return
        reply = self.slots[slot].do(command)
        if on_reply is not None:
            on_reply(reply)

    def release(self) -> None:
        self.hold = False
        waiting, self.waiting = self.waiting, []
        for slot, command, done in waiting:
            reply = self.slots[slot].do(command)
            if done is not None:
                done(reply)

    async def execute(self, slot: int, command: Command) -> Reply:
        replies: list[Reply | None] = []
        self.propose(slot, command, replies.append)
        reply = replies[0]
        assert reply is not None
        return reply

    async def barrier(self, slots: Iterable[int], timeout_s: float = math.inf) -> None:
        self.barriers += 1
        if self.barrier_fails:
            raise Unavailable("no majority")

    async def pause_leader_tasks(self, slot: int, timeout_s: float) -> None:
        pass

    # -- for tests

    @property
    def table(self) -> dict[int, NodeRow]:
        return nodes.node_table(self.states[0])

    def put_row(self, node: int, row: NodeRow) -> None:
        self.slots[0].do(PutNode(node, row))

    def hello(self, node: int, incarnation: int = 1) -> None:
        """Start an incarnation of a node in every slot."""
        for slot in self.slots:
            slot.do(StartIncarnation(), node=node, incarnation=incarnation)


class FakeLinks:
    """Records sent messages. up: nodes that messages reach."""

    def __init__(self, *up: int) -> None:
        self.up = set(up)
        self.sent: list[tuple[int, dict[str, object]]] = []

    def __call__(self, node: int, kind: int, group: int, body: object) -> bool:
        if node not in self.up:
            return False
        assert isinstance(body, dict)
        self.sent.append((node, body))
        return True

    def of(self, op: str) -> list[tuple[int, dict[str, object]]]:
        return [(node, body) for node, body in self.sent if body["op"] == op]


def voters(*node_ids: int) -> tuple[Member, ...]:
    """Members whose disk id is ten times their node id."""
    return tuple(Member(node, 10 * node, True) for node in node_ids)


def row(node: int, *, disk: int | None = None, leaving: bool = False) -> NodeRow:
    return NodeRow(f"10.0.0.{node}:11110", 10 * node if disk is None else disk, "", leaving)


def rows(*node_ids: int) -> dict[int, NodeRow]:
    return {node: row(node) for node in node_ids}


class ReconcilerEnvironment:
    """Node 1 leads every slot of these members and receives from connected ones. Subclasses add the reconciler under
    test."""

    def __init__(self, members: tuple[Member, ...] = voters(1, 2, 3), *, count: int = 2, **settings: Any) -> None:
        self.clock = FakeClock()
        self.groups = FakeGroups(1, count, members)
        self.replica = FakeReplica(count, **settings)
        self.peers = Peers(1, self.clock)
        self.led_slots = LedSlots(self.groups, self.clock)
        proposer = Proposer(self.replica, self.clock)
        self.context = Context(self.groups, self.replica, self.peers, self.led_slots, proposer, self.clock)
        self.linked: set[int] = set()
        for member in members:
            self.replica.put_row(member.node, row(member.node))
            if member.node != 1:
                self.link(member.node)

    def link(self, node: int, **fields: Any) -> None:
        self.linked.add(node)
        self.peers.connected(node)
        self.peers.update_info(node, node_info(node, **fields))

    def disconnect(self, node: int) -> None:
        self.linked.discard(node)
        self.peers.disconnected(node)

    def pass_time(self, seconds: float = 0.2, responding: Iterable[int] | None = None) -> None:
        self.clock.advance(seconds)
        for node in self.linked if responding is None else responding:
            self.peers.record_contact(node)


class ControllerEnvironment:
    """Controller of node 1 in a cluster of three; `links` records what it sent."""

    def __init__(self, *, count: int = 2, cluster: int = 77, **options: Any) -> None:
        self.clock = FakeClock()
        self.groups = FakeGroups(1, count, voters(1, 2, 3))
        self.replica = FakeReplica(count)
        self.links = FakeLinks(2, 3)
        self.outsiders = Outsiders(self.clock)
        self.controller = Controller(
            own_info=node_info(1, cluster=cluster),
            outsiders=self.outsiders,
            groups=self.groups,
            replica=self.replica,
            send=self.links,
            clock=self.clock,
            rng=random.Random(5),
            differing_settings=lambda: ["token_auth_on"],
            **options,
        )
        for node in (1, 2, 3):
            self.replica.put_row(node, row(node))
        for node in (2, 3):
            self.controller.connected(node)
            self.controller.handle_node_info(node, node_info(node, cluster=cluster))
