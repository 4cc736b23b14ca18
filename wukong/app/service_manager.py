"""Notifications to systemd: readiness, the line of `systemctl status`, and more time to start. See sd_notify(3)."""

import asyncio
import logging
import os
import socket
from collections.abc import Callable
from typing import Final, Self

from wukong.util.printable import printable

log = logging.getLogger("wukong")

# Opening the database and the log blocks the event loop, and native code can block all other threads too. So one
# extension outlasts the longest such step, and an event loop that hangs for longer still times out.
_EXTENSION_S: Final = 3600
_INTERVAL_S: Final = 1.0
# systemd drops a message of over 4,096 bytes.
_STATUS_LIMIT_CHARS: Final = 900


class ServiceManager:
    """The service manager that has started this process with `Type=notify`. Without an address, nothing is sent.

    address: the path of its datagram socket, or `@` and an abstract name."""

    def __init__(self, address: str = "") -> None:
        self._address = address
        self.is_ready = False
        self._is_ready_sent = False
        self._sent_status = ""
        self._has_warned = False

    @classmethod
    def take_from_environment(cls) -> Self:
        """Read NOTIFY_SOCKET and remove it, so that child processes don't inherit it."""
        return cls(os.environ.pop("NOTIFY_SOCKET", ""))

    def report_ready(self, status: str) -> None:
        """Let `systemctl start` succeed. A later error counts as a crash of the service, not as a failed start."""
        self.is_ready = True
        self.report_status(status)

    def report_status(self, status: str) -> None:
        """Show what the server is doing. Until the server is ready, this also extends the timeout of the start."""
        if not self._address or (self._is_ready_sent and status == self._sent_status):
            return
        lines = [f"STATUS={printable(status)[:_STATUS_LIMIT_CHARS]}"]
        if not self._is_ready_sent:
            lines.append("READY=1" if self.is_ready else f"EXTEND_TIMEOUT_USEC={_EXTENSION_S * 1_000_000}")
        if self._send("\n".join(lines)):
            self._is_ready_sent, self._sent_status = self.is_ready, status

    async def watch(self, status: Callable[[], str]) -> None:
        """Report the server's status until cancelled. This also repeats a message that could not be sent."""
        while self._address:
            await asyncio.sleep(_INTERVAL_S)
            self.report_status(status())

    def _send(self, message: str) -> bool:
        address = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                sender.sendto(message.encode(), address)
        except OSError as error:
            if not self._has_warned:
                log.warning("cannot notify the service manager at %s (NOTIFY_SOCKET): %s", self._address, error)
            self._has_warned = True
            return False
        return True
