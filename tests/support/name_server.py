"""Replaces the system's resolver for host names that end in .test, so that a test decides when a lookup ends."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch


class NameServer:
    """Resolves all its names to 127.0.0.1. Those that start with "slow" block until `may_answer` is set."""

    def __init__(self) -> None:
        self.may_answer = threading.Event()
        self.slow_threads: list[threading.Thread] = []
        self._system_lookup = socket.getaddrinfo

    def getaddrinfo(self, host: str | None, *arguments: Any, **options: Any) -> Any:
        if host is not None and host.endswith(".test"):
            if host.startswith("slow"):
                self.slow_threads.append(threading.current_thread())
                self.may_answer.wait()
            host = "127.0.0.1"
        return self._system_lookup(host, *arguments, **options)


@contextmanager
def name_server() -> Iterator[NameServer]:
    server = NameServer()
    with patch.object(socket, "getaddrinfo", server.getaddrinfo):
        try:
            yield server
        finally:
            server.may_answer.set()
