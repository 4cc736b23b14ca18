"""Background tasks: a worker sends the jobs of one queue and schedules their retries."""

import asyncio
import logging
import random
import time
from contextlib import suppress

from .store import Job, Store
from .vendor import Outcome, Result, Vendor

PARALLEL_REQUESTS = 20
# For a whole attempt, including the renewal of a token.
ATTEMPT_TIMEOUT_S = 40
# The delay doubles with each attempt. Retries end when the notification expires.
FIRST_RETRY_S = 10
LONGEST_RETRY_S = 15 * 60
# How often a worker looks for retries that are due.
POLL_INTERVAL_S = 1.0
PRUNE_INTERVAL_S = 60.0

log = logging.getLogger(__name__)


class Worker:
    def __init__(self, store: Store, vendor: Vendor, queue: str) -> None:
        self.queue = queue
        self._store = store
        self._vendor = vendor
        self._running_ids: set[int] = set()
        self._has_work = asyncio.Event()
        self._is_stopping = False

    def wake(self) -> None:
        self._has_work.set()

    def stop(self) -> None:
        """Let `run` return after the requests in progress, which would otherwise be repeated after a restart."""
        self._is_stopping = True
        self.wake()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as requests:
            while not self._is_stopping:
                self._has_work.clear()
                # Jobs are read only when they can start, so that none goes to a device that has changed its user since.
                free = PARALLEL_REQUESTS - len(self._running_ids)
                for job in await self._store.find_due_jobs(self.queue, list(self._running_ids), free):
                    self._running_ids.add(job.id)
                    requests.create_task(self._process(job))
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await self._has_work.wait()

    async def _process(self, job: Job) -> None:
        if job.is_sender_blocked:
            await self._store.finish(job)
        else:
            await self._deliver(job)
        self._running_ids.remove(job.id)
        self.wake()

    async def _deliver(self, job: Job) -> None:
        started_at = time.time()
        result = await self._attempt(job)
        label = f"{self.queue}: message {job.notification.message_id} for device {job.device_id}"
        match result.outcome:
            case Outcome.SENT:
                await self._store.finish(job)
            case Outcome.GONE:
                await self._store.remove_gone_device(job, result.gone_at or started_at)
            case Outcome.REJECTED:
                log.warning("%s is dropped: %s", label, result.detail)
                await self._store.finish(job)
            case Outcome.RETRY | Outcome.THROTTLED:
                # The random factor spreads the retries after an outage.
                backoff_s = min(FIRST_RETRY_S * 2**job.attempts, LONGEST_RETRY_S) * random.uniform(1, 1.5)
                # The limit keeps a wrong Retry-After from pausing a device forever.
                due_at = min(time.time() + max(backoff_s, result.wait_s), job.notification.expires_at)
                log.warning("%s is retried in %.0f s: %s", label, due_at - time.time(), result.detail)
                await self._store.postpone(job, due_at, pause_device=result.outcome is Outcome.THROTTLED)

    async def _attempt(self, job: Job) -> Result:
        if job.notification.expires_at <= time.time():
            return Result(Outcome.REJECTED, "it has expired")
        try:
            async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                return await self._vendor.send(job.device, job.notification)
        # The libraries raise many kinds of errors for a broken connection, and none of them may stop the queue.
        except Exception as error:
            # An error can quote the URL, and the log must not contain a device's address.
            return Result(Outcome.RETRY, repr(error).replace(job.device.address, "ADDRESS"))


async def prune_regularly(store: Store) -> None:
    while True:
        if dropped := await store.prune():
            log.warning("%d notifications are dropped: they have expired", dropped)
        await asyncio.sleep(PRUNE_INTERVAL_S)
