"""A pre-send hook: a back end or plugin that checks messages, with timeout, concurrency limit and circuit breaker."""

import asyncio
import logging
import math
from collections import Counter
from dataclasses import KW_ONLY, dataclass, field
from typing import Final, NamedTuple

from wukong.channel.permissions import SYSTEM_ERROR
from wukong.limits import MAX_PAYLOAD_BYTES, edit_limit_bytes
from wukong.pre_send_hooks.adaptive_limit import AdaptiveLimit
from wukong.pre_send_hooks.messages import STORE, HookClient, HookConnectTimeout, HookFailed, HookRequest, HookResult
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle
from wukong.util.metrics import Histogram
from wukong.util.poison import PoisonDetector, Suspect
from wukong.util.printable import printable

log = logging.getLogger(__name__)

REQUESTS_LIMIT_COUNT: Final = 1_000
"""Concurrent requests to one hook; further ones wait."""
FAILURES_LIMIT_COUNT: Final = 5
"""After this many failures in a row the hook is skipped for PAUSE_S; then one message tests it again."""
PAUSE_S: Final = 10.0
FAULTS_LIMIT_COUNT: Final = 5
"""A message is refused for good after this many failures that count against it, see wukong/util/poison.py. It may crash
the hook, and the client would send it again for ever."""
_LOG_INTERVAL_S = 60.0
_UNCONFIGURED = 1 << 30  # sorts behind the positions in wukong.beforeSend
MAX_REASON = 255

STORED: Final = "stored"
CHANGED: Final = "changed"
REFUSED: Final = "refused"
FAILED: Final = "failed"
SKIPPED: Final = "unasked"
OUTCOMES: Final = (STORED, CHANGED, REFUSED, FAILED, SKIPPED)


class HookOutcome(NamedTuple):
    """How one call of a pre-send hook ended (stored, changed, refused, failed or skipped), with its result."""

    outcome: str
    """One of OUTCOMES; SKIPPED while the hook is paused after failures."""
    result: HookResult = STORE

    @property
    def is_failure(self) -> bool:
        return self.outcome in (FAILED, SKIPPED)


class HookConfig(NamedTuple):
    """Settings of one pre-send hook from `wukong.beforeSend`. They override those that a plugin's hook starts with."""

    position: int
    """In the configured list."""
    timeout_ms: int
    refuses_on_failure: bool
    channel_types: frozenset[int]
    includes_api: bool


class HookScope(NamedTuple):
    """Which messages a pre-send hook checks. The fields are those of `PreSendHook`."""

    channel_types: frozenset[int]
    includes_api: bool

    def includes(self, request: HookRequest) -> bool:
        return (not self.channel_types or request.channel_type in self.channel_types) and (
            self.includes_api or request.session != 0 or request.is_user_change
        )


@dataclass(eq=False)
class PreSendHook:
    """Calls one pre-send hook within its limits, and counts the outcomes."""

    name: str
    """For operators; contains no password."""
    client: HookClient
    clock: Clock
    _: KW_ONLY
    timeout_ms: int = 1_000
    refuses_on_failure: bool = False
    """On a failure, disconnect the sender, so that the client sends the message again. Otherwise store it unchecked."""
    channel_types: frozenset[int] = frozenset()
    """The channel types whose messages the hook checks; empty for all."""
    includes_api: bool = False
    """Also check messages that the HTTP API or a bot sends."""
    priority: int = 0
    """Hooks with a lower one run first."""
    can_lift_refusals: bool = False
    """Run also after another hook of this kind refused the message, and decide anew, as plugins do in WuKongIM."""
    requests_limit: int = REQUESTS_LIMIT_COUNT
    payload_limit_bytes: int = MAX_PAYLOAD_BYTES
    counts: Counter[str] = field(default_factory=Counter)
    """Calls by outcome."""
    response_s: Histogram = field(default_factory=Histogram)
    """Duration of the successful calls."""
    last_error: str = ""

    def __post_init__(self) -> None:
        self._defaults = HookConfig(0, self.timeout_ms, self.refuses_on_failure, self.channel_types, self.includes_api)
        self.order = self.priority, _UNCONFIGURED
        self._limit = AdaptiveLimit(self.requests_limit)
        self._halved_at = self._succeeded_at = -math.inf
        self._log_throttle = LogThrottle(self.clock, _LOG_INTERVAL_S)
        self._failures = 0  # in a row
        self._retry_at = 0.0
        self._is_testing = False
        self._poison = PoisonDetector()
        # The message that failed last.
        self._suspect_key: tuple[str, str, int] | None = None
        self._suspect = Suspect()

    def configure(self, config: HookConfig | None) -> None:
        """Apply settings of `wukong.beforeSend`; None restores the defaults."""
        _, self.timeout_ms, self.refuses_on_failure, self.channel_types, self.includes_api = config or self._defaults
        self.order = (self.priority, _UNCONFIGURED) if config is None else (0, config.position)

    @property
    def is_failing(self) -> bool:
        """Whether the circuit breaker is open: the hook has failed five times in a row, and not succeeded since."""
        return self._failures >= FAILURES_LIMIT_COUNT

    @property
    def scope(self) -> HookScope:
        return HookScope(self.channel_types, self.includes_api)

    async def call(self, request: HookRequest) -> HookOutcome:
        """Have the hook check a message, unless it is paused after failures. Never raises: a failure is an outcome."""
        outcome = HookOutcome(SKIPPED)
        await self._limit.acquire()
        try:
            if not self._is_paused():
                outcome = await self._request(request)
        finally:
            self._limit.release()
        self.counts[outcome.outcome] += 1
        if outcome.outcome == SKIPPED and self.refuses_on_failure:
            # The clients are disconnected and send again. Without this delay they would do so at once, in a tight loop.
            await asyncio.sleep(min(self.timeout_ms / 1000, max(0.0, self._retry_at - self.clock.monotonic())))
        return outcome

    def _is_paused(self) -> bool:
        """Circuit breaker: whether to skip a failing hook now. False for the one request that tests it again."""
        if not self.is_failing:
            return False
        if self._is_testing or self.clock.monotonic() < self._retry_at:
            return True
        self._is_testing = True
        return False

    async def _request(self, request: HookRequest) -> HookOutcome:
        started_at, number = self.clock.monotonic(), self._poison.start_request()
        try:
            async with asyncio.timeout(self.timeout_ms / 1000):
                result = self._validated(request, await self.client.call(request))
        except TimeoutError as timeout:
            if self._succeeded_at >= started_at:
                # Other requests succeeded meanwhile, so the hook is overloaded, not down.
                self._failures = 0
                if started_at >= self._halved_at:
                    self._halved_at = self.clock.monotonic()
                    self._limit.halve()
            if isinstance(timeout, HookConnectTimeout):
                return self._record_failure(request, str(timeout), was_sent=False)
            return self._record_failure(request, f"no answer within {self.timeout_ms} ms")
        except HookFailed as failure:
            return self._record_failure(request, str(failure))
        except Exception as fault:
            log.exception("calling the pre-send hook %s failed", self.name)
            return self._record_failure(request, type(fault).__name__)
        finally:
            self._is_testing = False
        if self.is_failing:
            log.info("the pre-send hook %s works again", self.name)
            self._limit.restart_slowly()
        self._failures = 0
        self._poison.record_success(number)
        self._succeeded_at = self.clock.monotonic()
        self._limit.grow()
        self.response_s.observe(self._succeeded_at - started_at)
        if result.is_refusal:
            return HookOutcome(REFUSED, result)
        if result.payload is None or result.payload == request.payload:
            return HookOutcome(STORED)
        return HookOutcome(CHANGED, result)

    def _validated(self, request: HookRequest, result: HookResult) -> HookResult:
        payload, reason = result
        limit_bytes = edit_limit_bytes(self.payload_limit_bytes) if request.edited is True else self.payload_limit_bytes
        if payload is not None and len(payload) > limit_bytes:
            raise HookFailed(f"the hook returned a payload of {len(payload)} bytes; the limit is {limit_bytes}")
        if not 0 <= reason <= MAX_REASON:
            raise HookFailed(f"the hook returned the reason code {reason}, but the code must be from 0 to {MAX_REASON}")
        return result

    def _record_failure(self, request: HookRequest, error: str, *, was_sent: bool = True) -> HookOutcome:
        self.last_error = error
        self._failures += 1
        if self.is_failing:
            self._retry_at = self.clock.monotonic() + PAUSE_S
        if self._log_throttle():
            consequence = "disconnecting the senders" if self.refuses_on_failure else "storing messages unchecked"
            log.warning("the pre-send hook %s failed (%s); %s", self.name, error, consequence)
        if self.refuses_on_failure and was_sent and self._is_at_fault(request):
            log.warning(
                "refusing a message from user %s: the pre-send hook %s fails on it each time",
                printable(request.from_uid),
                self.name,
            )
            return HookOutcome(REFUSED, HookResult(reason=SYSTEM_ERROR))
        return HookOutcome(FAILED)

    def _is_at_fault(self, request: HookRequest) -> bool:
        """Count a hook's failure on a message, and return whether the message itself is the cause.

        It is if it fails again and again while the hook accepts others."""
        key = request.from_uid, request.client_msg_no, hash(request.payload)
        if key != self._suspect_key:
            self._suspect_key, self._suspect = key, Suspect()
        self._poison.record_failure(self._suspect)
        return self._suspect.faults >= FAULTS_LIMIT_COUNT
