"""Divides the webhooks of the slots that a node leads among its workers. The core sends them while it has none."""

import asyncio
from collections import Counter
from typing import Final, Protocol

from wukong.node.node import Webhooks

_MOVE_TIMEOUT_S: Final = 1.0


class Sender(Protocol):
    """A process that sends webhook events, with the methods of `WebhookSender`."""

    def leadership_changed(self, slot: int, here: bool, /) -> None: ...

    async def pause(self, slot: int, timeout_s: float) -> None: ...


class WebhookShares:
    """Takes the place of the core's sender at its node. Its `run` task must be running.

    own: the core's sender, which has started with `led_slots`."""

    def __init__(self, own: Webhooks, led_slots: list[int]) -> None:
        self._own = own
        self.event_added, self.events_delivered = own.event_added, own.events_delivered
        self._workers: list[Sender] = []
        self._senders: dict[int, Sender] = dict.fromkeys(led_slots, own)
        self._has_changed = asyncio.Event()

    def add(self, worker: Sender) -> None:
        self._workers.append(worker)
        self._has_changed.set()

    def remove(self, worker: Sender, *, is_replaced: bool) -> None:
        """Forget a worker that has ended. is_replaced: others take its slots, because the node goes on."""
        if worker not in self._workers:
            return
        self._workers.remove(worker)
        for slot in [slot for slot, sender in self._senders.items() if sender is worker]:
            del self._senders[slot]
            self.leadership_changed(slot, is_replaced)

    def leadership_changed(self, slot: int, here: bool) -> None:
        if here and slot not in self._senders:
            counts = Counter(self._senders.values())
            sender = self._senders[slot] = min(self._workers, key=counts.__getitem__, default=self._own)
            sender.leadership_changed(slot, True)
        elif not here and slot in self._senders:
            self._senders.pop(slot).leadership_changed(slot, False)
            self._has_changed.set()

    async def pause(self, slot: int, timeout_s: float) -> None:
        if (sender := self._senders.get(slot)) is not None:
            await sender.pause(slot, timeout_s)

    async def run(self) -> None:
        """Until cancelled, move slots so that the workers have equal shares. A pause avoids repeated events."""
        while await self._has_changed.wait():
            self._has_changed.clear()
            while (slot := self._slot_to_move()) is not None:
                sender = self._senders[slot]
                await sender.pause(slot, _MOVE_TIMEOUT_S)
                if self._senders.get(slot) is sender:
                    self.leadership_changed(slot, False)
                    self.leadership_changed(slot, True)

    def _slot_to_move(self) -> int | None:
        if not self._workers:
            return None
        counts = Counter(self._senders.values())
        fewest = min(counts[worker] for worker in self._workers)
        for slot, sender in self._senders.items():
            if sender is self._own or counts[sender] > fewest + 1:
                return slot
        return None
