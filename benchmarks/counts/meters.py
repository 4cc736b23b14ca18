"""The meters, one for each unit. The loop resumes a meter while the nodes work, and pauses it for the clients."""

import cProfile
import ctypes
import itertools
import re
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from types import CodeType, FrameType
from typing import Any, Protocol

from benchmarks.counts.lockstep import Switch, Timer
from benchmarks.counts.plan import Unit
from wukong.store.rocks import RocksStore

SAMPLE_INTERVAL_S = 0.001
_SLOT_PREFIX_BYTES = 6

Amounts = dict[str, dict[str, float]]
"""By unit, then by function, kind of row or call stack."""


class Meter(Switch, Protocol):
    def take(self) -> Amounts:
        """Return what was measured, and begin again at zero."""


@cache
def _import_path(filename: str) -> str:
    folders = [folder for folder in sys.path if filename.startswith(folder + "/")]
    return filename.removeprefix(max(folders, key=len, default="") + "/")


def name_function(code: CodeType | str) -> str:
    """A name that is the same in every checkout. code: a text for a built-in function."""
    if isinstance(code, str):
        return re.sub(" at 0x[0-9a-f]+", "", code)
    return f"{_import_path(code.co_filename)}:{code.co_qualname}"


def _walk_stack(frame: FrameType | None) -> Iterator[CodeType]:
    while frame is not None:
        yield frame.f_code
        frame = frame.f_back


class Reads:
    """Counts look-ups and scans of the store, by reader, kind of row and result. Create it before the nodes."""

    def __init__(self) -> None:
        self._counts = defaultdict[str, float](float)
        self._is_on = False
        self._observe("get", self._count_look_up)
        self._observe("get_many", lambda keys, rows: list(map(self._count_look_up, keys, rows, strict=True)))
        self._observe("scan", lambda start, _: self._count(start, "scan"))
        self._observe("first_keys", self._count_seeks)

    def _observe(self, method: str, count: Callable[[Any, Any], object]) -> None:
        read = getattr(RocksStore, method)

        def read_and_count(store: RocksStore, first: object, *arguments: object, **options: object) -> object:
            result = read(store, first, *arguments, **options)
            if self._is_on:
                count(first, result)
            return result

        setattr(RocksStore, method, read_and_count)

    def _count_look_up(self, key: bytes, row: bytes | None) -> None:
        self._count(key, "absent" if row is None else "found")

    def _count_seeks(self, runs: list[tuple[bytes, int]], _: object) -> None:
        for start, _ in runs:
            self._count(start, "scan")

    def _count(self, key: bytes, result: str) -> None:
        frame: FrameType | None = sys._getframe()
        while frame is not None and frame.f_code.co_name != "apply_pack":
            frame = frame.f_back
        # The kinds are the prefixes in wukong/channel/schema/row_keys.py.
        row = key[_SLOT_PREFIX_BYTES:]
        kind = row[: 2 if row[:1] == b"C" else 1].decode("latin1")
        self._counts[f"{'apply' if frame else 'query'} {kind} {result}"] += 1

    def resume(self) -> None:
        self._is_on = True

    def pause(self) -> None:
        self._is_on = False

    def take(self) -> Amounts:
        counts, self._counts = self._counts, defaultdict(float)
        return {"reads": counts}


class CallsAndReads(Reads):
    """Also counts the calls of Python's and of built-in functions, without those of the benchmark itself."""

    def __init__(self) -> None:
        super().__init__()
        self._profile = cProfile.Profile()

    def resume(self) -> None:
        self._is_on = True
        self._profile.enable()

    def pause(self) -> None:
        self._profile.disable()
        self._is_on = False

    def take(self) -> Amounts:
        counts = defaultdict[str, float](float)
        for entry in self._profile.getstats():
            name = name_function(entry.code)
            if name.startswith("benchmarks/"):
                for callee in entry.calls or ():
                    if isinstance(callee.code, str):
                        counts[name_function(callee.code)] -= callee.callcount
            elif entry.code is not Timer.__init__.__code__:
                counts[name] += entry.callcount
        self._profile.clear()
        return {"calls": {name: count for name, count in counts.items() if count}} | super().take()


class Instructions:
    """Counts machine instructions. The process must run in callgrind, as runner.py starts it."""

    def __init__(self) -> None:
        self._callgrind = ctypes.PyDLL("./callgrind.so")
        self.resume = self.pause = self._callgrind.toggle
        self._dump_numbers = itertools.count(1)

    def take(self) -> Amounts:
        # Only now, because instrumented code would slow the start of the nodes.
        self._callgrind.start()
        self._callgrind.dump()
        [total] = re.findall(r"(?m)^totals: (\d+)", Path(f"callgrind.out.{next(self._dump_numbers)}").read_text())
        return {"instructions": {"all": int(total)}}


class Cpu:
    """Measures the thread's CPU time in microseconds."""

    def __init__(self) -> None:
        self._spent_ns = 0

    def resume(self) -> None:
        self._spent_ns -= time.thread_time_ns()

    def pause(self) -> None:
        self._spent_ns += time.thread_time_ns()

    def _take_us(self) -> float:
        spent_ns, self._spent_ns = self._spent_ns, 0
        return spent_ns / 1_000

    def take(self) -> Amounts:
        return {"cpu": {"all": self._take_us()}}


class Stacks(Cpu):
    """Divides the CPU time among samples of the call stack. A stack's name lists its functions, outermost first."""

    def __init__(self) -> None:
        super().__init__()
        self._samples: list[tuple[list[CodeType], float]] = []
        self._is_on = False
        signal.signal(signal.SIGALRM, self._sample)
        signal.setitimer(signal.ITIMER_REAL, SAMPLE_INTERVAL_S, SAMPLE_INTERVAL_S)

    def resume(self) -> None:
        super().resume()
        self._is_on = True

    def pause(self) -> None:
        self._is_on = False
        super().pause()

    def _sample(self, _: int, frame: FrameType | None) -> None:
        if self._is_on:
            self.pause()
            self._samples.append((list(_walk_stack(frame)), self._take_us()))
            self.resume()

    def take(self) -> Amounts:
        stacks = defaultdict[str, float](float, {"after the last sample": self._take_us()})
        for codes, spent_us in self._samples:
            stacks[";".join(map(name_function, reversed(codes)))] += spent_us
        self._samples.clear()
        return {"stacks": stacks}


METERS: dict[Unit, Callable[[], Meter]] = {
    "calls": CallsAndReads,
    "reads": Reads,
    "instructions": Instructions,
    "cpu": Cpu,
    "stacks": Stacks,
}
