"""Lets SIGTERM stop a command that is process 1, as in a container."""

import os
import signal


def handle_sigterm_as_init() -> None:
    """Make SIGTERM end this process if it is process 1. Call it first at start.

    The kernel ignores signals to process 1 that have no handler."""
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(128 + number))
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
