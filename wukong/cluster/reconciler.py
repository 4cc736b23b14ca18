"""Base class of the reconcilers, which repeatedly compare the actual with the desired state of the cluster."""

from typing import NamedTuple

from wukong.channel.cluster.nodes import node_table
from wukong.cluster.led_slots import LedSlots
from wukong.cluster.peers import Peers
from wukong.cluster.proposer import Proposer
from wukong.node.node import Node
from wukong.raft.log import Member
from wukong.raft.runtime import Runtime
from wukong.util.clock import Clock


class Context(NamedTuple):
    """Dependencies that the controller passes to every reconciler: Raft groups, state, peers, proposer and clock."""

    groups: Runtime
    replica: Node
    """This node's applied state of every slot, through which commands are proposed."""
    peers: Peers
    led_slots: LedSlots
    proposer: Proposer
    clock: Clock


class Reconciler:
    """Base class of the control loop's tasks, whose `step` moves the cluster towards its desired state.

    The controller calls `step` a few times per second."""

    def __init__(self, context: Context) -> None:
        self._groups, self._replica, self._peers, self._led_slots, self._proposer, self._clock = context

    def _members_of_all_slots(self) -> set[Member]:
        """The members (node, disk, voter) that at least one slot's log on this node lists."""
        return {member for slot in range(self._groups.group_count) for member in self._groups.members(slot)}

    def _nodes(self) -> set[int]:
        """Ids of all nodes of the cluster: members of any slot, and those in the node table."""
        members = {member.node for member in self._members_of_all_slots()}
        return members | node_table(self._replica.states[0]).keys() | {self._peers.node_id}
