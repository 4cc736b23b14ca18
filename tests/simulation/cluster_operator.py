"""An operator who changes the members of a simulated cluster while faults strike. See operated_world.py for the checks.

Each episode is one task: a procedure of docs/nodes.md, or a mistake. Commands go through the product's
`ClusterAdmin`, and end by the conditions of `wukong cluster`.
"""

from collections.abc import Callable, Collection, Generator, Iterator
from typing import Any

from tests.simulation.calls import NotAccepted, UnknownOutcome, call
from tests.simulation.faults import Faults
from tests.simulation.lasting_cut import LastingCut
from tests.simulation.operated_world import ABSENCE_S, NOTICED_AFTER_S, OperatedWorld
from tests.simulation.server import Server
from tests.simulation.world import SERVE_BOUND_S
from wukong.api.admin.cluster import AddNodeBody, RemoveNodeBody, ReplaceNodeBody
from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.cluster.conditions import Condition, has_joined, has_left, has_replaced
from wukong.cli.cluster.status import may_stop_a_node
from wukong.errors import RequestRefused

FAULTS = (
    *("cut one way", "cut both ways", "isolate", "lagging follower", "reset link", "slow link"),
    *("pause", "kill", "power loss", "blackout", "slow disk", "stalled reads", "leader transfer"),
)
FAULTS_FOR_S = 8.0
COMMAND_BOUND_S = 2 * FAULTS_FOR_S + SERVE_BOUND_S

Task = Iterator[float]
"""Yields the seconds to wait."""

TASKS: dict[str, tuple[int, range]] = {}
"""The weight of each task, and the numbers of nodes with which it can begin."""


def task(weight: int, smallest: int = 1, largest: int = 9) -> Callable[[Callable[..., Task]], Callable[..., Task]]:
    def register(method: Callable[..., Task]) -> Callable[..., Task]:
        TASKS[method.__name__] = weight, range(smallest, largest + 1)
        return method

    return register


class Operator:
    """only: the tasks to choose from; empty means all. count: of the injected faults."""

    def __init__(self, world: OperatedWorld, only: Collection[str]) -> None:
        self.world, self.rng, self.only = world, world.rng, only or TASKS
        self.faults = Faults(world, FAULTS)
        self.count = 0
        self._has_faults = False
        self._is_requesting = False
        self._down: int | None = None  # a member that is switched off for the whole task

    def episode(self, world: OperatedWorld) -> Task:
        """Carry out a random task, with faults during its first seconds, and audit the status now and then."""
        rng = self.rng
        names = [name for name in self.only if len(world.ids) in TASKS[name][1]]
        if not names:
            return
        name = rng.choices(names, [TASKS[name][0] for name in names])[0]
        world.counts[f"task: {name}"] += 1
        world.trace(f"task {name} with {world.ids}", 0, 0, 0)
        faults_until = world.scheduler.now + FAULTS_FOR_S * rng.choice((0, 1, 1, 2))
        if faults_until > world.scheduler.now:
            world.disturbed_at = faults_until
        members = self._members()
        for pause_s in getattr(self, name)():
            if world.scheduler.now >= faults_until:
                self._heal()
            else:
                # Half of the steps that change a slot's members are followed by a fault.
                members, earlier_members = self._members(), members
                if rng.random() < (0.5 if members != earlier_members else pause_s / 2):
                    self._strike()
            yield pause_s
            if rng.random() < pause_s and world.scheduler.now > world.fault_at + NOTICED_AFTER_S:
                yield from self._audit()
        if self._down is not None:
            world.switch_on(self._down)
            self._down = None
        self._heal()
        for node in world.ids:
            world.start(node)
        yield 0.1

    def _members(self) -> list[object]:
        return [self.world.newest_members(slot) for slot in range(self.world.options.slots)]

    def _strike(self) -> None:
        world = self.world
        kind = self.rng.choice([kind for kind in FAULTS if Faults.KINDS[kind][1](self.faults)])
        world.fault_at, self._has_faults = world.scheduler.now, True
        if getattr(self.faults, kind.replace(" ", "_"))():
            self.count += 1
            world.counts[f"fault: {kind}"] += 1
            world.trace(kind, 0, 0, self.count)

    def _heal(self) -> None:
        if self._has_faults:
            self.faults.heal()
            self._has_faults = False

    def _audit(self) -> Task:
        world = self.world
        status = yield from self._status(self.rng.choice(sorted(world.servers) or world.ids))
        if status is None or len(status.members()) < 3 or world.scheduler.now <= world.fault_at + NOTICED_AFTER_S:
            return
        if self._is_requesting:
            return  # the change may have taken effect after the response
        world.counts[f"check succeeds: {may_stop_a_node(status)}"] += 1
        if may_stop_a_node(status) and (reason := world.find_indispensable_node()):
            world.violations.report("check", f"it succeeds at node {status.node}, but {reason}; {world.describe()}")

    # -- waiting and commands

    def _wait(self, most_s: float, least_s: float = 0.0) -> Task:
        for _ in range(self.rng.randint(int(least_s / 0.2), int(most_s / 0.2))):
            yield 0.2

    def _wait_until(self, what: str, is_reached: Callable[[], object], bound_s: float = COMMAND_BOUND_S) -> Task:
        world = self.world
        end = world.scheduler.now + bound_s
        while not is_reached():
            if world.scheduler.now > end:
                world.violations.report("liveness", f"not within {bound_s:.0f} s: {what}; {world.describe()}")
            yield 0.1

    def _status(self, at: int | Server) -> Generator[float, None, ClusterStatus | None]:
        """Request the status of a node, which also responds while it starts. None if it does not."""
        server = at if isinstance(at, Server) else self.world.servers.get(at)
        if server is None or server.controller is None:
            yield 0.1
            return None
        request = server.loop.create_task(server.admin.status())
        while not request.done() and server.is_up:
            yield 0.1
        return request.result() if request.done() else None

    def _request(self, node: int, route: str, body: object) -> Generator[float, None, Exception | None]:
        """Send a change to a node. Returns the error, if any."""

        async def send() -> Exception | None:
            try:
                await call(self.world, node, lambda server: getattr(server.core.admin, route)(body))
            except (NotAccepted, UnknownOutcome, RequestRefused) as error:
                return error
            return None

        request = self.world.client_loop.create_task(send())
        self._is_requesting = True
        while not request.done():
            yield 0.1
        self._is_requesting = False
        self.world.trace(f"{route} {body} at {node}: {request.result()!r}", 0, 0, 0)
        return request.result()

    def _any_node(self, *but: int) -> int:
        nodes = [node for node in self.world.ids if node not in (*but, self._down)]
        return self.rng.choice(nodes or self.world.ids)

    def _command(self, route: str, body: Any, condition: Condition | None = None, *, at: int = 0) -> Task:
        """Repeat a request until it is accepted, and wait as `wukong cluster` does. at: the only node to ask."""
        world = self.world
        end = world.scheduler.now + COMMAND_BOUND_S
        while error := (yield from self._request(at or self._any_node(body.node), route, body)):
            # An earlier attempt with an unknown outcome may have done it.
            if "is not in the cluster" in str(error) or (at and self._is_removed(at)):
                break
            if world.scheduler.now > end:
                world.violations.report("command", f"{route} {body} fails with {error!r}; {world.describe()}")
            yield 0.4
        if condition is not None:
            yield from self._await(condition, lambda: at or self._any_node(body.node))

    def _is_removed(self, node: int) -> bool:
        return node in self.world.servers and bool(self.world.servers[node].mesh.removed_at)

    def _await(self, condition: Condition, choose_node: Callable[[], int]) -> Task:
        world = self.world
        end = world.scheduler.now + COMMAND_BOUND_S
        while (status := (yield from self._status(choose_node()))) is None or not condition(status).is_done:
            if world.scheduler.now > end:
                text = "no status" if status is None else condition(status).text
                world.violations.report("command", f"a command does not end: {text}; {world.describe()}")
            yield 0.4

    def _await_join(self, node: int) -> Task:
        yield from self._await(has_joined(node), lambda: self._any_node(node))

    def _add_by_command(self, node: int) -> Task:
        self.world.forbidden_disks.pop(self.world.disks[node].number, None)
        yield from self._command("add_node", AddNodeBody(node, str(self.world.address(node))), has_joined(node))

    def _start_removal(self, node: int, condition: Condition | None = None, *, at: int = 0) -> Task:
        self.world.counts["fault: removal"] += 1
        yield from self._command("remove_node", RemoveNodeBody(node), condition, at=at)

    def _replace(self, old: int, new: int, condition: Condition | None = None, *, at: int = 0) -> Task:
        self.world.counts["fault: removal"] += 1
        body = ReplaceNodeBody(old, new, str(self.world.address(new)))
        yield from self._command("replace_node", body, condition, at=at)

    # -- machines

    def _install(self, *taken: int, has_new_id: bool = False) -> int:
        """Prepare a machine, with a new id or that of a removed node. Its file lists the present nodes."""
        world = self.world
        free = [] if has_new_id else sorted(world.disks.keys() - {*world.ids, *taken})
        node = self.rng.choice(free) if free and self.rng.random() < 0.4 else max(world.disks) + 1
        world.install(node)
        if self.rng.random() < 0.5:
            world.move(node)
        world.files[node] = {self.rng.choice(("init_nodes", "seeds")): world.listed(world.ids)}
        return node

    def _start(self, *nodes: int) -> None:
        """Start new nodes, which are expected in the cluster from now on."""
        for node in nodes:
            self.world.switch_on(node)
        self.world.ids = sorted({*self.world.ids, *nodes})

    def _update_file(self, node: int) -> None:
        self.world.files[node] = {"init_nodes": self.world.listed(self.world.ids)}

    def _wipe(self, node: int) -> None:
        self.world.lose_disk(node)
        self.world.switch_on(node)

    def _maybe_switch_off_another(self, *but: int, from_size: int) -> None:
        if len(self.world.ids) >= from_size and self.rng.random() < 0.4:
            self._down = self._any_node(*but)
            self.world.switch_off(self._down)

    def _retire(self, node: int) -> Task:
        """Stop a removed node: immediately, a little later, or only at the end of the task."""
        world = self.world
        world.ids = [each for each in world.ids if each != node]
        world.forbidden_disks[world.disks[node].number] = "removed disk"
        if self.rng.random() < 0.7:
            yield from self._wait(self.rng.choice((0, 4)))
            world.switch_off(node)

    def _own_or_another_node(self, node: int) -> int:
        """Choose whether the operator is logged in on the node that leaves; 0 stands for the other nodes."""
        return node if node in self.world.servers and self.rng.random() < 0.3 else 0

    # -- procedures of the manual

    @task(3, largest=4)
    def add(self) -> Task:
        self._maybe_switch_off_another(from_size=3)
        self._start(node := self._install())
        yield from self._add_by_command(node) if self.rng.random() < 0.3 else self._await_join(node)

    @task(2, largest=3)
    def add_two(self) -> Task:
        self._maybe_switch_off_another(from_size=3)
        first = self._install()
        self._start(first, second := self._install(first))
        for node in (first, second):
            yield from self._await_join(node)

    @task(4, smallest=2)
    def remove(self) -> Task:
        node = self._any_node()
        if len(self.world.ids) > 2 and self.rng.random() < 0.3:
            self.world.switch_off(node)
        else:
            self._maybe_switch_off_another(node, from_size=4)
        yield from self._start_removal(node, has_left(node), at=self._own_or_another_node(node))
        yield from self._retire(node)

    @task(2, smallest=3)
    def remove_two(self) -> Task:
        nodes = self.rng.sample(self.world.ids, 2)
        for node in nodes:
            yield from self._start_removal(node, at=self._any_node(*nodes))
        for node in nodes:
            yield from self._await(has_left(node), lambda: self._any_node(*nodes))
        for node in nodes:
            yield from self._retire(node)

    @task(4, largest=4)
    def replace(self) -> Task:
        old, new = self._any_node(), self._install()
        if len(self.world.ids) > 2 and self.rng.random() < 0.4:
            self.world.switch_off(old)
        else:
            self._maybe_switch_off_another(old, from_size=3)
        if self.rng.random() < 0.3:
            yield from self._replace(old, new)
        self._start(new)
        yield from self._wait(4)
        yield from self._replace(old, new, has_replaced(old, new), at=self._own_or_another_node(old))
        yield from self._retire(old)

    @task(5, smallest=3)
    def new_disk(self) -> Task:
        """A node gets a new disk once or twice. Its file may be as old as the node, and its network may be down."""
        world = self.world
        node = self.rng.choice((world.ids[0], self._any_node()))
        if self.rng.random() < 0.2:
            self._update_file(node)
        if self.rng.random() < 0.3:
            yield from self._wait_until("the faults end", lambda: world.is_calm)
        for _ in range(self.rng.choice((1, 1, 2))):
            self._wipe(node)
            if self.rng.random() < 0.3:
                yield from self._cut([(node, other) for other in world.ids if other != node], 8, 4)
            yield from self._wait_until("it finds a cluster", lambda: self._has_cluster(node))
            while node in world.strays or node in world.switched_off:
                yield from self._end_second_cluster(node)
                self._wipe(node)
                yield from self._wait_until("it finds a cluster", lambda: self._has_cluster(node))
            yield from self._wait(10)

    def _has_cluster(self, node: int) -> bool:
        world = self.world
        return node in world.switched_off or (node in world.servers and world.servers[node].controller is not None)

    def _end_second_cluster(self, node: int) -> Task:
        """Expect that a node of a second cluster stops itself or reports the conflict, and then stop it."""
        world = self.world
        end = world.scheduler.now + COMMAND_BOUND_S
        while (stray := world.strays.get(node)) is not None:
            status = yield from self._status(stray)
            if status is not None and any(problem.name == "other_cluster" for problem in status.troubles):
                world.counts["second cluster reported"] += 1
                world.end_stray(stray)
            elif world.scheduler.now > end:
                world.violations.report("one cluster", f"node {node} serves a second cluster, and reports nothing")

    def _cut(self, pairs: list[tuple[int, int]], most_s: float, least_s: float) -> Task:
        """Keep the links between these machines cut for a while, whatever else heals."""
        world = self.world
        directions = [direction for pair in pairs for direction in (pair, pair[::-1])]
        for pause_s in self._wait(most_s, least_s):
            if [direction for direction in directions if world.network.cut_direction(*direction)]:
                world.fault_at = world.scheduler.now
            world.disturbed_at = max(world.disturbed_at, world.scheduler.now)
            yield pause_s
        for direction in directions:
            world.network.heal_link(*direction)

    @task(1, smallest=3)
    def new_disk_and_address(self) -> Task:
        """A pod without a volume or a stable name starts again, and returns without a command."""
        world, node = self.world, self._any_node()
        world.lose_disk(node)
        world.move(node)
        self._update_file(node)
        world.start(node)
        yield from self._wait_until("it returns", world.members_complete, ABSENCE_S + 2 * COMMAND_BOUND_S)

    @task(2)
    def move(self) -> Task:
        """One node or all of them get new addresses. If all do, their files get the new list."""
        world = self.world
        nodes = world.ids if self.rng.random() < 0.5 else [self._any_node()]
        for node in nodes:
            world.end(node, notify=True)
            world.move(node)
        for node in nodes:
            if nodes == world.ids:
                self._update_file(node)
            world.start(node)
        yield from self._wait(6)

    @task(8, largest=1)
    def grow(self) -> Task:
        """One node grows to three as in the guide. The operator may forget its own file, or start the second over."""
        world, first = self.world, self.world.ids[0]
        second = self._install()
        third = self._install(has_new_id=True)
        files = {"init_nodes": world.listed((first, second, third))}
        world.files |= {second: files, third: files}
        if self.rng.random() < 0.5:
            world.files[first] = files
            world.end(first, notify=True)
            world.start(first)
        self._start(second)
        yield from self._await_join(second)
        if self.rng.random() < 0.6:
            self._wipe(second)
            yield from self._wait(6)
        self._start(third)

    # -- mistakes and accidents

    @task(2, smallest=2)
    def cancel(self) -> Task:
        """The wrong node is removed, and added again."""
        node = self._any_node()
        yield from self._start_removal(node)
        yield from self._wait(self.rng.choice((1, 8)))
        yield from self._add_by_command(node)

    @task(2, smallest=2, largest=2)
    def remove_both(self) -> Task:
        """Two operators remove the last two nodes concurrently, and then add both again."""
        world = self.world
        world.counts["fault: removal"] += 1
        pairs = zip(world.ids, reversed(world.ids), strict=True)
        requests = [self._request(at, "remove_node", RemoveNodeBody(node)) for node, at in pairs]
        while [request for request in requests if next(request, None)]:
            yield 0.1
        yield from self._wait(10)
        for node in world.ids:
            while (yield from self._request(self._any_node(), "add_node", AddNodeBody(node, str(world.address(node))))):
                yield 0.4

    @task(2, smallest=3)
    def unmounted(self) -> Task:
        """A node runs on an empty directory for a while, and then gets its volume back."""
        world, node = self.world, self._any_node()
        self._update_file(node)
        world.end(node, notify=True)
        volume, world.disks[node] = world.disks[node], world.new_disk(node)
        world.start(node)
        yield from self._wait(16)
        world.end(node, notify=True)
        world.disks[node] = volume
        world.start(node)
        yield from self._wait(6)

    @task(2)
    def revive(self) -> Task:
        """The service manager starts the removed nodes."""
        for node in sorted(self.world.switched_off):
            self.world.switch_on(node)
        yield from self._wait(12)

    @task(3)
    def empty_founders(self) -> Task:
        """The founders were all removed, and are started empty with their old files, which name no member."""
        world = self.world
        founders = [node for node, _ in world.servers[world.ids[0]].mesh.own_info.members]
        addresses = set(world.listed(founders))
        if set(founders) & set(world.ids) or any(
            set().union(*world.files[node].values()) - addresses for node in founders
        ):
            return
        # A member dials them while its own configuration names them.
        if not any(addresses <= set().union(*world.files[node].values()) for node in world.ids):
            return
        yield from self._wait_until("the faults end", lambda: world.is_calm)
        volumes = {node: world.disks[node] for node in founders}
        for node in founders:
            world.disks[node] = world.new_disk(node)
            world.switch_on(node)
        world.counts["empty founders started"] += 1
        yield from self._wait(12, 6)
        for node in founders:
            world.switch_off(node)
        world.disks |= volumes

    @task(3, smallest=3, largest=3)
    def start_over(self) -> Task:
        """While a node is dead, its successor joins, and is wiped and started again."""
        old, new = self._any_node(), self._install()
        self.world.switch_off(old)
        self._start(new)
        yield from self._await(has_joined(new), lambda: self._any_node(old, new))
        self._wipe(new)
        yield from self._replace(old, new, has_replaced(old, new))
        yield from self._retire(old)

    @task(2, largest=4)
    def regret(self) -> Task:
        """A new node is removed moments after its first start, and started again later."""
        world, node = self.world, self._install()
        world.switch_on(node)
        yield from self._wait_until("it is admitted", lambda: self._is_admitted(node))
        if len(world.ids) > 1:  # the only other voter would wait for it
            world.switch_off(node)
        yield from self._start_removal(node, has_left(node))
        yield from self._retire(node)
        yield from self._wait(10)
        world.switch_on(node)
        yield from self._wait(10)

    def _is_admitted(self, node: int) -> bool:
        row = self.world.table().get(node)
        return row is not None and row.disk == self.world.disks[node].number

    @task(2, smallest=3)
    def learner_down(self) -> Task:
        """A node gets a new disk, and goes down again while it copies the data."""
        world, node = self.world, self._any_node()
        self._update_file(node)
        self._wipe(node)
        learner = node, world.disks[node].number
        yield from self._wait_until("it learns", lambda: learner in [each[:2] for each in world.newest_members(0)])
        world.switch_off(node)
        yield from self._wait(16)
        world.switch_on(node)

    @task(2, smallest=3)
    def partial_partition(self) -> Task:
        """A firewall separates two nodes: first among other faults, and then until the cluster has settled."""
        world = self.world
        yield from self._cut([tuple(self.rng.sample(world.ids, 2))], 30, 10)
        if self.only is TASKS:
            return  # settling takes a minute or more, so it runs only if this task was asked for
        yield from self._wait_until("the faults end", lambda: world.is_calm and world.members_complete())
        yield from LastingCut(world).run()

    @task(3, smallest=3)
    def second_process(self) -> Task:
        """Another machine starts with a member's id, and that member reboots. The operator may keep the new machine."""
        world, node = self.world, self._any_node()
        claims_address = self.rng.random() < 0.3
        second = world.start_second_process(node, claims_address=claims_address)
        yield from self._wait_until("the faults end", lambda: world.is_calm)
        was_seen = self.rng.random() < 0.5
        if was_seen:
            yield from self._wait(8, 5)
        else:
            world.end_stray(second)
            second = world.start_second_process(node, claims_address=claims_address)
        world.switch_off(node)
        # A process that was seen beside the member stays out however long the member is away.
        longest_s = 2 * ABSENCE_S if was_seen else ABSENCE_S - 8
        yield from self._wait(longest_s, longest_s / 2)
        if claims_address or self.rng.random() < 0.7:
            world.switch_on(node)
            yield from self._wait(6)
            world.end_stray(second)
            return
        world.end_stray(second)
        world.disks[node] = second.disk
        world.move(node)
        self._update_file(node)
        world.switch_on(node)
        yield from self._add_by_command(node)
