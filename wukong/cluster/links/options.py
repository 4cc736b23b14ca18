"""Limits and timeouts of links."""

import msgspec

from wukong.limits import KIB, MIB, SECOND_MS

LOG_INTERVAL_S = 10.0
"""The same problem is logged at most once in this time. The next line says how many were left out."""


class LinkOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Limits and timeouts of links. Timeouts are checked every tick_ms, so they may be late by up to one tick."""

    slow_lookup_ms: int = SECOND_MS
    """A DNS lookup that takes longer is logged, and continues."""
    connect_timeout_ms: int = 2 * SECOND_MS
    """From the end of the DNS lookup to the open TCP connection."""
    handshake_timeout_ms: int = 2 * SECOND_MS
    """From the open TCP connection to the end of the handshake."""
    ping_ms: int = SECOND_MS
    """A ping is sent when nothing else was sent for this long."""
    silence_ms: int = 4 * SECOND_MS
    """A connection closes when no complete frame arrives for this long. More than twice ping_ms. A frame in progress
    gets extra time at min_bytes_per_s."""
    backoff_min_ms: int = 50
    """Pause before the first retry. It doubles with each failure, up to backoff_max_ms, and half of it is jitter."""
    backoff_max_ms: int = SECOND_MS
    """A link that lasted this long resets the pause."""
    stop_flush_ms: int = 200
    """How long `stop` writes queued messages."""
    tick_ms: int = 250

    message_limit_bytes: int = 16 * MIB
    """Size of an encoded message. `send` refuses a larger one, and receiving one closes the connection."""
    node_info_limit_bytes: int = 64 * KIB
    """Size of an encoded node info, and of every frame from an unknown node."""
    frame_bytes: int = 64 * KIB
    """Messages are combined into frames of up to this size; a larger message gets its own frame. The receiver processes
    a frame in one iteration of its event loop."""
    queue_limit_bytes: int = 64 * MIB
    """Queued messages per peer that are not encrypted yet. Above it `send` returns False."""
    slice_bytes: int = 4 * MIB
    """Messages that are encrypted for one peer in one iteration of the event loop."""
    transport_bytes: int = MIB
    """Encrypted data that may wait in the socket's write buffer before encryption pauses."""
    min_bytes_per_s: int = MIB
    """Lowest transfer rate at which a large frame does not count as silence."""
    half_open_limit: int = 256
    """Accepted connections without a completed handshake. Above the limit the oldest is closed."""

    def ticks(self, time_ms: int) -> int:
        """Convert a time to ticks, rounded up."""
        return -(-time_ms // self.tick_ms)


BACKLOG_COUNT = 64
"""Connections that the kernel queues. A quarter of half_open_limit, because connections accepted in one iteration of
the event loop must not evict an honest handshake, which takes three."""
