"""Front: a gateway process on a machine of its own, which serves clients for one node at a time.

When the link to the node ends, the front disconnects all clients, because messages for them may be lost: they
reconnect and fetch what they missed. Its listeners are open only while a node is connected.
"""

import asyncio
import logging
import random
import socket
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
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
from wukong.util.tasks import cancel_and_wait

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
        self._attempts: Counter[NodeAddress] = Counter()  # since a node last accepted the front
        self.apply_config(config)

    def apply_config(self, config: Config) -> None:
        """Take cluster.secret and cluster.oldSecret, at the start and on a reload, for later links to nodes."""
        self._link_context.secrets[:] = map(str.encode, handshake.secrets_of_front(config.cluster.secrets))

    async def stop(self, timeout_s: float) -> None:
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
        """Connect to a seed node and serve clients for it, moving to the next when the link ends, until cancelled.

        Each front has a preferred node, and returns to it after serving another one. Otherwise a rolling restart would
        gather all fronts at the same node."""
        try:
            await self._serve_seeds_in_turn()
        finally:
            await self._discard_lookups()

    async def _serve_seeds_in_turn(self) -> None:
        seeds, options, rng = self._config.cluster.seeds, self._options, random.Random()
        preferred = self._config.cluster.node_id % len(seeds)
        index, failures = preferred, 0
        while True:
            if not await self._wait_for_lookup(seeds[index]) or not await self._serve_node(seeds[index]):
                failures += 1
            else:
                # The other nodes may have moved while this one was served.
                await self._discard_lookups()
                self._attempts.clear()
                failures, index = 0, index if index == preferred else preferred - 1
            index = (index + 1) % len(seeds)
            rounds, position = divmod(failures, len(seeds))
            if not position:
                await asyncio.sleep(
                    backoff_s(rounds + 1, options.backoff_min_ms / 1000, options.backoff_max_ms / 1000, rng)
                )

    async def _wait_for_lookup(self, seed: NodeAddress) -> bool:
        """Look up a seed's host name, and return whether that has ended. A slow lookup is kept for the next turn."""
        if seed not in self._lookups:
            self._lookups[seed] = asyncio.create_task(look_up(seed.node_id, seed.host, self._link_context))
            await asyncio.wait([self._lookups[seed]], timeout=_LOOKUP_WAIT_S)
        return self._lookups[seed].done()

    async def _discard_lookups(self) -> None:
        await cancel_and_wait(list(self._lookups.values()))
        self._lookups.clear()

    async def _serve_node(self, seed: NodeAddress) -> bool:
        """Connect to one node and serve clients for it until the link ends. Returns whether it accepted the front."""
        node_link = self.node_link = NodeLink(
            seed.node_id,
            self._link_context,
            self._config,
            self.addresses,
            self._clock,
            has_reload_failed=self.has_reload_failed,
        )
        try:
            addresses = self._lookups.pop(seed).result()
            await connect(node_link.link, addresses, seed.port, self._link_context, self._attempts[seed])
            await self._manage_listeners(node_link)
        except (OSError, UnicodeError) as error:
            node_link.problem = f"it cannot be reached at {seed.address}: {str(error) or type(error).__name__}"
        finally:
            self._listeners.close()
            node_link.link.abort()
        if node_link.runner is None:
            self._attempts[seed] += 1
            self.problem = f"node {seed.node_id}: {node_link.link.error or node_link.problem}"
            self._link_context.log.write(
                logging.WARNING,
                ("home", seed.node_id),
                f"this front cannot serve clients until it connects to a node; {self.problem}",
            )
            return False
        self.problem = f"the link to node {seed.node_id} has ended"
        log.warning("%s; its clients are disconnected and will reconnect", self.problem)
        await node_link.stop(_CLOSE_TIMEOUT_S)
        return True

    async def _manage_listeners(self, node_link: NodeLink) -> None:
        """Until the link to a node ends, run its timers, and keep client ports open while the node takes clients."""
        while not node_link.link.lost.is_set():
            node_link.changed.clear()
            if node_link.runner is not None:
                node_link.runner.core.check_congestion()
            if node_link.is_serving:
                if self.problem:
                    self.problem = ""
                    log.info("clients are served for node %d", node_link.link.node)
                # Retries ports that were taken.
                self._listeners.open()
            elif not self._listeners.is_closed:
                self._listeners.close()
            with suppress(TimeoutError):
                async with asyncio.timeout(self._options.tick_ms / 1000):
                    await node_link.changed.wait()
            node_link.link.tick()
