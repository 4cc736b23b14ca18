"""A simulated cluster whose machines, disks and configuration files an operator changes (cluster_operator.py).

It judges by the real processes, disks and links, and reports the violations of these invariants:

1. "check": if `cluster status --check` succeeds on three or more nodes, and no fault is younger than five seconds, any
   one node may stop.
2. "liveness": wiping one newcomer never stops a cluster that is meant to have three nodes.
3. "removed disk": a removed disk returns only by a command.
4. "liveness" and "command": after healing, exactly the expected nodes vote, and every command ends.
5. "one cluster": nodes that can reach each other serve one cluster.
6. "second process": a second process with a member's id never displaces a member that returns in time.
"""

from typing import Any

from msgspec.structs import replace

from tests.simulation.server import Server
from tests.simulation.world import SERVE_BOUND_S, START_MS, World
from wukong.channel.cluster.nodes import NodeRow
from wukong.cluster.failure_detector import FailureDetectorOptions
from wukong.config import Address, Config

NOTICED_AFTER_S = 5.0
"""The status need not show a fault that is younger."""
ABSENCE_S = 25.0
"""Stands for the five minutes after which a silent member's id may go to a new disk at another address."""
_NODE_GONE_AFTER_S = 1.5
_RECOVERY_S = 4.0
"""Time after the last fault until all nodes have started and connected again."""
_SECOND_MACHINE = 100
"""Added to a node's id for the machine of a second process."""


class OperatedWorld(World):
    """ids: the nodes that the operator expects in the cluster."""

    opening_s = (0.0, 0.02, 0.5, 2.5)

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.ports: dict[int, int] = {}
        is_listed = len(self.ids) > 1 or self.rng.random() < 0.2
        self.files = {node: {"init_nodes": self.listed(self.ids)} if is_listed else {} for node in self.ids}
        self.switched_off: set[int] = set()
        """Nodes that only the operator starts."""
        self.strays: dict[int, Server] = {}
        """Second processes with a member's id, and nodes of a second cluster, by machine."""
        self.forbidden_disks: dict[int, str] = {}
        """Disks that must not be admitted without a command, each with the name of its invariant."""
        self.fault_at = 0.0
        """When the last fault began, or a process ended."""
        self.disturbed_at = 0.0
        """Until when faults are possible."""
        self._settings = self.tunings[1].settings
        self.tunings = {node: replace(tuning, settings=self._settings) for node, tuning in self.tunings.items()}
        control = replace(
            self.options.control,
            absence_s=ABSENCE_S,
            failure_detector=FailureDetectorOptions(node_gone_after_ms=int(1000 * _NODE_GONE_AFTER_S)),
        )
        # Light traffic, because most of a run's cost is in the clients.
        self.options = self.options._replace(write_every_s=3.0, backend_every_s=1.0, control=control)
        del self.backends[1:]

    @property
    def is_calm(self) -> bool:
        return self.scheduler.now > self.disturbed_at + _RECOVERY_S and self.all_serve()

    # -- machines

    def address(self, machine: int) -> Address:
        return super().address(machine)._replace(port=self.ports.get(machine, 7000))

    def move(self, node: int) -> None:
        """Give a node that is down another address."""
        self.ports[node] = self.address(node).port + 1

    def config(self, node: int) -> Config:
        return self.make_config(node, node, **self.files[node])

    def install(self, node: int) -> None:
        """Prepare an empty machine for a node, and leave it switched off."""
        self.switch_off(node)
        if node in self.disks:
            self.lose_disk(node)
            return
        self.disks[node] = self.new_disk(node)
        self.tunings[node] = replace(self._tuning(), settings=self._settings)
        self.wall_ms[node] = START_MS

    def start(self, node: int) -> None:
        if node not in self.switched_off:
            super().start(node)

    def end(self, node: int, *, notify: bool, power_lost: bool = False) -> None:
        self.fault_at = self.scheduler.now
        super().end(node, notify=notify, power_lost=power_lost)

    def switch_on(self, node: int) -> None:
        self.switched_off.discard(node)
        self.start(node)

    def switch_off(self, node: int) -> None:
        self.switched_off.add(node)
        self.notice_by(self.scheduler.now + _NODE_GONE_AFTER_S + 3.0)
        self.end(node, notify=True)

    # -- processes outside the cluster

    def start_second_process(self, node: int, *, claims_address: bool) -> Server:
        """Start an empty machine with a node's id. claims_address: it also has that node's cluster.serverAddr."""
        machine, disk = _SECOND_MACHINE + node, self.new_disk(node)
        keys = {"server_addr": self.address(node)} if claims_address else {}
        config = self.make_config(node, machine, init_nodes=self.listed(self.ids), **keys)
        server = self.strays[machine] = Server(self, config, disk, machine)
        server.is_stray = True
        self.forbidden_disks[disk.number] = "second process"
        return server

    def end_stray(self, server: Server) -> None:
        if self.strays.pop(server.machine, None) is not None:
            self._clean_up(server, notify=True)
            server.disk.killed(power_lost=False)

    def found_cluster(self, server: Server, cluster: int) -> None:
        """Set aside a node that has founded a second cluster. Only a fault can excuse that."""
        if self.cluster in (0, cluster):
            return
        if self.disturbed_at + _RECOVERY_S < server.started_at:
            self.violations.report("one cluster", f"node {server.node_id} founds a second cluster; {self.describe()}")
        self.counts["fault: second cluster"] += 1
        server.is_stray = True
        self.switched_off.add(server.node_id)
        self.strays[server.machine] = self.servers.pop(server.node_id)

    def fail_stop(self, server: Server, error: BaseException) -> None:
        if server.is_stray and server.mesh.own_info.cluster != self.cluster:
            self.counts["second cluster stopped"] += 1
            self.end_stray(server)
        else:
            super().fail_stop(server, error)

    def close(self) -> None:
        for server in list(self.strays.values()):
            self.end_stray(server)
        super().close()

    # -- checks

    def _started(self) -> dict[int, Any]:
        """Return the Raft runtimes that run, by node."""
        return {node: each.runtime for node, each in sorted(self.servers.items()) if each.controller is not None}

    def table(self) -> dict[int, NodeRow]:
        """Return the newest node table that a running node has."""
        runtimes = self._started()
        node = max(runtimes, key=lambda node: runtimes[node].applied_index(0), default=None)
        return {} if node is None else self.servers[node].controller.membership.table()

    def newest_members(self, slot: int) -> tuple[Any, ...]:
        """Return the members of a slot according to the running node with the newest log."""
        logs = [self.servers[node].disk.wal.logs[slot] for node in self._started()]
        return max(logs, key=lambda log: (log.last_term, log.last_index)).members_now() if logs else ()

    def find_indispensable_node(self) -> str:
        """Name a node without which a slot could not elect a leader; "" if there is none."""
        running = {(node, self.disks[node].number) for node in self._started()}
        for slot in range(self.options.slots):
            voters = [member for member in self.newest_members(slot) if member.voter]
            able = {member.node for member in voters if member[:2] in running}
            for node in sorted(able):
                rest = able - {node}
                reached_counts = (sum(not self.network.is_cut(one, other) for other in rest) for one in rest)
                if 2 * max(reached_counts, default=0) <= len(voters):
                    return f"slot {slot} needs node {node}"
        return ""

    def _sweep(self) -> None:
        super()._sweep()
        # Other nodes may have a table from before the removal.
        for node, runtime in self._started().items():
            if runtime.is_leader(0) and self.servers[node].state == "serving" and node in self.ids:
                for member, row in self.servers[node].controller.membership.table().items():
                    if row.disk in self.forbidden_disks and not row.leaving:
                        text = f"disk {row.disk:x} was admitted as node {member}; {self.describe()}"
                        self.violations.report(self.forbidden_disks[row.disk], text)

    def members_complete(self) -> bool:
        """Whether the expected nodes serve, and have exactly each other as voters, with their present disks."""
        wanted = [(node, self.disks[node].number, True) for node in self.ids]
        slots = range(self.options.slots)
        return self.all_serve() and all(
            list(self.servers[node].runtime.members(slot)) == wanted for node in self.ids for slot in slots
        )

    def begin(self) -> None:
        super().begin()
        self.run_until("every node votes", SERVE_BOUND_S, self.members_complete)

    def settle_and_check(self) -> None:
        self.run_until("the expected nodes vote", SERVE_BOUND_S, self.members_complete)
        self.scheduler.run(self.scheduler.now + 3.0)  # a removed node that still runs must stay out
        self._sweep()
        for node in sorted(self.disks.keys() - set(self.ids)):
            self.switch_off(node)
        self.run_until("the table has the expected nodes", SERVE_BOUND_S, lambda: [*self.table()] == self.ids)
        super().settle_and_check()
