"""State shared by all connections of a gateway: sessions, limits, timers, counters and the client of the core."""

import asyncio
import logging
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from os import urandom
from typing import Any, Protocol, cast

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from wukong.gateway import close_reasons
from wukong.gateway.changed_content import ChangedContent
from wukong.gateway.close_reasons import CloseReason
from wukong.gateway.core import CoreClient
from wukong.gateway.flush_scheduler import SLICE_S, FlushScheduler
from wukong.gateway.options import GatewayOptions
from wukong.gateway.statistics import Counters
from wukong.gateway.timer_wheel import TimerWheel
from wukong.gateway.trusted_proxies import ProxyHeaderLog, TrustedProxies
from wukong.protocol.connection import ConnectionOptions
from wukong.protocol.crypto import SALT_BYTES, make_salt
from wukong.util.clock import Clock
from wukong.util.work_queue import WorkQueue

log = logging.getLogger(__name__)

_CHECKS_PER_ITERATION = 200
_CLOSES_PER_SLICE = 100
_CONGESTED_DISCONNECT_DELAY_S = 0.01
_PRIVATE_KEY_LIFETIME_S = 60.0
_SALTS_PER_READ = 64


class ManagedEndpoint(Protocol):
    """What the context needs of a connection to limit, resume and disconnect it."""

    @property
    def is_closing(self) -> bool: ...

    @property
    def is_fenced(self) -> bool: ...

    @property
    def is_login_pending(self) -> bool: ...

    def resume(self) -> None: ...

    def close(self, reason: CloseReason) -> None: ...

    def abort(self) -> None: ...


@dataclass(kw_only=True, eq=False, repr=False)
class GatewayContext:
    """State shared by all connections of a gateway. Create and use it in the running event loop only."""

    node_id: int
    core: CoreClient
    session_numbers: Iterator[int]
    clock: Clock
    options: GatewayOptions
    connection_options: ConnectionOptions
    trusted_proxies: TrustedProxies

    def __post_init__(self) -> None:
        clock, options = self.clock, self.options
        self.monotonic = clock.monotonic
        self.proxy_header_log = ProxyHeaderLog(clock)
        self.counters = Counters()
        self.changed_content = ChangedContent()
        self.loop = asyncio.get_running_loop()
        self.work_queue = WorkQueue.current()
        # By session number. Includes clients whose login is pending: they already receive pushes.
        # ClientGateway reads them and declares their type, which this module cannot import.
        self.endpoints: dict[int, Any] = {}
        # Connections without a session or a pending login, oldest first.
        self._unauthenticated: OrderedDict[ManagedEndpoint, None] = OrderedDict()
        self.fence_number = 0
        """Raised by `disconnect_all`. Endpoints with a lower number are fenced: they only wait to be closed."""
        self._to_disconnect: deque[ManagedEndpoint] = deque()
        self._is_disconnecting = False
        self.timer_wheel = TimerWheel(tick_s=options.tick_ms / 1000, now=clock.monotonic())
        self.flush_scheduler = FlushScheduler(
            loop=self.loop,
            clock=clock,
            sessions_limit=options.slice_sessions_limit,
            direct_limit=options.direct_writes_limit,
        )
        self._private_key = X25519PrivateKey.generate()
        self._private_key_expires_at = self.monotonic() + _PRIVATE_KEY_LIFETIME_S
        self._random_bytes = b""
        self.is_stopping = False
        # Set while there are no connections.
        self.all_closed = asyncio.Event()
        self.all_closed.set()
        # Time of the first push to each new session, and the function that starts its pushes. Oldest first.
        self._delayed_pushes: deque[tuple[float, Callable[[], None]]] = deque()
        # Clients whose SENDs wait for the end of the log's congestion, in order.
        self._waiting_endpoints: dict[ManagedEndpoint, None] = {}
        self._awaits_congestion_end = False
        # Message ids for SENDs that the gateway refuses itself: unique, and far below those of stored messages.
        self._last_refused_id = clock.now_ms() * 1000
        self.coarse_monotonic = clock.monotonic()
        """Monotonic time of the last timer tick: cheaper than a call of the clock."""
        self._ticker = self.loop.call_later(options.tick_ms / 1000, self._tick)

    def current_private_key(self) -> X25519PrivateKey:
        """The server's X25519 key for key agreements at login; a new one is generated when it is a minute old.

        Logins share it, because generating one costs as much as a key agreement."""
        now = self.monotonic()
        if now >= self._private_key_expires_at:
            self._private_key, self._private_key_expires_at = X25519PrivateKey.generate(), now + _PRIVATE_KEY_LIFETIME_S
        return self._private_key

    def new_salt(self) -> str:
        """Make the random salt (AES IV) for one login's CONNACK.

        Random bytes are read for many logins at once, to save system calls."""
        if not self._random_bytes:
            self._random_bytes = urandom(_SALTS_PER_READ * SALT_BYTES)
        random_bytes, self._random_bytes = self._random_bytes[:SALT_BYTES], self._random_bytes[SALT_BYTES:]
        return make_salt(random_bytes)

    def next_refused_message_id(self) -> int:
        self._last_refused_id += 1
        return self._last_refused_id

    # Unauthenticated connections -------------------------------------------------------------------------------------

    def add_unauthenticated(self, endpoint: ManagedEndpoint) -> None:
        """Count a new or refused connection as unauthenticated, and close the oldest such one if over the limit."""
        self._unauthenticated[endpoint] = None
        self.disconnect_unauthenticated(len(self._unauthenticated) - self.options.unauthenticated_limit)

    @property
    def unauthenticated_count(self) -> int:
        return len(self._unauthenticated)

    def disconnect_unauthenticated(self, count: int) -> None:
        """Disconnect `count` connections that have not logged in, oldest first, to enforce their limit."""
        for _ in range(min(count, len(self._unauthenticated))):
            self.counters.rejected += 1
            next(iter(self._unauthenticated)).close(close_reasons.RECONNECT)

    def remove_unauthenticated(self, endpoint: ManagedEndpoint) -> None:
        """Stop counting a connection as unauthenticated: it has requested a login, or its socket is closed."""
        self._unauthenticated.pop(endpoint, None)

    # Timers ----------------------------------------------------------------------------------------------------------

    def _tick(self) -> None:
        self.coarse_monotonic = self.monotonic()
        more = self.timer_wheel.advance(self.coarse_monotonic, _CHECKS_PER_ITERATION)
        self._ticker = self.loop.call_later(0 if more else self.options.tick_ms / 1000, self._tick)

    def delay_first_push(self, start_pushes: Callable[[], None]) -> None:
        """Hold back messages to a client for first_push_delay_ms after its CONNACK.

        Some SDKs lose packets that arrive in one read with the CONNACK."""
        delay_s = self.options.first_push_delay_ms / 1000
        if not self._delayed_pushes:
            self.loop.call_later(delay_s, self._start_pushes)
        self._delayed_pushes.append((self.loop.time() + delay_s, start_pushes))

    def _start_pushes(self) -> None:
        starting = self._delayed_pushes
        now = self.loop.time()
        while starting and starting[0][0] <= now:
            starting.popleft()[1]()
        if starting:
            self.loop.call_later(starting[0][0] - now, self._start_pushes)

    # Disconnecting clients -------------------------------------------------------------------------------------------

    def disconnect_all(self) -> None:
        """Cut off all clients at once when the core has ended all sessions, and close their sockets in time slices.

        Queued frames are discarded: the clients fetch missed messages after they reconnect."""
        self.fence_number += 1
        self.endpoints = {}
        self._to_disconnect = deque(self._clients())
        self._start_disconnecting()

    def disconnect_some(self, count: int) -> int:
        """Disconnect `count` clients in time slices, while the node cannot serve them. Returns how many will be closed.

        None are chosen while earlier ones still wait to be closed. Clients with a pending login are left alone."""
        if self._to_disconnect:
            return 0
        candidates = (
            endpoint for endpoint in self._clients() if not (endpoint.is_closing or endpoint.is_login_pending)
        )
        self._to_disconnect.extend(islice(candidates, count))
        chosen_count = len(self._to_disconnect)
        self._start_disconnecting()
        return chosen_count

    def disconnect_pending_logins(self) -> None:
        """Disconnect all clients whose login has no answer yet, in time slices, when the node closes its listeners."""
        self._to_disconnect.extend(endpoint for endpoint in self._clients() if endpoint.is_login_pending)
        self._start_disconnecting()

    def _clients(self) -> list[ManagedEndpoint]:
        return cast("list[ManagedEndpoint]", self.timer_wheel.entries())

    def _start_disconnecting(self) -> None:
        if not self._is_disconnecting:
            self._is_disconnecting = True
            self._disconnect_slice()

    def _disconnect_slice(self) -> None:
        """Close the next clients that wait to be disconnected, for up to SLICE_S, and schedule the rest.

        Their logouts take as long again in the next iteration."""
        waiting = self._to_disconnect
        end = self.monotonic() + SLICE_S
        for _ in range(min(_CLOSES_PER_SLICE, len(waiting))):
            try:
                endpoint = waiting.popleft()
                endpoint.close(close_reasons.FENCED if endpoint.is_fenced else close_reasons.RECONNECT)
            except Exception:
                # One faulty connection must not keep the others open.
                log.exception("a client's socket could not be closed")
            if self.monotonic() >= end:
                break
        if not waiting:
            self._is_disconnecting = False
        elif self.core.congested:
            # Leave room in the log for the logins of clients that reconnect.
            self.loop.call_later(_CONGESTED_DISCONNECT_DELAY_S, self._disconnect_slice)
        else:
            self.loop.call_soon(self._disconnect_slice)

    # Congestion ------------------------------------------------------------------------------------------------------

    def resume_after_congestion(self, endpoint: ManagedEndpoint) -> None:
        """Register a client whose SENDs are held because of congestion, to be resumed when the congestion ends.

        Only valid during congestion."""
        self._waiting_endpoints[endpoint] = None
        self._await_congestion_end()

    def _await_congestion_end(self) -> None:
        if not self._awaits_congestion_end:
            self._awaits_congestion_end = True
            self.core.call_when_uncongested(self._congestion_ended)

    def _congestion_ended(self) -> None:
        # Called while the core applies an entry. Resuming proposes new ones, so it has to wait.
        self._awaits_congestion_end = False
        self.loop.call_soon(self._resume_congested)

    def _resume_congested(self) -> None:
        """After the log's congestion has ended, resume waiting clients in time slices, longest waiting first.

        Stops when the log is congested again."""
        waiting = self._waiting_endpoints
        end = self.monotonic() + SLICE_S
        while waiting and not self.core.congested:
            if self.monotonic() >= end:
                self.loop.call_soon(self._resume_congested)
                return
            endpoint = next(iter(waiting))
            del waiting[endpoint]
            endpoint.resume()
        if waiting:
            self._await_congestion_end()
