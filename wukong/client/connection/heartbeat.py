"""Sends a connection's PINGs, and tells a silent server from a slow one (docs/design/python-client.md)."""

import asyncio
import time
from collections.abc import Callable
from typing import Final

from wukong.client.connection.connection import Connection
from wukong.client.connection.json_wire import JsonProtocol
from wukong.client.errors import ConnectionLost
from wukong.limits import HELD_SENDS_BYTES, HELD_SENDS_COUNT, KIB

INTERVAL_S: Final = 25.0
FAILOVER_INTERVAL_S: Final = 2.5
"""The default interval of a client that can move to another node."""
ANSWER_S: Final = 5.0
"""How long the server may take to answer a PING, unless the interval is shorter."""
SILENT_PINGS_COUNT: Final = 2
BACKLOG_PINGS_COUNT: Final = 7
"""The limit at the failover interval while PINGs may wait behind requests. It allows up to 20 s of silence, as the long
interval does for a sender."""
SLOW_BYTES_PER_S: Final = 4_000
"""With `calls`, a PING may wait behind unanswered requests that travel this slowly."""
UPLOAD_BYTES: Final = 4 * KIB
"""Fewer unsent bytes are no sign of a slow link, because they may have been written a moment ago."""
_WAIT_STEPS_COUNT: Final = 5


class Heartbeat:
    """The heartbeat of a client's connections.

    interval_s: the application's choice, if any. can_move: the client may know another node. is_sending: returns
    whether a SEND or a call awaits its answer.
    """

    def __init__(self, interval_s: float | None, *, can_move: bool, is_sending: Callable[[], bool]) -> None:
        self._is_for_failover = can_move and interval_s is None
        if interval_s is None:
            interval_s = FAILOVER_INTERVAL_S if can_move else INTERVAL_S
        self._interval_s = interval_s
        self._answer_s = min(ANSWER_S, interval_s)
        self._is_sending = is_sending

    async def watch(self, connection: Connection) -> None:
        """Send PINGs until too many in a row go unanswered. Then abort the connection and raise ConnectionLost."""
        loop = asyncio.get_running_loop()
        silent_count = 0
        while silent_count < self._silent_pings_limit(connection):
            ping_sent, unsent_bytes = loop.time(), connection.unsent_bytes
            connection.write(connection.wire.ping_frame())
            # A blocked event loop uses up only one step, so the writer and the reader get their turns in the others.
            steps_count = _WAIT_STEPS_COUNT if silent_count else 1
            for _ in range(steps_count):
                await asyncio.sleep(self._answer_s / steps_count)
            if not connection.is_silent_since(ping_sent):
                silent_count = 0
                await self._wait_to_ping(connection, ping_sent + self._interval_s)
            elif UPLOAD_BYTES <= connection.unsent_bytes < unsent_bytes:
                # The PING waits behind an upload that makes progress.
                silent_count = 0
            else:
                silent_count += 1
        connection.abort()
        raise ConnectionLost(
            f"the server has not answered pings or sent data for {loop.time() - connection.last_received:.0f} s"
        )

    def _silent_pings_limit(self, connection: Connection) -> float:
        size_bytes = connection.unanswered_bytes
        upload_s = size_bytes / SLOW_BYTES_PER_S if isinstance(connection.wire, JsonProtocol) else 0.0
        upload_count = upload_s // self._answer_s
        if not self._is_for_failover:
            return SILENT_PINGS_COUNT + upload_count
        if connection.unanswered_sends_count >= HELD_SENDS_COUNT or size_bytes >= HELD_SENDS_BYTES:
            return BACKLOG_PINGS_COUNT + upload_count
        return SILENT_PINGS_COUNT

    async def _wait_to_ping(self, connection: Connection, until: float) -> None:
        """Sleep until the next PING is due, or less if a SEND goes unanswered or the machine was suspended.

        The server may have closed the connection meanwhile, and the loop's clock stood still.
        """
        loop = asyncio.get_running_loop()
        clock_offset = time.time() - loop.time()
        while (now := loop.time()) < until:
            was_sending = self._is_sending()
            await asyncio.sleep(min(self._answer_s, until - now))
            if was_sending and self._is_sending() and connection.is_silent_since(now):
                return
            if time.time() - loop.time() - clock_offset > self._answer_s:
                return
