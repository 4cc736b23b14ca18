"""The committed entries that wait to be applied, for their turn or for their rows to be read from disk."""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

from wukong.raft.statemachine import Committed
from wukong.raft.trimming import ENTRY_OVERHEAD_BYTES

LOADING_LIMIT_COUNT: Final = 64
"""The most entries whose rows are read at a time. At this limit the disk is behind, and all groups wait."""
EXPECTED_LIMIT_COUNT: Final = 4
"""The most entries of a group whose rows are read before their turn."""

LoadRows = Callable[[Committed], asyncio.Future[Any] | None]
"""Starts to read an entry's rows. Returns a future that must be done within a time limit, or None if there are none."""


class _Held(NamedTuple):
    entry: Committed
    loading: asyncio.Future[Any] | None


class ApplyQueue:
    """Queue of committed entries of all groups, from which the runtime applies a time slice at a time.

    An entry is held while its rows are being read, and so are the later entries of its group. Other groups go on.
    on_loaded: called when the reads of an entry have ended."""

    def __init__(self, load_rows: LoadRows, on_loaded: Callable[[], None]) -> None:
        self._load_rows, self._on_loaded = load_rows, on_loaded
        # An entry passes through these three in this order, or is taken directly from the first.
        self._new: deque[Committed] = deque()
        self._held: dict[int, deque[_Held]] = {}  # by group
        self._released: deque[Committed] = deque()
        self._expected: defaultdict[int, deque[_Held]] = defaultdict(deque)  # by group
        self._loading_count = 0
        self.size_bytes = 0
        """Of all entries, also those that are held. 0 if the queue is empty."""

    @property
    def has_work(self) -> bool:
        """Whether `pop_until` would take or examine an entry."""
        return bool(self._released or (self._new and self._loading_count < LOADING_LIMIT_COUNT))

    def expect(self, entry: Committed) -> None:
        """Start to read the rows of an entry that was just appended, so that the commit and the reads overlap."""
        if len(expected := self._expected[entry.group]) < EXPECTED_LIMIT_COUNT:
            expected.append(_Held(entry, self._load_rows(entry)))

    def add(self, entries: Iterable[Committed]) -> None:
        for entry in entries:
            self._new.append(entry)
            self.size_bytes += ENTRY_OVERHEAD_BYTES + len(entry.data)

    def pop_until(self, monotonic: Callable[[], float], deadline: float, taken: list[Committed]) -> Iterator[Committed]:
        """Yield entries for applying until the deadline, and append each to `taken`. Examines at least one entry."""
        while self.has_work:
            entry = self._released.popleft() if self._released else self._take_or_hold(self._new.popleft())
            if entry is not None:
                self.size_bytes -= ENTRY_OVERHEAD_BYTES + len(entry.data)
                taken.append(entry)
                yield entry
            if monotonic() >= deadline:
                return

    def _take_or_hold(self, entry: Committed) -> Committed | None:
        # Also behind a held entry, so that the reads of a group's entries overlap.
        loading = self._find_or_start_loading(entry)
        if loading is None and entry.group not in self._held:
            return entry
        self._held.setdefault(entry.group, deque()).append(_Held(entry, loading))
        if loading is not None:
            self._loading_count += 1
            loading.add_done_callback(lambda _: self._end_loading(entry.group))
        return None

    def _find_or_start_loading(self, entry: Committed) -> asyncio.Future[Any] | None:
        expected = self._expected[entry.group]
        while expected and expected[0].entry.index <= entry.index:
            appended, loading = expected.popleft()
            # Another leader may have replaced it.
            if (appended.index, appended.term) == (entry.index, entry.term):
                return None if loading is None or loading.done() else loading
        return self._load_rows(entry)

    def _end_loading(self, group: int) -> None:
        self._loading_count -= 1
        self._release(group)
        self._on_loaded()

    def _release(self, group: int) -> None:
        """Release a group's held entries up to the first one whose rows are still being read."""
        held = self._held.get(group)
        while held and (held[0].loading is None or held[0].loading.done()):
            self._released.append(held.popleft().entry)
        if not held:
            self._held.pop(group, None)

    def discard_group(self, group: int) -> None:
        """Remove the entries of one group, because a snapshot replaces them."""
        discarded = [each.entry for each in self._held.pop(group, ())]
        discarded += (entry for entry in (*self._released, *self._new) if entry.group == group)
        self.size_bytes -= sum(ENTRY_OVERHEAD_BYTES + len(entry.data) for entry in discarded)
        self._released = deque(entry for entry in self._released if entry.group != group)
        self._new = deque(entry for entry in self._new if entry.group != group)
