"""Table of the cluster's nodes, stored in slot 0. It decides the members of every Raft group.

See docs/design/cluster.md."""

import msgspec

from wukong.channel.commands import (
    AdmitNode,
    FinishNodeRemoval,
    NodeRow,
    PutNode,
    RecordDuplicateNode,
    StartNodeRemoval,
)
from wukong.channel.integrations import plugins
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import ADMISSION_FORMAT, REMOVAL_TIME_FORMAT
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import prefix_end
from wukong.channel.schema.rows import encode
from wukong.channel.state import State

__all__ = [
    "MAX_NODES",
    "NodeRow",
    "finish_node_removal",
    "is_duplicate",
    "is_table_full",
    "node_table",
    "put_node",
    "removed_nodes",
    "start_node_removal",
    "was_removed",
]

# Limit of the table, which is always read as a whole.
MAX_NODES = 64
# Records of removed disks for each node id, and as many of duplicates. A further one replaces the oldest.
MAX_BARRED_DISKS = 64

_REMOVED, _DUPLICATE = b"r", b"d"

_decode_node = msgspec.msgpack.Decoder(NodeRow).decode


class Removal(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Record of a disk that is barred from a node id: the node's removal has started, or the disk is a duplicate."""

    disk: int
    at_ms: int
    """When it was barred, by the log's time."""


_decode_removal = msgspec.msgpack.Decoder(Removal).decode


def _key(node: int) -> bytes:
    return row_keys.NODE + node.to_bytes(2, "big")


def _removal_key(node: int) -> bytes:
    """The key of a node id's only record before ADMISSION_FORMAT, and the prefix of its later ones."""
    return row_keys.REMOVED_NODE + node.to_bytes(2, "big")


def _barred_key(node: int, kind: bytes, disk: int) -> bytes:
    return _removal_key(node) + kind + disk.to_bytes(8, "big")


def _barred_disks(state: State, node: int, kind: bytes) -> list[tuple[bytes, bytes]]:
    prefix = _removal_key(node) + kind
    return state.scan(prefix, prefix_end(prefix))


def _bar_disk(state: State, node: int, kind: bytes, disk: int) -> None:
    key = _barred_key(node, kind, disk)
    others = [(_decode_removal(row).at_ms, other) for other, row in _barred_disks(state, node, kind) if other != key]
    if len(others) >= MAX_BARRED_DISKS:
        state.delete(min(others)[1])
    state.put(key, encode(Removal(disk, state.now_ms)))


def _removal_keys(state: State, node: int, disk: int) -> list[bytes]:
    """The keys of the records which say that this disk was removed."""
    rows = ((key, state.get(key)) for key in (_removal_key(node), _barred_key(node, _REMOVED, disk)))
    return [key for key, row in rows if row is not None and _decode_removal(row).disk == disk]


def _put_member(state: State, node: int, row: NodeRow) -> None:
    """Store the row of a node that stays, and end the removal of its disk."""
    state.put(_key(node), encode(row))
    for key in _removal_keys(state, node, row.disk):
        state.delete(key)


@rule(
    PutNode,
    bound=lambda state, c: bounds.stored_keys(state, _removal_key(c.node)),
    subjects=NoSubjects.NOT_FROM_REQUEST,
)
def put_node(state: State, command: PutNode) -> Reply:
    """Add a node to the cluster or update its address."""
    node, row, old = command.node, command.row, _row(state, command.node)
    if old is None:
        if is_table_full(state):
            return Reply(SYSTEM_ERROR)
    elif old.leaving and row.disk:
        # A running node reports its address regularly, which must not undo its removal. Only an operator's request,
        # which does not know the disk, can do so.
        row = msgspec.structs.replace(row, leaving=True)
    if row.leaving:
        state.put(_key(node), encode(row))
    elif state.settings.format >= ADMISSION_FORMAT:
        _put_member(state, node, msgspec.structs.replace(row, disk=row.disk or (old.disk if old else 0)))
        for key, _ in _barred_disks(state, node, _DUPLICATE):
            state.delete(key)
    else:
        state.put(_key(node), encode(row))
        removal = state.get(_removal_key(node))
        if removal is not None and row.disk in (0, _decode_removal(removal).disk):
            state.delete(_removal_key(node))
    return Reply()


@rule(AdmitNode, bound=bounds.only_own_rows, subjects=NoSubjects.NOT_FROM_REQUEST)
def admit_node(state: State, command: AdmitNode) -> Reply:
    """Store the row of a running node, unless the row has changed since the decision, or the disk is barred."""
    node, row, old = command.node, command.row, _row(state, command.node)
    if old != command.expected or row.leaving or (is_table_full(state) if old is None else old.leaving):
        return Reply()
    # Only an operator's request leaves a row without a disk.
    is_added_by_operator = old is not None and not old.disk and old.addr == row.addr
    if not is_duplicate(state, node, row.disk) and (is_added_by_operator or not was_removed(state, node, row.disk)):
        _put_member(state, node, row)
    return Reply()


@rule(RecordDuplicateNode, bound=bounds.only_own_rows, subjects=NoSubjects.NOT_FROM_REQUEST)
def record_duplicate_node(state: State, command: RecordDuplicateNode) -> Reply:
    """Bar a disk from a member's id, unless it has become that member's disk."""
    row = _row(state, command.node)
    if row is not None and row.disk not in (0, command.disk):
        _bar_disk(state, command.node, _DUPLICATE, command.disk)
    return Reply()


@rule(StartNodeRemoval, bound=bounds.only_own_rows, subjects=NoSubjects.CANNOT_UNDO)
def start_node_removal(state: State, command: StartNodeRemoval) -> Reply:
    """Mark a node as leaving, so that the Raft groups remove it."""
    node, row = command.node, _row(state, command.node)
    if row is None:
        return Reply()
    if state.settings.format >= ADMISSION_FORMAT:
        if row.leaving or all(other.leaving for number, other in node_table(state).items() if number != node):
            return Reply()
        _bar_disk(state, node, _REMOVED, row.disk)
    elif state.settings.format >= REMOVAL_TIME_FORMAT and not row.leaving:
        state.put(_removal_key(node), encode(Removal(row.disk, state.now_ms)))
    state.put(_key(node), encode(msgspec.structs.replace(row, leaving=True)))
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


def is_table_full(state: State) -> bool:
    return len(state.scan(row_keys.NODE, prefix_end(row_keys.NODE), limit=MAX_NODES)) == MAX_NODES


def was_removed(state: State, node: int, disk: int) -> bool:
    """Whether an operator has removed a node with this disk. Before ADMISSION_FORMAT, only the last disk is known."""
    return bool(_removal_keys(state, node, disk))


def is_duplicate(state: State, node: int, disk: int) -> bool:
    """Whether a disk was seen with a member's id while that member was running."""
    return state.get(_barred_key(node, _DUPLICATE, disk)) is not None


def removed_nodes(state: State) -> dict[int, Removal]:
    """The last removed disk of each node id. Another node may have the same id now."""
    present = {(node, row.disk) for node, row in node_table(state).items()}
    records = [
        (int.from_bytes(key[1:3], "big"), _decode_removal(row))
        for key, row in state.scan(row_keys.REMOVED_NODE, prefix_end(row_keys.REMOVED_NODE))
        if key[3:4] != _DUPLICATE
    ]
    # A node that has never connected has no disk, and must not hide an earlier node that may still run.
    records.sort(key=lambda record: (bool(record[1].disk), record[1].at_ms))
    return {node: removal for node, removal in records if (node, removal.disk) not in present}
