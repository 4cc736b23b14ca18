"""Front: a gateway process on a machine of its own, which serves clients for one node at a time.

When the link to the node ends, the front disconnects all clients, because messages for them may be lost: they
reconnect and fetch what they missed. Its listeners are open only while a node is connected. So the front keeps a node
that cannot serve clients until another one has accepted it, because some SDKs give up without a listener.
"""

import asyncio
import logging
import random
import socket
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

from wukong.cluster.links import handshake
from wukong.cluster.links.connection import LinkContext
from wukong.cluster.links.counters import LinkCounters
from wukong.cluster.links.dialer import connect, look_up
from wukong.cluster.links.options import LOG_INTERVAL_S, LinkOptions
from wukong.cluster.links.throttled_log import ThrottledLog
from wukong.config import Address, Config
from wukong.config.tls import Certificate
from wukong.config.values import NodeAddress
from wukong.fronts.handshake import Addresses
from wukong.fronts.node_link import NodeLink
from wukong.gateway.listener import Listener, Listeners
from wukong.util.backoff import backoff_s
from wukong.util.clock import Clock
from wukong.util.tasks import TaskSet, cancel_and_wait

log = logging.getLogger("wukong")

_CLOSE_TIMEOUT_S: Final = 2.0
"""Time to close clients after the link to their node has ended."""
_LOOKUP_WAIT_S: Final = 0.25
"""How long a front waits for the lookup of a seed's host name before it tries the next seed."""


class Front:
    """Remote gateway process: keeps a link to one node at a time and serves clients for it.

    First `bind` the ports, then `run` until cancelled, then `stop`.

    addresses: where clients reach the front, for GET /route. problem: why no clients are served; empty if they are."""

    def __init__(self, config: Config, clock: Clock) -> None:
        self.addresses = Addresses()
        self.node_link: NodeLink | None = None
        self.problem = "no node found yet"
        self.link_counters = LinkCounters()
        self.has_reload_failed: Callable[[], bool] = lambda: False
        """Reported to the node, for the cluster's status."""
        self._certificate: Certificate | None = None
        self._config = config
        self._clock = clock
        self._options = options = LinkOptions()
        link_log = ThrottledLog(clock, LOG_INTERVAL_S)
        self._link_context = LinkContext(config.cluster.node_id, [], options, self.link_counters, link_log)
        self._listeners = Listeners()
        self._lookups: dict[NodeAddress, asyncio.Task[list[str]]] = {}  # whose results have not been used yet
        self._preferred_index = config.cluster.node_id % len(config.cluster.seeds)
        self._first_index = self._preferred_index  # the seed with which the next search begins
        self._closing_links = TaskSet()
        self._is_stopping = False
        self.apply_config(config)

    def apply_config(self, config: Config) -> None:
        """Take cluster.secret and cluster.oldSecret, at the start and on a reload, for later links to nodes."""
        self._link_context.secrets[:] = map(str.encode, handshake.secrets_of_front(config.cluster.secrets))

    async def stop(self, timeout_s: float) -> None:
        self._is_stopping = True
        self._listeners.stop()
        if self.node_link is not None:
            await self.node_link.stop(timeout_s)

    # Listeners

    async def bind(self, listener_kind: int, address: Address) -> int:
        """Check at the start that a client port can be bound, and return it. It opens when a node is connected.

        Raises OSError."""
        port = await self._listeners.add(
            Listener(address.host, address.port, partial(self._accept_socket, listener_kind))
        )
        self._listeners.close()
        return port

    def set_certificate(self, certificate: Certificate) -> None:
        """Use this certificate for new wss connections."""
        self._certificate = certificate

    @property
    def connection_count(self) -> int:
        runner = self.node_link.runner if self.node_link is not None else None
        return runner.gateway.connection_count if runner is not None else 0

    @property
    def is_open(self) -> bool:
        return not self._listeners.is_closed and self._listeners.are_open

    def _accept_socket(self, listener_kind: int, client_socket: socket.socket) -> None:
        runner = self.node_link.runner if self.node_link is not None else None
        if runner is None:
            client_socket.close()
            return
        runner.tls_context = self._certificate.context if self._certificate is not None else None
        runner.accept_socket(listener_kind, client_socket)

    # Nodes

    async def run(self) -> None:
        """Connect to a seed node and serve clients for it, moving to another one when necessary, until cancelled."""
        try:
            node_link = await self._find_node()
            while True:
                self.node_link = node_link
                successor = await self._serve_node(node_link)
                self._closing_links.start(self._close_link(node_link))
                if successor is None:
                    self._listeners.close()
                    self.node_link = None
                    self.problem = f"the link to node {node_link.link.node} has ended"
                log.warning("%s; its clients are disconnected and will reconnect", self.problem)
                node_link = successor or await self._find_node()
        finally:
            self._listeners.close()
            if self.node_link is not None:
                self.node_link.link.abort()
            await cancel_and_wait([*self._closing_links, *self._lookups.values()])

    async def _serve_node(self, node_link: NodeLink) -> NodeLink | None:
        """Serve clients for a node until the link ends, or return the link to a better node that accepts the front."""
        search: asyncio.Task[NodeLink] | None = None
        try:
            while not node_link.link.lost.is_set():
                self._follow_node(node_link)
                if search is None and node_link.status.should_move:
                    search = asyncio.create_task(self._find_node())
                    search.add_done_callback(lambda _: node_link.changed.set())
                await node_link.tick(self._options.tick_ms / 1000)
                if search is not None and search.done():
                    return search.result()
                if search is not None and not node_link.status.should_move:
                    await cancel_and_wait([search])
                    search = None
            return None
        finally:
            await cancel_and_wait([search])

    def _follow_node(self, node_link: NodeLink) -> None:
        """Keep the client ports open while the front has a node, and take over that node's problem."""
        if not node_link.is_serving or self._is_stopping:
            self._listeners.close()
            return
        # Retries ports that were taken.
        self._listeners.open()
        node, reason = node_link.link.node, node_link.status.problem
        problem = f"node {node} does not serve clients: {reason}" if reason else ""
        if problem == self.problem:
            return
        self.problem = problem
        if problem:
            self._link_context.log.write(logging.WARNING, ("problem", node), problem)
        else:
            log.info("clients are served for node %d", node)

    async def _close_link(self, node_link: NodeLink) -> None:
        try:
            await node_link.stop(_CLOSE_TIMEOUT_S)
        finally:
            node_link.link.abort()

    async def _find_node(self) -> NodeLink:
        """Try the seeds in turn, except the front's present node, until one accepts the front.

        Each front has a preferred node, and returns to it after serving another one. Otherwise a rolling restart would
        gather all fronts at the same node."""
        seeds, options, rng = self._config.cluster.seeds, self._options, random.Random()
        present = self.node_link.link.node if self.node_link is not None else None
        order = [*range(self._first_index, len(seeds)), *range(self._first_index)]
        attempts: Counter[NodeAddress] = Counter()
        # The nodes may have moved since the last search.
        old_lookups, self._lookups = self._lookups, {}
        await cancel_and_wait(old_lookups.values())
        rounds = 0
        while True:
            rounds += 1
            await asyncio.sleep(backoff_s(rounds, options.backoff_min_ms / 1000, options.backoff_max_ms / 1000, rng))
            for index in order:
                seed = seeds[index]
                if seed.node_id == present or not await self._wait_for_lookup(seed):
                    continue
                if node_link := await self._connect(seed, attempts[seed]):
                    self._first_index = index + 1 if index == self._preferred_index else self._preferred_index
                    return node_link
                attempts[seed] += 1

    async def _wait_for_lookup(self, seed: NodeAddress) -> bool:
        """Look up a seed's host name, and return whether that has ended. A slow lookup is kept for the next turn."""
        if seed not in self._lookups:
            self._lookups[seed] = asyncio.create_task(look_up(seed.node_id, seed.host, self._link_context))
            await asyncio.wait([self._lookups[seed]], timeout=_LOOKUP_WAIT_S)
        return self._lookups[seed].done()

    async def _connect(self, seed: NodeAddress, attempt: int) -> NodeLink | None:
        """Ask one node to accept the front. Returns the link if it does, and logs the reason otherwise."""
        is_moving = self.node_link is not None
        node_link = NodeLink(
            seed.node_id,
            self._link_context,
            self._config,
            self.addresses,
            self._clock,
            is_moving=is_moving,
            has_reload_failed=self.has_reload_failed,
        )
        try:
            await connect(node_link.link, self._lookups.pop(seed).result(), seed.port, self._link_context, attempt)
            while not node_link.has_status and not node_link.link.lost.is_set():
                await node_link.tick(self._options.tick_ms / 1000)
        except (OSError, UnicodeError) as error:
            node_link.problem = f"it cannot be reached at {seed.address}: {str(error) or type(error).__name__}"
        except asyncio.CancelledError:
            self._closing_links.start(self._close_link(node_link))
            raise
        if node_link.runner is not None:
            return node_link
        node_link.link.abort()
        problem = f"node {seed.node_id}: {node_link.link.error or node_link.problem}"
        if not is_moving:
            self.problem = problem
        self._link_context.log.write(
            logging.WARNING,
            ("home", seed.node_id),
            f"this front cannot serve clients until a healthy node accepts it; {problem}",
        )
        return None
