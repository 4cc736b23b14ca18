"""A site whose webhook has a rate limit, outages and events that it never accepts, in simulated time."""

import asyncio
import json
import math
import random
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.simulation.loop import ProcessClock, ProcessLoop, Scheduler
from tests.webhook.backend import NOTIFY, WebhookEnvironment
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.webhook.transport import DeliveryFailed, Outcome

HANGS = -1
"""In place of a status: there is no response."""


class Request(NamedTuple):
    at: float
    events_count: int
    status: int


@dataclass
class LimitedBackend:
    """A backend behind a token bucket. It answers `odd_status` to requests with a chat whose id begins with "odd"."""

    per_second: float = math.inf
    burst: float = math.inf
    pool: float = math.inf
    """Concurrent requests."""
    retry_after_s: float = 0.0
    answer_s: float = 0.02
    odd_status: int = 429
    limit_status: int = 429
    outage_status: int = 0
    """The answer to all requests; 0 while there is no outage."""
    is_unlucky: Callable[[], bool] = lambda: False
    """Whether to answer `limit_status` to the next request, whatever its content and the rate are."""
    requests: list[Request] = field(default_factory=list)
    accepted_at: dict[tuple[str, int], float] = field(default_factory=dict)
    name = "backend"

    def __post_init__(self) -> None:
        self._tokens, self._filled_at, self._running = self.burst, 0.0, 0

    async def post(self, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        loop, data = asyncio.get_running_loop(), json.loads(body)
        items = data if isinstance(data, list) else [data]
        status = self.outage_status or self._admit(loop.time())
        if status == 200 and any(item["channel_id"].startswith("odd") for item in items):
            status = self.odd_status
        self.requests.append(Request(loop.time(), len(items), status))
        if status == HANGS:
            await asyncio.sleep(10)
            raise DeliveryFailed("timed out", Outcome.UNANSWERED)
        if status != 200:
            await asyncio.sleep(0.002)
            raise DeliveryFailed(
                f"HTTP {status}",
                Outcome.REFUSED,
                is_overload=status == 429,
                is_unavailable=status == 503,
                retry_after_s=self.retry_after_s if status == 429 else 0,
            )
        self._running += 1
        await asyncio.sleep(self.answer_s)
        self._running -= 1
        for item in items:
            self.accepted_at.setdefault((item["channel_id"], item["message_seq"]), loop.time())

    def _admit(self, now: float) -> int:
        if self.per_second < math.inf:
            self._tokens = min(self.burst, self._tokens + self.per_second * (now - self._filled_at))
            self._filled_at = now
        if self._tokens < 1 or self._running >= self.pool or self.is_unlucky():
            return self.limit_status
        self._tokens -= 1
        return 200

    async def close(self) -> None: ...


class LimitedSite:
    """Nodes that each lead some of the chats, and send one kind of event to the same backend."""

    def __init__(self, backend: LimitedBackend, *, seed: int = 1, nodes: int = 1, event: str = NOTIFY, **options):
        self.backend, self.random = backend, random.Random(seed)
        self._nodes_count, self._event, self._options = nodes, event, {"push_interval_ms": 500} | options
        self._scheduler, self._faults = Scheduler(), []
        self.loop = ProcessLoop(self._scheduler, "node", lambda text, error: self._faults.append((text, error)))
        self.nodes: list[WebhookEnvironment] = []
        self._ended_at = math.inf
        self._seqs: dict[str, int] = {}
        self._sent_at: dict[tuple[str, int], float] = {}

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        async def main() -> None:
            clock = ProcessClock(self.loop, 1_700_000_000_000)
            for _ in range(self._nodes_count):
                node = WebhookEnvironment(self.backend, clock=clock, seed=self.random.random(), **self._options)
                self.nodes.append(await node.start(webhook_events=[self._event]))
            try:
                await work()
            finally:
                self._ended_at = self.loop.time()
                for node in self.nodes:
                    await node.stop()

        running = self.loop.create_task(main())
        while not running.done():
            self._scheduler.run(self._scheduler.now + 10)
        running.result()
        assert self._faults == []

    async def send(self, uid: str) -> None:
        self._seqs[uid] = seq = self._seqs.get(uid, 0) + 1
        self._sent_at[uid, seq] = self.loop.time()
        await self.nodes[sum(uid.encode()) % len(self.nodes)].send(ChannelId(1, person_id("a", uid)))

    async def talk(self, seconds: float, *, per_second: float = 20, chats: int = 300) -> None:
        """Send messages to random chats, at random times."""
        ends_at = self.loop.time() + seconds
        while self.loop.time() < ends_at:
            await self.send(f"p{self.random.randrange(chats)}")
            await asyncio.sleep(self.random.expovariate(per_second))

    def delays_s(self, *, since: float = 0.0) -> list[float]:
        """How long each event has waited, except those of odd chats and those that were accepted before `since`."""
        now, accepted_at = min(self.loop.time(), self._ended_at), self.backend.accepted_at
        ends = {key: accepted_at.get(key, now) for key in self._sent_at if not key[0].startswith("odd")}
        return [end - self._sent_at[key] for key, end in ends.items() if end >= since]

    def is_in_order(self) -> bool:
        """Whether each chat's events were accepted in order."""
        accepted_at = self.backend.accepted_at
        return all(
            seq == 1 or accepted_at.get((uid, seq - 1), math.inf) <= at for (uid, seq), at in accepted_at.items()
        )
