"""Moves HTTP connections between the processes of a node, so that each request is served where its route is.

A connection moves between two requests, with the first bytes of the next one. So the process that answers has the
client's own socket: its address, the age of the request, and whether the client still waits.
"""

from typing import Final, Protocol

from aiohttp import web


class Handover(Protocol):
    """The other processes, as the HTTP server of one sees them."""

    def wants(self, data: bytes) -> bool:
        """Whether another process should serve the request that begins with these bytes."""
        ...

    def take(self, file_number: int, data: bytes) -> bool:
        """Pass on a copy of the connection's socket. False if that is not possible at the moment."""
        ...


HANDOVER: Final[web.AppKey[Handover]] = web.AppKey("handover")
