"""Records which code of a server reads the simulated disk. Python imports this file if it is on the PYTHONPATH.

Each process keeps writing its totals to a file in the folder READ_TRACE_FOLDER. The server may be of another commit, so
this file assumes little about the methods of the store and their arguments.
"""

import ctypes
import functools
import json
import os
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

_METHODS = ("get", "get_many", "scan", "first_keys")
_SLOT_PREFIX_BYTES = 6
_CALLERS_COUNT = 4
_SAVE_INTERVAL_S = 0.2

_totals = {"reads": Counter[str](), "loop_waits": Counter[str]()}


def kind_of_rows(keys: object) -> str:
    """The first key's prefix in row_keys.py. keys: a key, or nested sequences that begin with one."""
    while isinstance(keys, list | tuple) and keys:
        keys = keys[0]
    if not isinstance(keys, bytes):
        return "?"
    key = keys[_SLOT_PREFIX_BYTES:]
    return repr(key[: 2 if key.startswith(b"C") else 1])[2:-1]


def list_callers() -> list[str]:
    """The server's functions on the stack, innermost first, without those of the store."""
    names = []
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module.startswith("wukong.") and not module.startswith("wukong.store."):
            names.append(frame.f_code.co_name)
        frame = frame.f_back
    return names


def describe_read(method_name: str, keys: object) -> str:
    callers = list_callers()
    if threading.current_thread() is not threading.main_thread():
        place = "thread"
    else:
        place = "apply" if "apply" in callers else "loop"
    return f"{place:7}{method_name:11}{kind_of_rows(keys):3}{' < '.join(callers[:_CALLERS_COUNT])}".rstrip()


def trace(method: Callable[..., Any]) -> Callable[..., Any]:
    # PyDLL keeps the GIL during a call, so that tracing causes no switches between threads.
    library = ctypes.PyDLL(None)
    count_reads, count_loop_waits = library.slow_disk_thread_reads, library.slow_disk_thread_loop_waits

    @functools.wraps(method)
    def traced(store: object, *arguments: object, **named: object) -> Any:
        reads_before, loop_waits_before = count_reads(), count_loop_waits()
        try:
            return method(store, *arguments, **named)
        finally:
            reads, loop_waits = count_reads() - reads_before, count_loop_waits() - loop_waits_before
            if reads or loop_waits:
                description = describe_read(method.__name__, arguments)
                _totals["reads"][description] += reads
                _totals["loop_waits"][description] += loop_waits

    return traced


def keep_saving(path: Path) -> None:
    draft = path.with_suffix(".new")
    while True:
        time.sleep(_SAVE_INTERVAL_S)
        draft.write_text(json.dumps({name: dict(counts) for name, counts in _totals.items()}))
        draft.replace(path)


def install(folder: Path) -> None:
    from wukong.store.rocks import RocksStore

    for name in _METHODS:
        setattr(RocksStore, name, trace(getattr(RocksStore, name)))
    threading.Thread(target=keep_saving, args=(folder / f"trace-{os.getpid()}.json",), daemon=True).start()


if folder_name := os.environ.get("READ_TRACE_FOLDER"):
    install(Path(folder_name))
