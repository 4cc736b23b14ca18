"""Converts message streams of the old server, such as the answer of a language model, to events for the new server."""

from collections.abc import Iterator
from hashlib import blake2b
from typing import Any, Final

import msgspec

_ENDS: Final = {"closed": "stream.close", "error": "stream.error", "cancelled": "stream.cancel"}


class Lane(msgspec.Struct, frozen=True):
    """One lane of a streamed message on the old server: a part with its own event key, content and status."""

    event_key: str = ""
    status: str = ""
    last_msg_event_seq: int = 0
    snapshot: Any = None  # any: JSON
    end_reason: int = 0
    error: str = ""

    def to_events(self) -> Iterator[dict[str, Any]]:
        """Yield the /message/event requests that recreate the lane's content and end on the new server."""
        if self.snapshot is not None:
            # With the digest as event id, the server ignores a repeated snapshot, and a newer one replaces it.
            snapshot_id = blake2b(msgspec.json.encode(self.snapshot), digest_size=8).hexdigest()
            yield {"event_id": snapshot_id, "event_type": "stream.snapshot", "payload": self.snapshot}
        if self.status in _ENDS:
            reason = {"end_reason": self.end_reason, "error": self.error}
            yield {"event_id": "end", "event_type": _ENDS[self.status], "payload": reason}


class Lanes(msgspec.Struct, frozen=True):
    """The content of a streamed message on the old server, in lanes: one per event key."""

    completed: bool = False
    events: list[Lane] | None = None

    @property
    def has_ended(self) -> bool:
        return self.completed or all(lane.status in _ENDS for lane in self.events or [Lane()])

    @property
    def has_content(self) -> bool:
        return any(lane.snapshot is not None for lane in self.events or ())

    def to_events(self) -> Iterator[dict[str, Any]]:
        """Yield the events that recreate the message stream, in their original order."""
        for lane in sorted(self.events or (), key=lambda lane: lane.last_msg_event_seq):
            for event in lane.to_events():
                yield {"event_key": lane.event_key, **event}
        if self.completed:
            yield {"event_id": "finish", "event_type": "stream.finish"}
