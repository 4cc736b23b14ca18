"""Passes messages and link events of other nodes to the component they are for."""

from wukong.cluster.bootstrap import NodeInfo
from wukong.cluster.controller import Controller
from wukong.cluster.links.kinds import CONTROL, FORWARD, RAFT, SNAPSHOT
from wukong.node.node import Node
from wukong.node.snapshot_transfers import Snapshots
from wukong.raft.runtime import Runtime


class MessageRouter:
    """Dispatches each message from another node to the Raft runtime, node, snapshots or controller, by its kind."""

    def __init__(self, runtime: Runtime, node: Node, snapshots: Snapshots, controller: Controller) -> None:
        self._runtime = runtime
        self._node = node
        self._snapshots = snapshots
        self._controller = controller
        # Received rows fill the disk without passing through the log.
        snapshots.receiver.on_growth = controller.disk_pressure.monitor.add_log_bytes

    def connected(self, node: int) -> None:
        self._controller.connected(node)
        self._runtime.connected(node)
        self._node.link_connected(node)
        self._snapshots.connected(node)

    def disconnected(self, node: int) -> None:
        self._controller.disconnected(node)
        self._runtime.disconnected(node)

    def node_info_received(self, node: int, info: NodeInfo) -> None:
        self._controller.handle_node_info(node, info)

    def message_received(self, node: int, kind: int, group: int, body: object) -> None:
        self._controller.record_contact(node)
        if kind == RAFT and isinstance(body, dict):
            self._runtime.receive(group, node, body)
        elif kind == FORWARD:
            self._node.receive_forward(group, node, body)
        elif kind == SNAPSHOT and not self._controller.disk_pressure.is_suspended:
            self._snapshots.handle_message(node, group, body)
        elif kind == CONTROL:
            self._controller.handle_control_message(node, body)
