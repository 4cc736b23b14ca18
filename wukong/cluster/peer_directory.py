"""Directory of the other nodes: their addresses, which of them are connected, and which belong to this cluster.

Messages are accepted only from nodes of the same cluster; from others only their node info is read. A node counts as
connected when the link to it is up and its info names this cluster.

A node id belongs to the process that used it last. Another process with the same id but a different disk is rejected
until the old one has been silent for DUPLICATE_ID_SILENCE_S. One with the same disk is either a restart, which follows
the end of the old process, or a copy of the data directory. Both copies are then ignored, because two voters with one
identity could break the consensus.

The newest address of a node counts, whether from its own info or from the node table. If this node's configuration
names another one, both are tried in turn, because the configured address may be a private route or an outdated one. See
docs/design/links.md.
"""

import logging
from collections.abc import Callable, Mapping
from typing import Protocol

import msgspec

from wukong.channel.cluster.nodes import MAX_NODES
from wukong.cluster.bootstrap import OTHER_RESTORE, OTHER_RESTORE_ADVICE, Bootstrap, NodeInfo, read_node_info
from wukong.cluster.links.addresses import split_address
from wukong.cluster.links.kinds import FORWARD, RAFT, SNAPSHOT
from wukong.cluster.message_router import MessageRouter
from wukong.store.datadir import Formation
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle

log = logging.getLogger(__name__)

DUPLICATE_ID_SILENCE_S = 10.0
"""How long the last process with a node id must be silent before one with another disk may use the id. That is a second
process by mistake, or the same node after the loss of its disk."""
_RESTART_SILENCE_S = 3.0
"""How long a process must be silent, if its link did not break, before another one with the same disk counts as its
restart."""
_ERROR_INTERVAL_S = 10.0


class Links(Protocol):
    """Interface of the connections between nodes as `PeerDirectory` uses it: set peers and node info, and send."""

    def set_peers(self, peers: Mapping[int, tuple[str, int]], alternatives: Mapping[int, tuple[str, int]]) -> None: ...

    def set_node_info(self, info: object) -> None: ...

    def send(self, node: int, kind: int, group: int, body: object) -> bool: ...


class PeerDirectory:
    """Tracks addresses and connections of the other nodes, and passes messages from this cluster's to the router.

    own_info: what this node sends about itself. addresses: node -> host:port, from the configuration (initNodes and
    seed). Until a router is attached, only node infos are processed.
    """

    def __init__(self, node_id: int, clock: Clock, own_info: NodeInfo, addresses: Mapping[int, str]) -> None:
        self.node_id = node_id
        self.own_info = own_info
        self.node_infos: dict[int, NodeInfo] = {}
        self.bootstrap: Bootstrap | None = None
        self.on_change: Callable[[], None] = lambda: None
        """Called after a node info or link has changed, while the cluster is being formed."""
        self.removed_at = ""
        """When this node was removed from its cluster, as other nodes report. Empty if it was not. A removed node sends
        nothing, but still receives, since an operator may add it again."""
        self._clock = clock
        self._links: Links | None = None
        self._router: MessageRouter | None = None
        self._configured_nodes = frozenset(addresses)
        self._configured_addresses = dict(addresses)
        self._current_addresses: dict[int, str] = {}  # node -> its newest address
        self._table_rows: dict[int, tuple[str, int]] = {}  # node -> (address, disk) in the node table
        self._linked: set[int] = set()  # nodes to which the link is up
        self.connected_nodes: set[int] = set()
        self._cluster_nodes: set[int] = set()  # nodes whose last info names this cluster
        self._contact_at: dict[int, float] = {}
        self._logged: dict[int, str] = {}  # node -> problem with its info that was logged last
        self._may_log_error = LogThrottle(clock, _ERROR_INTERVAL_S)
        self._disconnected_since_info: set[int] = set()  # nodes whose link has closed since their last accepted info
        # node -> (boot, since): another process that was rejected
        self._suspected_copies: dict[int, tuple[int, float]] = {}
        # node -> (boot, since): the process of a copied directory that sent info last
        self._confirmed_copies: dict[int, tuple[int, float]] = {}

    # -- life

    def start(self, links: Links) -> None:
        self._links = links
        self._announce()
        self._update_links()

    def join_cluster(self, formation: Formation) -> None:
        """At every start, announce to the other nodes which cluster this node belongs to, as soon as that is known."""
        self.bootstrap = None
        self._announce(cluster=formation.cluster, members=formation.members)
        for info in self.node_infos.values():
            self._log_mismatch(info)
            if self._is_same_cluster(info):
                self._update_removal(info)

    def set_join_request(self, on: bool) -> None:
        """Set the flag in this node's info that requests to join; cleared for a founder, a member or a node with data.

        Only a node with an empty disk requests it: a removed node must not come back by itself."""
        if self.own_info.join != on:
            self._announce(join=on)

    def attach_router(self, router: MessageRouter) -> None:
        """Pass messages and connections of other nodes to the router from now on. Call it when the Raft log runs."""
        self._router = router
        for node, info in self.node_infos.items():
            if self._is_same_cluster(info):
                self._cluster_nodes.add(node)
                router.node_info_received(node, info)
        for node in list(self._linked):
            self._update_connected(node)

    def update_addresses(self, addresses: Mapping[int, str], disks: Mapping[int, int] | None = None) -> None:
        """Update addresses and disks from the replicated node table, when it has changed."""
        old_addresses = dict(self._current_addresses)
        for node, addr in addresses.items():
            disk = (disks or {}).get(node, -1)
            old_addr, old_disk = self._table_rows.get(node, ("", -1))
            self._table_rows[node] = addr, disk
            # A row that an operator added has disk 0 until its node connects. If only another field of the row has
            # changed, the address in the node's own info is newer.
            if addr != old_addr or (disk == 0 and old_disk > 0):
                self._set_address(node, addr)
        if self._current_addresses != old_addresses:
            self._update_links()
            self._announce()

    def remove_node(self, node: int) -> None:
        """Stop connecting to a node that was removed from the cluster."""
        self._table_rows.pop(node, None)
        was_named = self._configured_addresses.pop(node, None) is not None
        if self._current_addresses.pop(node, None) is not None or was_named:
            self._update_links()

    def set_removed_nodes(self, removed: Mapping[int, tuple[int, int]]) -> None:
        """Tell the other nodes which nodes were removed and when, so that a removed node learns of its removal."""
        if removed != self.own_info.removed:
            self._announce(removed=dict(removed))

    # -- sending

    def send(self, node: int, kind: int, group: int, body: object) -> bool:
        """Send a message to a node of this cluster. Returns False if it is not connected, or its queue is full."""
        return node in self.connected_nodes and self._links is not None and self._links.send(node, kind, group, body)

    def send_raft(self, group: int, node: int, message: dict[str, object]) -> None:
        if node in self.connected_nodes and self._links is not None:
            self._links.send(node, RAFT, group, message)

    def send_forward(self, node: int, group: int, pack: bytes) -> bool:
        return node in self.connected_nodes and self._links is not None and self._links.send(node, FORWARD, group, pack)

    def send_snapshot(self, node: int, group: int, body: object) -> bool:
        return self.send(node, SNAPSHOT, group, body)

    # -- wukong.cluster.links.LinkHandler

    def connected(self, node: int) -> None:
        self._linked.add(node)
        self._update_bootstrap(node)
        self._update_connected(node)
        self.on_change()

    def disconnected(self, node: int) -> None:
        self._linked.discard(node)
        self._disconnected_since_info.add(node)
        if self.bootstrap is not None:
            self.bootstrap.handle_disconnect(node)
        self._update_connected(node)

    def node_info_received(self, node: int, info: object) -> bool:
        """Process another node's self-description: check its identity, store its address and note its cluster.

        Returns False if it is malformed or comes from another process than the one to which the node id belongs; it is
        ignored then."""
        new = read_node_info(node, info)
        if new is None:
            self._log_once(node, logging.WARNING, "sent a node info that cannot be read; it may run another version")
            return False
        if self._is_duplicate_id(new) or self._is_copy(new):
            return False
        previous = self.node_infos.get(node)
        if previous is not None and previous.cluster and not new.cluster and previous.disk == new.disk:
            return True  # outdated, from a slower link: a data directory does not leave its cluster
        self._disconnected_since_info.discard(node)
        self._contact_at[node] = self._clock.monotonic()
        self.node_infos[node] = new
        self._log_mismatch(new)
        self._update_address(new)
        self._update_bootstrap(node)
        if self._is_same_cluster(new):
            self._update_removal(new)
            self._cluster_nodes.add(node)
            if self._router is not None:
                self._router.node_info_received(node, new)
        else:
            self._cluster_nodes.discard(node)
        self._update_connected(node)
        self.on_change()
        return True

    def message_received(self, node: int, kind: int, group: int, body: object) -> None:
        if node not in self._cluster_nodes:
            return
        self._contact_at[node] = self._clock.monotonic()
        if self._router is not None:
            self._router.message_received(node, kind, group, body)

    # -- internals

    def _is_same_cluster(self, info: NodeInfo) -> bool:
        return bool(info.cluster and self.own_info.cluster) and not self._mismatch(info)

    def _mismatch(self, info: NodeInfo) -> str:
        """Why a node's data does not fit this node's, for the log. Empty if it does, or if either has no cluster."""
        own = self.own_info
        if not info.cluster or not own.cluster:
            return ""
        if info.cluster != own.cluster:
            return "belongs to another cluster"
        # Channels are spread over the slots, so a different slot count would map them to other slots.
        if info.slots != own.slots:
            return f"has {info.slots} slots, this cluster {own.slots}"
        if info.is_of_other_restore(Formation(own.cluster, own.members)):
            return f"{OTHER_RESTORE} ({OTHER_RESTORE_ADVICE})"
        return ""

    def _log_mismatch(self, info: NodeInfo) -> None:
        if mismatch := self._mismatch(info):
            self._log_once(info.node, logging.ERROR, f"{mismatch}; its messages are ignored")
        else:
            self._logged.pop(info.node, None)

    def _is_duplicate_id(self, info: NodeInfo) -> bool:
        """Whether a node info must be rejected because a process with another disk used its node id a moment ago.

        The process with the disk in the node table is always accepted, because the other one may have come during its
        absence."""
        node, previous = info.node, self.node_infos.get(info.node)
        _, disk = self._table_rows.get(node, ("", 0))
        if previous is None or node not in self._cluster_nodes or info.disk in (previous.disk, disk or previous.disk):
            return False
        silent_s = self._clock.monotonic() - self._contact_at[node]
        if silent_s >= DUPLICATE_ID_SILENCE_S:
            return False
        self._log_error(
            node,
            f"node {node} uses disk {info.disk:x}, but disk {previous.disk:x} was active under that id {silent_s:.0f} "
            f"s ago. If two processes run with nodeId {node}, stop one of them; otherwise the new disk is accepted "
            f"when the old one has been silent for {DUPLICATE_ID_SILENCE_S:.0f} s",
        )
        return True

    def _is_copy(self, info: NodeInfo) -> bool:
        """Check a received node info for two processes on copies of one data directory. True: ignore the info.

        Each directory counts its starts. A restart therefore has a higher count, and follows the end of the old
        process. If a process with a lower count keeps sending infos, both run at the same time: then both are ignored
        until only one of them has sent infos for DUPLICATE_ID_SILENCE_S.
        """
        node, previous = info.node, self.node_infos.get(info.node)
        if previous is None or not info.boot or not previous.boot or info.disk != previous.disk:
            return False
        now = self._clock.monotonic()
        if node in self._confirmed_copies:
            boot, since = self._confirmed_copies[node]
            if boot == info.boot and now - since >= DUPLICATE_ID_SILENCE_S:
                del self._confirmed_copies[node]
                return False
            if boot != info.boot:
                self._confirmed_copies[node] = info.boot, now
        elif info.boot == previous.boot:
            return False
        else:
            is_restart = info.starts > previous.starts
            if is_restart and (
                node in self._disconnected_since_info or now - self._contact_at[node] >= _RESTART_SILENCE_S
            ):
                self._suspected_copies.pop(node, None)
                return False
            # Messages of a dead process may arrive late, and its end may go unnoticed, so wait before judging.
            boot, since = self._suspected_copies.get(node, (0, now))
            if boot != info.boot:
                self._suspected_copies[node] = info.boot, now
            if boot != info.boot or now - since < _RESTART_SILENCE_S:
                return True
            if not is_restart:
                self._confirmed_copies[node] = info.boot, now
                self._cluster_nodes.discard(node)
                self._update_connected(node)
        self._log_error(
            node,
            f"two processes run as node {node} with copies of one data directory (disk {info.disk:x}), which is never "
            "allowed. Stop the copy, and start it with an empty data directory and its own nodeId",
        )
        return True

    def _update_removal(self, info: NodeInfo) -> None:
        """Set `removed_at` from another node's report of whether this node was removed from the cluster.

        The last info counts: a node that lags behind sends it again when it has caught up."""
        removed = info.removal_time(self.node_id, self.own_info.disk)
        if removed != self.removed_at:
            self.removed_at = removed
            if removed:
                log.error(
                    "this node was removed from the cluster on %s and serves no clients; stop it. To use its machine "
                    "again, start it with an empty data directory",
                    removed,
                )
            for node in list(self._linked):
                self._update_connected(node)

    def _log_error(self, node: int, text: str) -> None:
        if self._may_log_error(node):
            log.error("%s", text)

    def _update_address(self, info: NodeInfo) -> None:
        """Store the address that a node reports for itself, which is right even after a move."""
        node, addresses = info.node, self._addresses
        if not info.addr or info.cluster not in (0, self.own_info.cluster) or self._mismatch(info):
            return
        # A node that joined in this one's absence may lead slot 0, and then only it can send the table with its row.
        is_member = self._is_same_cluster(info) and not self.own_info.removal_time(node, info.disk)
        # A joining node can only be answered over a link from here. Nodes beyond the size of the table cannot join
        # anyway.
        if node in addresses or ((info.join or is_member) and len(addresses) < MAX_NODES):
            self._set_address(node, info.addr)
            self._update_links()

    def _set_address(self, node: int, addr: str) -> None:
        if node != self.node_id:
            if (old_addr := self._current_addresses.get(node, addr)) != addr:
                log.info("node %d has moved from %s to %s", node, old_addr, addr)
            self._current_addresses[node] = addr

    @property
    def _addresses(self) -> dict[int, str]:
        return self._configured_addresses | self._current_addresses

    def _update_bootstrap(self, node: int) -> None:
        """Pass a node's last info to the `Bootstrap`, while this node is still looking for its cluster.

        A node without a cluster only counts while the link to it is up, because it may come back with another disk."""
        info = self.node_infos.get(node)
        if self.bootstrap is None or info is None or not (info.cluster or node in self._linked):
            return
        is_named = node in self._configured_nodes
        self.bootstrap.handle_node_info(node, info, named=is_named)
        if is_named and info.cluster:
            known_nodes = {self.node_id, *self._addresses}
            self._current_addresses |= {other: addr for other, addr in info.nodes.items() if other not in known_nodes}
            self._update_links()

    def _log_once(self, node: int, level: int, text: str) -> None:
        """Log a problem with a node's info unless it was the last one logged, as every connection repeats the info."""
        if self._logged.get(node) != text:
            self._logged[node] = text
            log.log(level, "node %d %s", node, text)

    def _update_connected(self, node: int) -> None:
        """Notify the router if a node has become connected or disconnected."""
        is_connected = (
            node in self._linked and node in self._cluster_nodes and self._router is not None and not self.removed_at
        )
        if is_connected == (node in self.connected_nodes):
            return
        assert self._router is not None
        if is_connected:
            self.connected_nodes.add(node)
            self._router.connected(node)
        else:
            self.connected_nodes.remove(node)
            self._router.disconnected(node)

    def _announce(self, **changes: object) -> None:
        """Send this node's info to all other nodes, after changing the given fields of it."""
        self.own_info = msgspec.structs.replace(self.own_info, **changes)
        if self._links is not None:
            nodes = {**self._addresses, self.node_id: self.own_info.addr}
            info = msgspec.structs.replace(self.own_info, nodes=nodes, clock_ms=self._clock.now_ms())
            self._links.set_node_info(msgspec.to_builtins(info))

    def _update_links(self) -> None:
        def split(addresses: Mapping[int, str]) -> dict[int, tuple[str, int]]:
            found = {node: split_address(addr) for node, addr in addresses.items() if node != self.node_id}
            return {node: at for node, at in found.items() if at is not None}

        if self._links is not None:
            self._links.set_peers(split(self._addresses), split(self._configured_addresses))
