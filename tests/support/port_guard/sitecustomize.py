"""Keeps Python's sockets away from the default ports of this machine, where a developer's server may run.

Every Python program that a test starts imports this module through PYTHONPATH. An attempt to bind or connect fails
before it reaches the system. It is also appended to a file, because the program may handle the error.
Connections of uvloop and of other languages are not covered: `.ci/run` finds those in the metrics of its server.
"""

import errno
import os
import socket
import sys

ATTEMPTS_VARIABLE = "PORT_GUARD_FILE"
# Those of a single node and of `wukong cluster dev`, and the default of cluster.addr.
DEFAULT_PORTS = {*range(5000, 5500), 11_110}
_LOCAL_HOSTS = ("", "0.0.0.0", "::", "::1", "localhost")


def _is_default_address(address: object) -> bool:
    match address:
        case (str(host), int(port), *_) if port in DEFAULT_PORTS:
            return host in _LOCAL_HOSTS or host.startswith("127.")
    return False


def _guard(method_name: str, error_number: int) -> None:
    """Wrap a method of sockets. An audit hook would slow down every call of `id` and `open`."""
    method = getattr(socket.socket, method_name)

    def guarded(self: socket.socket, address: object) -> object:
        if not _is_default_address(address):
            return method(self, address)
        if path := os.environ.get(ATTEMPTS_VARIABLE):
            with open(path, "a") as attempts:
                attempts.write(f"{method_name} {address} by {' '.join(sys.argv)!r}\n")
        raise OSError(error_number, os.strerror(error_number))

    setattr(socket.socket, method_name, guarded)


_guard("bind", errno.EADDRINUSE)
_guard("connect", errno.ECONNREFUSED)
_guard("connect_ex", errno.ECONNREFUSED)
