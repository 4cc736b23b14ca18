"""Recent edits and deletions of messages, which a gateway applies to the frames that it still has to send.

A search through all sessions for each change would take too long. So changes are kept in a table, and a frame is
checked when it is written or retransmitted. Now and then a sweep checks all waiting frames, and empties the table.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from wukong.constants import EMPTY_PAYLOAD
from wukong.dispatch.gateway import ContentChange
from wukong.limits import MIB
from wukong.protocol.event_frame import SharedEvent
from wukong.protocol.recv_frame import RecvView
from wukong.util.tasks import wait_for_event

SWEEP_INTERVAL_S: Final = 30.0
TABLE_LIMIT_BYTES: Final = 8 * MIB
"""A larger table is swept at once."""
_ENTRY_BYTES: Final = 200


@dataclass(slots=True)
class _LogChanges:
    """The changes of one channel's messages, or of its command messages."""

    by_seq: dict[int, ContentChange] = field(default_factory=dict)
    trim: ContentChange | None = None
    newest_deleted_seq: int = 0

    def find(self, seq: int) -> ContentChange | None:
        return self.trim if self.trim is not None and seq <= self.trim.trimmed_upto else self.by_seq.get(seq)


class ChangedContent:
    """Table of changed messages. Frames need a check only while `tables` is not empty."""

    def __init__(self) -> None:
        self.tables: list[dict[tuple[int, str, bool], _LogChanges]] = []
        """By channel type, channel id and is_cmd. During a sweep, new changes go into a second table."""
        # Size of the table that takes new changes; 0 if there is none.
        self._size_bytes = 0
        self._is_full = asyncio.Event()

    def add(self, change: ContentChange) -> None:
        if not self._size_bytes:
            self.tables.append({})
        log = self.tables[-1].setdefault((change.channel.type, change.channel.id, change.is_cmd), _LogChanges())
        log.by_seq |= dict.fromkeys(change.seqs, change)
        if change.trimmed_upto:
            log.trim = change
        if change.payload is None:
            log.newest_deleted_seq = max(log.newest_deleted_seq, change.trimmed_upto, *change.seqs)
        self._size_bytes += _ENTRY_BYTES * (1 + len(change.seqs)) + len(change.channel.id) + len(change.payload or b"")
        if self._size_bytes > TABLE_LIMIT_BYTES:
            self._is_full.set()

    def update(self, push: RecvView | SharedEvent) -> None:
        """Give a message its present content, or mark the event of a deleted message's stream."""
        if isinstance(push, RecvView):
            self._update_message(push)
        elif push.stream is not None:
            channel_type, channel_id, seq, is_stored = push.stream
            for table in self.tables:
                if (log := table.get((channel_type, channel_id, False))) is not None:
                    change = log.find(seq)
                    is_deleted = change is not None and change.payload is None
                    push.is_deleted |= is_deleted if is_stored else log.newest_deleted_seq >= seq

    def _update_message(self, view: RecvView) -> None:
        message = view.message
        for table in reversed(self.tables) if message.message_seq else ():
            log = table.get((view.channel_type, view.stored_id, view.is_cmd))
            if log is None or (change := log.find(message.message_seq)) is None:
                continue
            if change.payload is None:
                number = message.client_msg_no if change.keeps_client_msg_no else ""
                if not view.is_deleted or number != message.client_msg_no:
                    view.is_deleted = True
                    view.set_content(replace(message, setting=0, topic="", client_msg_no=number), EMPTY_PAYLOAD)
            elif change.payload is not message.payload and not view.is_deleted:
                view.set_content(message, change.payload)
            return

    async def run(self, sweep: Callable[[], Awaitable[None]]) -> None:
        """Empty the table from time to time, until cancelled. sweep: calls `update` for all waiting frames."""
        while True:
            await wait_for_event(self._is_full, SWEEP_INTERVAL_S)
            self._is_full.clear()
            if self.tables:
                self._size_bytes = 0
                await sweep()
                del self.tables[0]
