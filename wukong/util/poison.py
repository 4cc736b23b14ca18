"""Detects poison messages: whether a webhook, hook, bot or plugin fails because of one message or is down."""

from dataclasses import dataclass


@dataclass(slots=True)
class Suspect:
    """Failure counts of one message on which a webhook, hook, bot or plugin has failed, to judge if it is poison.

    They are kept until the receiver accepts the message."""

    failures: int = 0
    """Failed requests with this message alone."""
    faults: int = 0
    """The failures that count against it."""
    failed_at: int = 0
    """The number of requests sent before the last failure."""


class PoisonDetector:
    """Tells a poison message from an outage of its receiver: a webhook, hook, bot or plugin. One per receiver.

    A poison message always makes its receiver fail. A receiver may fail on one message each time, or on all because its
    database is down, and its errors may look the same. So after the first failure of a message, another one counts only
    if the receiver has accepted a request that was sent in between.
    """

    def __init__(self) -> None:
        # Requests are numbered as they are sent.
        self._last_sent = self._last_accepted = 0

    def start_request(self) -> int:
        """Number a request just before it is sent to the receiver. Pass the number to `record_success` later."""
        self._last_sent += 1
        return self._last_sent

    def record_success(self, request: int) -> None:
        self._last_accepted = max(self._last_accepted, request)

    def has_accepted_since(self, suspect: Suspect) -> bool:
        """Whether the receiver has accepted a request that was sent after the suspect's last failure."""
        return self._last_accepted > suspect.failed_at

    def record_failure(
        self, suspect: Suspect, *, is_overload: bool = False, has_accepted_elsewhere: bool = False
    ) -> None:
        """Count a failed request that contained only the suspect message; blame it unless the receiver seems down.

        is_overload: the receiver has answered that it gets too many requests, which never counts against a message.
        has_accepted_elsewhere: the receiver has accepted a request that another node sent after the last failure."""
        suspect.failures += 1
        if not is_overload:
            suspect.faults += not suspect.faults or has_accepted_elsewhere or self.has_accepted_since(suspect)
        suspect.failed_at = self._last_sent
