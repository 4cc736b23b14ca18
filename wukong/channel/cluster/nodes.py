"""Table of the cluster's nodes, stored in slot 0. It decides the members of every Raft group.

See docs/design/cluster.md."""

import msgspec

from wukong.channel.commands import FinishNodeRemoval, NodeRow, PutNode, StartNodeRemoval
from wukong.channel.integrations import plugins
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import REMOVAL_TIME_FORMAT
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import prefix_end
from wukong.channel.schema.rows import encode
from wukong.channel.state import State

__all__ = [
    "MAX_NODES",
    "NodeRow",
    "finish_node_removal",
    "node_table",
    "put_node",
    "removed_nodes",
    "start_node_removal",
]

# Limit of the table, which is always read as a whole.
MAX_NODES = 64

_decode_node = msgspec.msgpack.Decoder(NodeRow).decode


class Removal(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Record of a node whose removal from the cluster has started or finished: its disk id and the time."""

    disk: int
    at_ms: int
    """When it was removed, by the log's time."""


_decode_removal = msgspec.msgpack.Decoder(Removal).decode


def _key(node: int) -> bytes:
    return row_keys.NODE + node.to_bytes(2, "big")


def _removal_key(node: int) -> bytes:
    return row_keys.REMOVED_NODE + node.to_bytes(2, "big")


@rule(PutNode, bound=bounds.only_own_rows, subjects=NoSubjects.NOT_FROM_REQUEST)
def put_node(state: State, command: PutNode) -> Reply:
    """Add a node to the cluster or update its address."""
    old = _row(state, command.node)
    row = command.row
    if old is None:
        if len(state.scan(row_keys.NODE, prefix_end(row_keys.NODE), limit=MAX_NODES)) == MAX_NODES:
            return Reply(SYSTEM_ERROR)
    elif old.leaving and row.disk:
        # A running node reports its address regularly, which must not undo its removal. Only an operator's request,
        # which does not know the disk, can do so.
        row = msgspec.structs.replace(row, leaving=True)
    state.put(_key(command.node), encode(row))
    removal = state.get(_removal_key(command.node))
    if removal is not None and not row.leaving and row.disk in (0, _decode_removal(removal).disk):
        state.delete(_removal_key(command.node))
    return Reply()


@rule(StartNodeRemoval, bound=bounds.only_own_rows, subjects=NoSubjects.CANNOT_UNDO)
def start_node_removal(state: State, command: StartNodeRemoval) -> Reply:
    """Mark a node as leaving, so that the Raft groups remove it."""
    row = _row(state, command.node)
    if row is not None:
        state.put(_key(command.node), encode(msgspec.structs.replace(row, leaving=True)))
        if state.settings.format >= REMOVAL_TIME_FORMAT and not row.leaving:
            state.put(_removal_key(command.node), encode(Removal(row.disk, state.now_ms)))
    return Reply()


@rule(
    FinishNodeRemoval,
    bound=lambda state, c: bounds.stored_keys(state, row_keys.PLUGIN + c.node.to_bytes(2, "big")),
    subjects=NoSubjects.NOT_FROM_REQUEST,
)
def finish_node_removal(state: State, command: FinishNodeRemoval) -> Reply:
    """Delete a node that has left all Raft groups."""
    row = _row(state, command.node)
    if row is not None and row.leaving:
        state.delete(_key(command.node))
        plugins.delete_plugins_of_node(state, command.node)
    return Reply()


def delete_all_nodes(state: State) -> None:
    """Delete the node table after a restore: the nodes of the backup no longer exist."""
    for prefix in (row_keys.NODE, row_keys.REMOVED_NODE):
        for key, _ in state.scan(prefix, prefix_end(prefix)):
            state.delete(key)


def _row(state: State, node: int) -> NodeRow | None:
    row = state.get(_key(node))
    return None if row is None else _decode_node(row)


def node_table(state: State) -> dict[int, NodeRow]:
    """All nodes by id, at most MAX_NODES. Empty in every slot but 0."""
    return {
        int.from_bytes(key[1:], "big"): _decode_node(row)
        for key, row in state.scan(row_keys.NODE, prefix_end(row_keys.NODE))
    }


def removed_nodes(state: State) -> dict[int, Removal]:
    """Removed nodes by id, with their disks. Another node may have the same id now."""
    present = {(node, row.disk) for node, row in node_table(state).items()}
    found = {
        int.from_bytes(key[1:], "big"): _decode_removal(row)
        for key, row in state.scan(row_keys.REMOVED_NODE, prefix_end(row_keys.REMOVED_NODE))
    }
    return {node: removal for node, removal in found.items() if (node, removal.disk) not in present}
