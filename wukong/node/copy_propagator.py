"""Copies versioned data, such as settings and bans, from its home slot to the other slots that need it.

The node that proposed a change propagates it, because it replies when all copies are applied. The leader of the home
slot propagates what is still in the outbox after a while, so nothing is lost in a crash: slots ignore copies that they
already have. At most MAX_COPIES_IN_FLIGHT copies are proposed at once; the others wait in order.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from wukong.channel.commands import DeleteOutboxRecords, encode_command
from wukong.channel.schema.effects import Propagate
from wukong.channel.schema.replies import Reply
from wukong.errors import Unavailable

Propose = Callable[[int, bytes, Callable[[Reply | None], None]], None]

MAX_COPIES_IN_FLIGHT = 128
FINISHED_LIMIT_COUNT = 4_096
"""Versions remembered as copied. For older ones the outbox has to be checked."""
_DELETIONS_PER_COMMAND = 1_000


@dataclass(slots=True, eq=False)
class _PendingVersion:
    """Progress of copying one change of replicated data, such as a ban, from its home slot to the other slots."""

    key: tuple[int, int]
    """(slot, version)"""
    open: int = 0
    """Copies that are not applied yet."""
    ids: dict[int, None] = field(default_factory=dict)
    """Outbox records of this version."""
    waiters: list[asyncio.Future[None]] = field(default_factory=list)
    is_aborted: bool = False


class CopyPropagator:
    """Copies changes such as settings and bans from their home slot to other slots, and lets callers wait for that.

    propose: must not raise; its callback gets None when the node stops.
    """

    def __init__(self, slot_count: int, slot_of: Callable[[str], int], propose: Propose) -> None:
        self._slot_count = slot_count
        self._slot_of = slot_of
        self._propose = propose
        self._pending: dict[tuple[int, int], _PendingVersion] = {}
        self._waiting: deque[tuple[_PendingVersion, int, bytes]] = deque()
        self._in_flight = 0
        self._is_proposing = False
        self._finished: dict[tuple[int, int], None] = {}  # most recent ones, oldest first

    def propagate(self, slot: int, effect: Propagate) -> None:
        """Start copying one change, such as a ban, from its home slot's outbox to the slots that need it."""
        key = slot, effect.version
        pending = self._pending.setdefault(key, _PendingVersion(key))
        if effect.outbox_id in pending.ids:
            return
        pending.ids[effect.outbox_id] = None
        targets = range(self._slot_count) if effect.target == "" else (self._slot_of(effect.target),)
        pending.open += len(targets)
        self._waiting.extend((pending, target, effect.command) for target in targets)
        self._propose_waiting()

    def _propose_waiting(self) -> None:
        if self._is_proposing:
            return
        self._is_proposing = True
        while self._waiting and self._in_flight < MAX_COPIES_IN_FLIGHT:
            pending, target, command = self._waiting.popleft()
            if not pending.is_aborted:
                self._in_flight += 1
                self._propose(target, command, partial(self._handle_reply, pending))
        self._is_proposing = False

    def _handle_reply(self, pending: _PendingVersion, reply: Reply | None) -> None:
        self._in_flight -= 1
        if not pending.is_aborted:
            pending.open -= 1
            if reply is None:
                # The outcome is unknown. The outbox still has the copy, and the caller has to retry.
                pending.is_aborted = True
                self._finish(pending)
            elif pending.open == 0:
                ids = list(pending.ids)
                for start in range(0, len(ids), _DELETIONS_PER_COMMAND):
                    deletion = DeleteOutboxRecords(ids[start : start + _DELETIONS_PER_COMMAND])
                    self._propose(pending.key[0], encode_command(deletion), lambda _: None)
                self._finish(pending)
        self._propose_waiting()

    def _finish(self, pending: _PendingVersion) -> None:
        del self._pending[pending.key]
        if not pending.is_aborted:
            self._finished[pending.key] = None
            if len(self._finished) > FINISHED_LIMIT_COUNT:
                del self._finished[next(iter(self._finished))]
        for waiter in pending.waiters:
            if waiter.done():
                continue
            if pending.is_aborted:
                waiter.set_exception(
                    Unavailable("the change is stored, but may not have taken effect in the whole cluster yet")
                )
            else:
                waiter.set_result(None)

    def is_tracking(self, slot: int, version: int) -> bool:
        """Whether this node is copying a version of a slot's data to other slots, or has recently finished that."""
        return (slot, version) in self._pending or (slot, version) in self._finished

    async def wait_until_copied(self, slot: int, version: int) -> None:
        """Wait until a change that this node is copying from its home slot is applied in all target slots.

        Raises Unavailable if their outcome becomes unknown."""
        pending = self._pending.get((slot, version))
        if pending is None:
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        pending.waiters.append(waiter)
        await waiter

    async def wait_for_all(self, slot: int) -> None:
        """Wait until all changes that this node is now copying from a home slot are applied in their target slots."""
        for version in [version for home, version in self._pending if home == slot]:
            await self.wait_until_copied(slot, version)
