"""Slows down the webhook requests of one kind after status 429. See "Rate limits" in docs/design/webhooks.md."""

import math
import random
from collections.abc import Sequence

from wukong.util.backoff import backoff_s
from wukong.webhook.queues import ISOLATED, Attempts, EventQueue

# Added to Retry-After. It doubles with each pause, until the backend accepts a request.
FIRST_PAUSE_S = 0.1
# The gap between the starts of two requests doubles at each pause, and halves again with time.
GAP_MIN_S = 0.001
GAP_LIMIT_S = 1.0
GAP_HALF_LIFE_S = 5.0
# An event is a suspect, which may be the cause of its 429s, if it would still be waiting this long after the first one.
SUSPECT_AFTER_S = 40.0
# After a rate limit has been proven, no event is a suspect for this long, so that the backlog goes in full requests.
RATE_LIMITED_S = 10.0
# While there is a suspect, 429s may outnumber accepted requests by this many before they cause a pause. That is
# enough to halve a full request down to one event.
SKIPPED_PAUSES_LIMIT = 10
# The gap while requests are halved to find a suspect. In a burst, a rate limit would also reject the harmless halves.
SEARCH_GAP_S = 0.2


class Throttle:
    """Decides when the next request may start, for a backend that has answered 429. Times are those of the loop."""

    def __init__(self, pause_limit_s: float, rng: random.Random, *, has_batches: bool) -> None:
        self.next_at = 0.0
        """No request starts before this time: the end of a pause, or of the gap after the last request."""
        self.paused_until = 0.0
        self.pauses_in_a_row = 0
        """Pauses since the backend last accepted a request. Until it does so again, it gets one request at a time."""
        self.has_suspect = False
        """At the last 429, an event had waited so long that it may be the cause."""
        self._pause_limit_s = pause_limit_s
        self._rng = rng
        self._skipped_pauses = 0
        self._gap_s = self._gap_set_at = 0.0
        self._search_gap_s = SEARCH_GAP_S if has_batches else 0.0
        # Since the last pause, the backend has accepted an event that had got 429.
        self._has_accepted_retry = False
        # The events of the oldest request with 429 that may have been caused by its content, and when it failed.
        self._watched: Sequence[tuple[EventQueue, int]] = ()
        self._watched_at = 0.0

    def record_start(self, now: float) -> None:
        """Begin the gap after a request that starts now."""
        if self._gap_s:
            gap_s = self._gap_at(now)
            self.next_at = now + gap_s
            if gap_s < GAP_MIN_S:
                self._gap_s = 0.0

    @property
    def is_active(self) -> bool:
        """Whether requests are scarce at the moment."""
        return self._gap_s > 0 or self.pauses_in_a_row > 0

    def _gap_at(self, now: float) -> float:
        return self._gap_s * math.exp2((self._gap_set_at - now) / GAP_HALF_LIFE_S)

    def record_delivery(self, attempts: Sequence[Attempts], started_at: float) -> None:
        """Record an accepted request, with the earlier failures of its events."""
        if started_at >= self.paused_until:
            self.pauses_in_a_row = 0
        self._skipped_pauses = max(0, self._skipped_pauses - 1)
        for each in attempts:
            if each.overloads:
                self._has_accepted_retry = True
                if each.failures:
                    # It had been alone in a request, so its 429 came from a rate limit.
                    self._watched_at = max(self._watched_at, started_at - SUSPECT_AFTER_S + RATE_LIMITED_S)

    def record_overload(self, events: Sequence[tuple[EventQueue, int]], now: float) -> bool:
        """Pause after a 429 for these events, given by queue and id, unless one event may be the cause.

        Returns whether this is the first pause since the backend last accepted a request."""
        for queue, event_id in events:
            if (attempts := queue.in_flight[event_id]).overloads == 1:
                attempts.overloaded_at = now
        queue, event_id = events[0]
        first = queue.in_flight[event_id]
        backoff = backoff_s(self.pauses_in_a_row + 1, FIRST_PAUSE_S, self._pause_limit_s, self._rng)
        pause_s = min(first.retry_after_s + backoff, self._pause_limit_s)
        suspect_before = now + pause_s - SUSPECT_AFTER_S
        if queue.credit == ISOLATED and first.overloaded_at < suspect_before:
            return False  # only this queue waits, for its own timer
        if not any(queue.is_overloaded(event_id) for queue, event_id in self._watched):
            self._watched, self._watched_at = events, now
        self.has_suspect = self._watched_at < suspect_before
        if now < self.paused_until:
            # The request had started before the pause.
            self.next_at = self.paused_until = max(self.paused_until, now + pause_s)
        elif self.has_suspect and self._skipped_pauses < SKIPPED_PAUSES_LIMIT:
            self._skipped_pauses += 1
            self._gap_s, self._gap_set_at = max(self._gap_at(now), self._search_gap_s), now
            self.next_at = max(self.next_at, now + self._search_gap_s)
        else:
            self._pause(pause_s, now)
            return self.pauses_in_a_row == 1
        return False

    def _pause(self, pause_s: float, now: float) -> None:
        self._gap_s = self._gap_at(now)
        if self._has_accepted_retry:
            self._gap_s = min(2 * max(self._gap_s, GAP_MIN_S), GAP_LIMIT_S)
        self._has_accepted_retry, self._skipped_pauses = False, 0
        self.pauses_in_a_row += 1
        self.next_at = self.paused_until = self._gap_set_at = now + pause_s
