"""Tracks the client's SEND packets until their SENDACK arrives.

They survive reconnects and are sent again with the same client_seq and client_msg_no, which the server deduplicates by.
A SEND whose caller timed out is kept too, because a late SENDACK still gives the seq of the message.
"""

import asyncio
from collections.abc import Iterable
from itertools import chain
from typing import Final, NamedTuple

from wukong.client.message import Sent
from wukong.protocol.packets import Send

ABANDONED_LIMIT_COUNT: Final = 1_000
"""Timed-out SENDs kept. An own message that is evicted may be delivered to its sender by sync."""
CLIENT_SEQ_END: Final = 1 << 32


class PendingSend(NamedTuple):
    """A SEND packet that awaits its SENDACK, and the future that its caller waits on."""

    packet: Send
    """Not encrypted yet: each connection has its own key."""
    answer: asyncio.Future[Sent]
    """Resolved by the SENDACK."""


class PendingSends:
    """SENDs that await their SENDACK. Unbounded: the caller limits the number of SENDs in flight."""

    def __init__(self) -> None:
        self._pending: dict[int, PendingSend] = {}
        self._abandoned: dict[int, PendingSend] = {}
        self._client_seq = 0

    def __len__(self) -> int:
        return len(self._pending)

    def unanswered(self) -> Iterable[PendingSend]:
        """Return the SENDs to repeat after a reconnect, oldest first."""
        return self._pending.values()

    def next_client_seq(self) -> int:
        self._client_seq = self._client_seq % (CLIENT_SEQ_END - 1) + 1
        return self._client_seq

    def add(self, send: PendingSend) -> None:
        self._pending[send.packet.client_seq] = send

    def pop(self, client_seq: int) -> PendingSend | None:
        """Remove and return the SEND that a SENDACK belongs to, or None if it is unknown."""
        return self._pending.pop(client_seq, None) or self._abandoned.pop(client_seq, None)

    def abandon(self, send: PendingSend) -> None:
        """Stop repeating a SEND whose caller timed out or was cancelled, but remember it for a late SENDACK.

        Does nothing if the SEND was answered.
        """
        if self._pending.pop(send.packet.client_seq, None) is None:
            return
        self._abandoned[send.packet.client_seq] = send
        if len(self._abandoned) > ABANDONED_LIMIT_COUNT:
            del self._abandoned[next(iter(self._abandoned))]

    def fail(self, error: Exception) -> None:
        """Raise `error` in every caller that waits for a SENDACK, when the client ends."""
        for send in self._pending.values():
            if not send.answer.done():
                send.answer.set_exception(error)
        self._pending.clear()
        self._abandoned.clear()

    def contains(self, client_msg_no: str) -> bool:
        """Whether a message is an own SEND without a SENDACK yet, so that the client does not deliver it to itself."""
        unanswered = chain(self._pending.values(), self._abandoned.values())
        return any(send.packet.client_msg_no == client_msg_no for send in unanswered)
