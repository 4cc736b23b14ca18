"""Tells an overloaded pre-send hook from one that hangs on a few messages, by how many senders its timeouts hit."""

from typing import Final

_SENDERS_COUNT: Final = 8
_WINDOW_COUNT: Final = 400
"""A hook is overloaded if it has timed out on `_SENDERS_COUNT` senders within this many new messages."""
_MEMORY_S: Final = 120.0
"""Time for which a hook counts as overloaded after its last timeout, because it may work on abandoned checks."""


class TimeoutSpread:
    """The latest senders on whose new messages a hook has timed out.

    An overloaded hook still answers from its cache, so its successes don't prove that a message is at fault."""

    def __init__(self) -> None:
        self.new_messages_count = 0
        # The value of that counter at each sender's last timeout. The oldest is first.
        self._senders: dict[str, int] = {}
        self._timed_out_at = 0.0

    def record_timeout(self, uid: str, now: float) -> None:
        self._senders.pop(uid, None)
        self._senders[uid], self._timed_out_at = self.new_messages_count, now
        if len(self._senders) > _SENDERS_COUNT:
            del self._senders[next(iter(self._senders))]

    def is_overloaded(self, now: float) -> bool:
        return (
            len(self._senders) == _SENDERS_COUNT
            and self.new_messages_count - min(self._senders.values()) < _WINDOW_COUNT
            and now < self._timed_out_at + _MEMORY_S
        )
