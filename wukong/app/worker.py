"""Main module of a worker process, which the core starts (workers.py). See docs/design/workers.md.

It opens the store, follows the log, goes live as an origin of its own, and then serves (worker_services.py).
"""

import asyncio
import logging
import math
import pickle
from collections.abc import Callable, Coroutine
from typing import Any, Final, NoReturn, get_args

import uvloop

from wukong.api.data.worker_rpc import Answer, Call, Notice, WorkerRpc
from wukong.app.replica import Replica
from wukong.app.worker_services import WorkerServices, share_of_worker
from wukong.cluster.cluster_clock import ClusterClock
from wukong.config import Config
from wukong.config.tls import tls_context_from_pem
from wukong.config.values import OFF
from wukong.dispatch.gateway import SESSION_NUMBER_STEP
from wukong.dispatch.login_history import LoginRecorder
from wukong.node.node import Node
from wukong.node.proposals.origins import origin_of
from wukong.node.workers.feed_messages import ToFollower
from wukong.node.workers.follower import Diverged, Follower, SlotReplaced
from wukong.store.datadir import STORE_FOLDER, WORKERS_FOLDER
from wukong.store.rocks import RocksStore
from wukong.util import process
from wukong.util.child import Parent
from wukong.util.clock import SystemClock
from wukong.util.tasks import TaskSet
from wukong.workers import messages
from wukong.workers.messages import ToWorker
from wukong.workers.proxies import CoreHooks

log = logging.getLogger("wukong")

_TO_FOLLOWER: Final = frozenset(get_args(ToFollower))
_FAILED: Final = 70


class Worker:
    """Builds the parts of a worker as the core's first messages come, and passes later ones to them."""

    def __init__(self) -> None:
        self.parent: Parent[ToWorker] = Parent(ToWorker, self._handle_message)
        self._clock = SystemClock()
        self._cluster_clock = ClusterClock(self._clock)
        self._rpc = WorkerRpc()
        self._core = self._rpc.connect(self.parent.send)
        self._hooks = CoreHooks(self._core, self._clock)
        self._tasks = TaskSet()
        self._core_heard_at = math.inf
        self._config: Config
        self._operator_token = ""
        self._slot_count: int
        self._status: messages.Status
        self._certificate: messages.Certificate | None = None
        self._store: RocksStore | None = None
        self._follower: Follower
        self._replica: Replica
        self._services: WorkerServices | None = None
        self._handlers: dict[type, Callable[[Any], object]] = {
            Call: self._core.handle,
            Answer: self._core.handle,
            Notice: self._rpc.handle_notice,
            messages.Configure: self._configure,
            messages.Start: self._open_store,
            messages.Status: self._set_status,
            messages.Certificate: self._set_certificate,
        }

    def _handle_message(self, message: ToWorker) -> None:
        if self._services is not None:
            self._core_heard_at = self._replica.node.guard.callers.watch_process(self._core_heard_at)
        try:
            if type(message) in _TO_FOLLOWER:
                self._follower.handle(message)  # type: ignore[arg-type]
            else:
                self._handlers[type(message)](message)
        except SlotReplaced as error:
            self.parent.send(messages.Stopped(str(error)))
            self.parent.exit(0)
        except Exception as error:
            self._fail(error)

    def _fail(self, error: Exception) -> NoReturn:
        """A worker that has missed a message must not serve anybody."""
        log.error("this worker process has to exit: %s", error, exc_info=None if isinstance(error, Diverged) else error)
        self._report_damage()
        self.parent.exit(_FAILED)

    def _report_damage(self) -> None:
        if self._store is not None and self._store.is_damaged:
            self.parent.send(messages.DamageFound())

    def _start_task(self, work: Coroutine[Any, Any, None]) -> None:
        async def run() -> None:
            try:
                await work
            except Exception as error:
                self._fail(error)

        self._tasks.start(run())

    # -- the start --

    def _open_store(self, start: messages.Start) -> None:
        config, limits = self._config, self._config.wukong
        number = start.first_session % SESSION_NUMBER_STEP - 1
        process.share_memory(1 + limits.worker_count)
        home = config.data_dir / WORKERS_FOLDER / str(number)
        home.mkdir(parents=True, exist_ok=True)
        store = self._store = RocksStore(
            config.data_dir / STORE_FOLDER, block_cache_bytes=limits.store_cache_per_process, secondary_path=home
        )
        self._follower = Follower(store, self._slot_count, self.parent.send, lambda: self._build(number, start, store))
        self.parent.send(messages.StoreOpened())

    def _build(self, number: int, start: messages.Start, store: RocksStore) -> Node:
        config = self._config
        logins = LoginRecorder(self._clock, gateway=number + 1) if config.wukong.login_retention_ms != OFF else None
        self._replica = Replica(
            config,
            clock=self._clock,
            origin=origin_of(config.cluster.node_id, number),
            slot_count=self._slot_count,
            pre_send_hooks=self._hooks,
            logins=logins,
            rpc=self._rpc,
            first_session=start.first_session,
            store=store,
            cluster_clock=self._cluster_clock,
            forward=self._follower.forward,
            start_number=start.start_number,
        )
        self._start_task(self._serve(logins, store))
        return self._replica.node

    async def _serve(self, logins: LoginRecorder | None, store: RocksStore) -> None:
        await self._replica.node.go_live(None)
        services = WorkerServices(self._replica, logins, self.parent, self._core, store.readers.wait_metric())
        await services.start()
        # No await from here on: the core sends sockets after the gateway's first heartbeat, in the next iteration.
        self._services = services
        services.apply_config(self._config, self._operator_token)
        self._set_status(self._status)
        self._handlers |= {
            messages.HttpSocket: services.adopt_http,
            messages.ClientSocket: lambda message: services.adopt_client(message.listener_kind),
            messages.OthersCharges: lambda message: services.buckets.add_charges(message.charges),
            messages.CloseClients: lambda message: self._replica.gateway.local.send(message.request),
            messages.WebhookSlot: lambda change: services.webhooks.leadership_changed(change.slot, change.is_assigned),
            messages.Stop: lambda message: self._start_task(self._stop(services, message.timeout_s)),
        }
        if self._certificate is not None:
            self._set_certificate(self._certificate)

    async def _stop(self, services: WorkerServices, timeout_s: float) -> None:
        await services.stop(timeout_s)
        self.parent.send(messages.Stopped("it was stopped"))

    # -- settings, which may come before the worker serves --

    def _configure(self, message: messages.Configure) -> None:
        self._config, self._operator_token = share_of_worker(pickle.loads(message.config)), message.operator_token
        self._slot_count = message.slot_count
        if self._services is not None:
            self._services.apply_config(self._config, self._operator_token)

    def _set_status(self, status: messages.Status) -> None:
        self._status = status
        self._report_damage()
        self._cluster_clock.offset_ms = status.clock_offset_ms
        self._hooks.set_scopes(status.hooks)
        if logging.getLogger().level != status.log_level:
            logging.getLogger().setLevel(status.log_level)
        if self._services is None:
            return
        self._services.silent_ticks = 0
        node, (reason, only_deletions) = self._replica.node, status.refusal
        self._replica.sessions.login_queue.set_paused(status.are_logins_paused)
        node.backpressure.lower_limit(status.in_flight_bytes)
        node.backpressure.refuse_growth(reason, only_deletions=only_deletions)

    def _set_certificate(self, message: messages.Certificate) -> None:
        self._certificate = message
        if self._services is not None:
            self._replica.gateway.local.runner.tls_context = tls_context_from_pem(message.chain, message.key)


async def _run() -> None:
    await Worker().parent.connect()
    await asyncio.get_running_loop().create_future()


if __name__ == "__main__":
    uvloop.run(_run())
