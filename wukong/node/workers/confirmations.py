"""The core's wait until every worker has handled something, or is ended. See docs/design/workers.md.

A worker handles the messages of its pipe in order. So its answer to `Confirm` covers all that the core has sent before:
entries, writes of the store, a configuration or hooks.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from wukong.node.workers.feed_messages import Confirm

STUCK_CHECKS: Final = 15
"""Checks without any confirmation after which a worker is ended. Counted, so that a pause of the core ends none."""


@dataclass(slots=True)
class _Worker:
    send: Callable[[Confirm], None]
    end: Callable[[str], None]
    confirmed_number: int
    missed_checks: int = 0


class Confirmations:
    """Numbers the core's requests for a confirmation, and knows the last one that each worker has answered."""

    def __init__(self) -> None:
        self._workers: dict[int, _Worker] = {}
        self._last_number = 0
        self._has_changed = asyncio.Event()

    def add(self, worker: int, send: Callable[[Confirm], None], end: Callable[[str], None]) -> None:
        """Take a worker, which must confirm all later requests. end: ends its process, which leads to `remove`."""
        self._workers[worker] = _Worker(send, end, self._last_number)

    def remove(self, worker: int) -> None:
        """Stop waiting for a worker, once the core ignores its commands and reads."""
        self._workers.pop(worker, None)
        self._has_changed.set()

    def request(self) -> int:
        """Have each worker confirm the messages so far. Returns the number for `is_confirmed`."""
        self._last_number += 1
        for each in self._workers.values():
            each.send(Confirm(self._last_number))
        return self._last_number

    def record_answer(self, worker: int, number: int) -> None:
        if (found := self._workers.get(worker)) is not None:
            found.confirmed_number, found.missed_checks = number, 0
            self._has_changed.set()

    def is_confirmed(self, number: int) -> bool:
        return all(each.confirmed_number >= number for each in self._workers.values())

    async def wait(self) -> None:
        """Wait until each worker has handled the messages so far, or has ended."""
        number = self.request()
        while not self.is_confirmed(number):
            self._has_changed.clear()
            await self._has_changed.wait()

    def end_stuck_workers(self) -> None:
        """Call it once a second. A worker that is behind, but still answers older requests, is not stuck."""
        for each in list(self._workers.values()):
            each.missed_checks += each.confirmed_number < self._last_number
            if each.missed_checks > STUCK_CHECKS:
                each.end("it stopped confirming the messages of the core")
