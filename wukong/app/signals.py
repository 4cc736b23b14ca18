"""Signal handling in a thread, so that a stop is limited in time even if the event loop hangs."""

import asyncio
import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable
from typing import Final

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_TERMINAL_CLOSE_S: Final = 0.1
_TERMINAL_POLL_S: Final = 0.25
# How long a shell may need to pass the SIGHUP of its closed terminal on to its jobs.
_HANGUP_DELAY_S: Final = 1.5


class Signals:
    """Receives SIGTERM, SIGINT and SIGHUP for `listen`, and exits the process limit_s after the first stop signal.

    The exit is safe: acknowledged data is in the log. SIGHUP from a terminal that has just closed counts as SIGTERM,
    except under nohup. Create it in the main thread before other threads, which would receive the signals too."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._ends_at = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None
        self._on_signal: Callable[[signal.Signals], None] = lambda number: None
        self._early: list[signal.Signals] = []
        self._lock = threading.Lock()
        self._ends_with_terminal = _has_terminal() and not is_under_nohup()
        signal.pthread_sigmask(signal.SIG_BLOCK, (*STOP_SIGNALS, signal.SIGHUP))
        if is_under_nohup():
            # macOS discards an ignored signal even while it is blocked, so `sigwait` would miss every reload.
            signal.signal(signal.SIGHUP, lambda number, frame: None)
        if self._ends_with_terminal:
            threading.Thread(target=self._watch_terminal, name="terminal", daemon=True).start()
        # A daemon thread, because it never ends.
        threading.Thread(target=self._run, name="signals", daemon=True).start()

    def listen(self, on_signal: Callable[[signal.Signals], None]) -> None:
        """Deliver all signals to on_signal on the running event loop from now on, also those that arrived earlier."""
        with self._lock:
            self._loop, self._on_signal = asyncio.get_running_loop(), on_signal
            for number in self._early:
                self._loop.call_soon(on_signal, number)

    def extend_limit(self, more_s: float) -> None:
        """Postpone the forced exit of a stop by more_s seconds, when the server first waits for load balancers."""
        self._ends_at += more_s

    def _run(self) -> None:
        while True:
            number = signal.Signals(signal.sigwait((*STOP_SIGNALS, signal.SIGHUP)))
            if number == signal.SIGHUP and self._ends_with_terminal:
                time.sleep(_TERMINAL_CLOSE_S)
                if not _has_terminal():
                    number = signal.SIGTERM
            if number in STOP_SIGNALS and not self._ends_at:
                self._ends_at = time.monotonic() + self._limit_s
                threading.Thread(target=self._exit_at_limit, name="stop-limit", daemon=True).start()
            with self._lock:
                if self._loop is None:
                    self._early.append(number)
                    continue
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    self._loop.call_soon_threadsafe(self._on_signal, number)

    def _watch_terminal(self) -> None:
        """Notice that the server has outlived its terminal, as after `disown`. SIGHUP then comes from an operator."""
        while _has_terminal():
            time.sleep(_TERMINAL_POLL_S)
        time.sleep(_HANGUP_DELAY_S)
        self._ends_with_terminal = False

    def _exit_at_limit(self) -> None:
        while (left_s := self._ends_at - time.monotonic()) > 0:
            time.sleep(left_s)
        with contextlib.suppress(OSError):  # the terminal is closed
            os.write(2, b"wukong: the shutdown hangs; the node will recover from its Raft log at the next start\n")
        os._exit(0)


def is_under_nohup() -> bool:
    """Whether this process was started with SIGHUP ignored. Call it before a handler is installed."""
    return signal.getsignal(signal.SIGHUP) == signal.SIG_IGN


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:
        return False
    return True
