"""Parses and resolves addresses of nodes."""

import asyncio
import socket
import threading
from concurrent.futures import Future
from contextlib import suppress
from ipaddress import IPv6Address, ip_address

MAX_ADDRESS_CHARS = 255

_running_lookups: dict[str, Future[list[str]]] = {}  # by host name


def split_address(text: str) -> tuple[str, int] | None:
    """Parse host:port or [host]:port. Returns None if it is malformed or longer than MAX_ADDRESS_CHARS."""
    host, _, port = text.rpartition(":")
    host = host.strip("[]")
    # isdigit() accepts digits of other scripts, some of which int() does not.
    if len(text) > MAX_ADDRESS_CHARS or not host or not (port.isascii() and port.isdigit() and len(port) <= 5):
        return None
    return (host, int(port)) if 0 < int(port) <= 65_535 else None


def is_loopback(host: str) -> bool:
    """Whether a numeric IP address is a loopback address. False for host names."""
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped.is_loopback
    return address.is_loopback


async def resolve(host: str) -> list[str]:
    """Numeric IP addresses of a host name, without duplicates. Only the system's resolver limits the time.

    An empty host stands for all interfaces. Raises OSError or UnicodeError.

    A lookup cannot be cancelled, so slow names would occupy all threads of a pool, and delay the exit of the process.
    Instead, each name has at most one daemon thread, whose result all waiting callers share."""
    with suppress(ValueError):
        return [str(ip_address(host))]
    lookup = _running_lookups.get(host)
    if lookup is None:
        lookup = _running_lookups[host] = Future()
        lookup.set_running_or_notify_cancel()  # so that a cancelled caller does not cancel it for the others
        try:
            threading.Thread(target=_run_lookup, args=(host, lookup), name=f"lookup of {host}", daemon=True).start()
        except RuntimeError as error:
            del _running_lookups[host]
            raise OSError(f"cannot look up {host}: {error}") from error
    return await asyncio.wrap_future(lookup)


def _run_lookup(host: str, lookup: Future[list[str]]) -> None:
    try:
        found = socket.getaddrinfo(host or None, 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except Exception as error:
        del _running_lookups[host]
        lookup.set_exception(error)
    else:
        del _running_lookups[host]
        lookup.set_result(list(dict.fromkeys(str(address[0]) for *_, address in found)))
