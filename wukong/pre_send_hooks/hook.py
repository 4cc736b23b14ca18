"""A pre-send hook: a back end or plugin that checks messages, with timeout, concurrency limit and circuit breaker.

If a hook must approve each message, senders resend the messages on which it fails. These are *suspects*, because they
may be the cause of the failure, and may even crash the hook. To keep the hook available for other senders, a suspect's
resends never pause the whole hook. Instead, suspects are paused individually, and are refused in the end if the hook
accepts other messages in between. They also have their own concurrency limit. It is 1 while they keep failing, and
grows while they succeed, because an outage or an overload turns many harmless messages into suspects.
"""

import asyncio
import logging
import math
from collections import Counter, OrderedDict, defaultdict
from dataclasses import KW_ONLY, dataclass, field
from typing import Final, NamedTuple

from wukong.channel.messages.files.ids import TOO_MANY_FILES, has_too_many_files
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.limits import MAX_PAYLOAD_BYTES, edit_limit_bytes
from wukong.pre_send_hooks.adaptive_limit import AdaptiveLimit
from wukong.pre_send_hooks.messages import (
    STORE,
    HookClient,
    HookConnectTimeout,
    HookFailed,
    HookOverloaded,
    HookRequest,
    HookResult,
    HookUnreachable,
)
from wukong.pre_send_hooks.timeouts import TimeoutSpread
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle
from wukong.util.metrics import Histogram
from wukong.util.poison import PoisonDetector, Suspect
from wukong.util.printable import printable

log = logging.getLogger(__name__)

REQUESTS_LIMIT_COUNT: Final = 1_000
"""The most that a concurrency limit of one hook can grow to; further requests wait."""
FAILURES_LIMIT_COUNT: Final = 5
"""After this many failures in a row the hook is skipped for up to PAUSE_S; then one message tests it again. The
same applies to a single suspect, whose pause also ends when the hook accepts another message."""
PAUSE_S: Final = 10.0
FAULTS_LIMIT_COUNT: Final = 5
"""A message is refused for good after this many failures that count against it, see wukong/util/poison.py. It may crash
the hook, and the client would send it again for ever."""
ATTEMPTS_LIMIT_COUNT: Final = 7
"""A message must also have failed this often in total, so that a hook that fails at random hardly ever refuses one."""
SUSPECTS_LIMIT_COUNT: Final = 10_000
"""With one more, the suspect whose last failure is the oldest is forgotten."""
_ISOLATE_AFTER_COUNT = 2
"""After this many failures, a message moves to the suspects' concurrency limit."""
_PATIENCE_DECAY = 0.95
"""Each accepted message multiplies a hook's patience by this factor."""
_HEAD_START_S = 0.05
"""After a plugin's restart, a suspect waits this long for each of its failures, so that other messages go first."""
_RESEND_DELAY_S = 0.5
"""The shortest pause, and the least time for which a skipped message waits before its sender is disconnected."""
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


@dataclass(slots=True)
class _SuspectMessage(Suspect):
    retry_at: float = 0.0
    """The end of its own pause."""


def _suspect_key(request: HookRequest) -> int:
    # Without client_msg_no, which the server generates anew for each retry of an API request that has none.
    return hash((request.from_uid, request.channel_id, request.channel_type, request.payload))


def _limit_key(request: HookRequest) -> tuple[bool, bool]:
    """Tell apart the kinds of messages that must not wait for each other, and so have their own concurrency limits.

    Scanning a file may take seconds. And while a hook checks a client's message, it may send one through the API."""
    return bool(request.files), request.session == 0


def _outcome_of(request: HookRequest, result: HookResult) -> HookOutcome:
    if result.is_refusal:
        return HookOutcome(REFUSED, result)
    if result.payload is None or result.payload == request.payload:
        return HookOutcome(STORED)
    return HookOutcome(CHANGED, result)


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
        # By `_limit_key`.
        self._limits: dict[tuple[bool, bool], AdaptiveLimit] = defaultdict(
            lambda: AdaptiveLimit(self.requests_limit, self.clock)
        )
        self._succeeded_at = -math.inf
        self._log_throttle = LogThrottle(self.clock, _LOG_INTERVAL_S)
        self._failures = 0  # in a row
        self._outage_failures = 0  # those of them that indicate an outage
        self._counted_at = -math.inf  # when the last of those ended
        # The first few senders whose new messages reached the hook and failed since its last success.
        self._failed_senders: set[str] = set()
        self._retry_at = 0.0
        self._is_testing = False
        self._poison = PoisonDetector()
        self._timeouts = TimeoutSpread()
        # Multiplies FAULTS_LIMIT_COUNT. It is the number of failures that harmless messages have recently had.
        self._patience = 1.0
        self._suspects: OrderedDict[int, _SuspectMessage] = OrderedDict()
        self._suspects_limit = AdaptiveLimit(self.requests_limit, self.clock)
        self._suspects_limit.current_limit = 1
        # Cleared while a plugin is disconnected, or is required and not yet set up. Messages wait up to their timeout.
        self.is_connected = asyncio.Event()
        self.is_connected.set()
        # Messages that may still call this hook, including those that wait for an earlier one.
        self.pending_count = 0

    def configure(self, config: HookConfig | None) -> None:
        """Apply settings of `wukong.beforeSend`; None restores the defaults."""
        _, self.timeout_ms, self.refuses_on_failure, self.channel_types, self.includes_api = config or self._defaults
        self.order = (self.priority, _UNCONFIGURED) if config is None else (0, config.position)

    @property
    def is_failing(self) -> bool:
        """Whether the hook has failed five times in a row, and not succeeded since."""
        return self._failures >= FAILURES_LIMIT_COUNT

    @property
    def _is_down(self) -> bool:
        """Whether the circuit breaker is open, because a few messages cannot explain the failures."""
        return self._outage_failures >= FAILURES_LIMIT_COUNT

    def reset_failures(self) -> None:
        """Close the circuit breaker, for example because a plugin has restarted. Suspects are remembered."""
        self._failures = self._outage_failures = 0
        self._failed_senders.clear()
        self._retry_at = 0.0

    def disconnect(self) -> None:
        """Hold messages back until `is_connected` is set. The plugin's next process may be slower than the last."""
        self.is_connected.clear()
        self._restart_slowly()

    def _restart_slowly(self) -> None:
        for limit in self._limits.values():
            limit.restart_slowly()

    @property
    def scope(self) -> HookScope:
        return HookScope(self.channel_types, self.includes_api)

    async def call(self, request: HookRequest) -> HookOutcome:
        """Have the hook check a message, unless it is paused after failures. Never raises: a failure is an outcome."""
        suspect = self._find_suspect(request)
        if suspect is not None and (suspect.failures >= _ISOLATE_AFTER_COUNT or self._is_down):
            outcome = await self._call_isolated(request)
        else:
            outcome = await self._call_concurrently(request)
        self.counts[outcome.outcome] += 1
        if outcome.outcome == SKIPPED and self.refuses_on_failure:
            # The clients are disconnected and send again. Without this delay they would do so at once, in a tight loop.
            delay_s = max(_RESEND_DELAY_S, self._retry_at - self.clock.monotonic())
            await asyncio.sleep(min(self.timeout_ms / 1000, delay_s))
        return outcome

    def _find_suspect(self, request: HookRequest) -> _SuspectMessage | None:
        return self._suspects.get(_suspect_key(request)) if self._suspects and self.refuses_on_failure else None

    async def _call_concurrently(self, request: HookRequest) -> HookOutcome:
        limit, queued_at = self._limits[_limit_key(request)], self.clock.monotonic()
        place = await limit.acquire()
        try:
            if self._has_waited_in_vain(request, queued_at):
                return HookOutcome(SKIPPED)
            if not self._is_down:
                return await self._request(request, limit, place.load)
            if self._is_testing or self.clock.monotonic() < self._retry_at:
                return HookOutcome(SKIPPED)
            self._is_testing = True
            try:
                return await self._request(request, limit, place.load)
            finally:
                self._is_testing = False
        finally:
            limit.release(place)

    def _has_waited_in_vain(self, request: HookRequest, queued_at: float) -> bool:
        """Whether a message has waited for a whole timeout, and the hook keeps failing on those of its sender.

        One sender's failures start no pause, so its messages would otherwise time out one after the other."""
        return (
            self.is_failing
            and request.from_uid in self._failed_senders
            and self.clock.monotonic() - queued_at >= self.timeout_ms / 1000
        )

    async def _call_isolated(self, request: HookRequest) -> HookOutcome:
        """Send a suspect within the suspects' limit, so that it takes no other message's place if it hangs."""
        try:
            async with asyncio.timeout(PAUSE_S):
                place = await self._suspects_limit.acquire()
        except TimeoutError:
            return HookOutcome(SKIPPED)
        try:
            retry_at, suspect = self._retry_at, self._find_suspect(request)
            if suspect is not None and not self._poison.has_accepted_since(suspect):
                retry_at = max(retry_at, suspect.retry_at)
            if self.clock.monotonic() < retry_at:
                return HookOutcome(SKIPPED)
            return await self._request(request, self._suspects_limit, place.load)
        finally:
            self._suspects_limit.release(place)

    async def _wait_for_plugin(self, request: HookRequest) -> None:
        while not self.is_connected.is_set():
            await self.is_connected.wait()
            if (suspect := self._find_suspect(request)) is not None:
                await asyncio.sleep(_HEAD_START_S * min(suspect.failures, FAILURES_LIMIT_COUNT))

    async def _request(self, request: HookRequest, limit: AdaptiveLimit, load: int) -> HookOutcome:
        is_isolated = limit is self._suspects_limit
        started_at, number, is_overload = self.clock.monotonic(), 0, False
        # Among concurrent suspects, a failure may be another one's fault.
        can_blame = not is_isolated or limit.current_limit < 2
        timeout_s = self.timeout_ms / 1000
        self._timeouts.new_messages_count += not is_isolated
        try:
            async with asyncio.timeout(timeout_s):
                await self._wait_for_plugin(request)
                sent_at, number = self.clock.monotonic(), self._poison.start_request()
                result = self._validated(request, await self.client.call(request))
        except TimeoutError as timeout:
            if number and not is_isolated:
                limit.record_timeout(load, timeout_s)
                self._timeouts.record_timeout(request.from_uid, self.clock.monotonic())
                # If other requests succeeded meanwhile, the hook is overloaded, not down.
                if self._succeeded_at >= started_at:
                    self.reset_failures()
            if not number:
                error, was_sent = "the plugin is not connected, or has not finished its setup", False
            elif isinstance(timeout, HookConnectTimeout):
                error, was_sent = f"{timeout}; the timeout is {self.timeout_ms} ms", False
            else:
                error, was_sent = f"no answer within {self.timeout_ms} ms", True
                is_overload = self._timeouts.is_overloaded(self.clock.monotonic())
        except HookFailed as failure:
            error, was_sent = str(failure), not isinstance(failure, HookUnreachable)
            is_overload = isinstance(failure, HookOverloaded)
        except Exception as fault:
            log.exception("calling the pre-send hook %s failed", self.name)
            error, was_sent = type(fault).__name__, True
        else:
            self._record_success(request, number, started_at)
            limit.record_response(load, self._succeeded_at - sent_at, timeout_s)
            return _outcome_of(request, result)
        if is_isolated:
            limit.halve()
        return self._record_failure(
            request, error, started_at, was_sent=was_sent, can_blame=can_blame, is_overload=is_overload
        )

    def _record_success(self, request: HookRequest, number: int, started_at: float) -> None:
        if self.is_failing:
            log.info("the pre-send hook %s works again", self.name)
        if self._is_down:
            self._restart_slowly()
        else:
            # The first success after a pause proves nothing against suspects, because a rate limit allows it too.
            self._poison.record_success(number)
        self.reset_failures()
        suspect = self._suspects.pop(_suspect_key(request), None) if self._suspects else None
        self._patience = max(1.0, _PATIENCE_DECAY * self._patience, suspect.failures if suspect else 0)
        self._succeeded_at = self.clock.monotonic()
        self.response_s.observe(self._succeeded_at - started_at)

    def _validated(self, request: HookRequest, result: HookResult) -> HookResult:
        payload, reason = result
        limit_bytes = edit_limit_bytes(self.payload_limit_bytes) if request.edited is True else self.payload_limit_bytes
        if payload is not None and len(payload) > limit_bytes:
            raise HookFailed(f"the hook returned a payload of {len(payload)} bytes; the limit is {limit_bytes}")
        if payload is not None and has_too_many_files(payload):
            raise HookFailed(TOO_MANY_FILES)
        if not 0 <= reason <= MAX_REASON:
            raise HookFailed(f"the hook returned the reason code {reason}, but the code must be from 0 to {MAX_REASON}")
        return result

    def _record_failure(
        self, request: HookRequest, error: str, started_at: float, *, was_sent: bool, can_blame: bool, is_overload: bool
    ) -> HookOutcome:
        self.last_error = error
        self._failures += 1
        if self._log_throttle():
            consequence = "disconnecting the senders" if self.refuses_on_failure else "storing messages unchecked"
            log.warning("the pre-send hook %s failed (%s); %s", self.name, error, consequence)
        if self._find_suspect(request) is None:
            self._count_toward_pause(request.from_uid, started_at, was_sent=was_sent)
        elif not was_sent:
            # The breaker doesn't slow down the resends of a suspect, but the delay of this outcome does.
            return HookOutcome(SKIPPED)
        if self.refuses_on_failure and was_sent and can_blame and self._is_at_fault(request, is_overload=is_overload):
            log.warning(
                "refusing a message from user %s: the pre-send hook %s fails on it each time",
                printable(request.from_uid),
                self.name,
            )
            return HookOutcome(REFUSED, HookResult(reason=SYSTEM_ERROR))
        return HookOutcome(FAILED)

    def _count_toward_pause(self, uid: str, started_at: float, *, was_sent: bool) -> None:
        """Count a new message's failure for the circuit breaker. A sender's batch of poison messages counts once.

        Such a batch can fill the concurrency limit, so that no other message succeeds between its failures."""
        is_batch = self.refuses_on_failure or started_at < self._counted_at
        if not (is_batch and was_sent and uid in self._failed_senders):
            self._outage_failures += 1
            self._counted_at = self.clock.monotonic()
        if was_sent and len(self._failed_senders) < FAILURES_LIMIT_COUNT:
            self._failed_senders.add(uid)
        if self._is_down:
            self._retry_at = self.clock.monotonic() + self._choose_pause_s()

    def _choose_pause_s(self) -> float:
        if not self.refuses_on_failure:
            return PAUSE_S
        # All senders wait for this hook. If a suspect has crashed it, it is unreachable only briefly.
        if len(self._failed_senders) < FAILURES_LIMIT_COUNT:
            return _RESEND_DELAY_S
        # A hook at its rate limit fails just after a success. With long pauses, it would never catch up.
        return min(PAUSE_S, max(_RESEND_DELAY_S, self.clock.monotonic() - self._succeeded_at))

    def _is_at_fault(self, request: HookRequest, *, is_overload: bool) -> bool:
        """Count a hook's failure on a message, and return whether the message itself is the cause.

        It is if it fails again and again while the hook accepts others."""
        key = _suspect_key(request)
        suspect = self._suspects[key] = self._suspects.pop(key, _SuspectMessage())
        if len(self._suspects) > SUSPECTS_LIMIT_COUNT:
            self._suspects.popitem(last=False)
        self._poison.record_failure(suspect, is_overload=is_overload)
        if suspect.failures >= FAILURES_LIMIT_COUNT:
            suspect.retry_at = self.clock.monotonic() + PAUSE_S
        has_enough_faults = suspect.faults >= FAULTS_LIMIT_COUNT * self._patience
        return has_enough_faults and suspect.failures >= ATTEMPTS_LIMIT_COUNT and not is_overload
