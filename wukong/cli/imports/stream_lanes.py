"""Converts message streams of the old server, such as the answer of a language model, to events for the new server."""

from collections.abc import Iterator
from hashlib import blake2b
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from wukong.channel.messages.streams import MAIN_LANE
from wukong.cli.imports.servers import RetryingClient
from wukong.client.errors import ApiRefused

_ENDS: Final = {"closed": "stream.close", "error": "stream.error", "cancelled": "stream.cancel"}


class Lane(msgspec.Struct, frozen=True):
    """One lane of a streamed message on the old server: a part with its own event key, content and status."""

    event_key: str = ""
    status: str = ""
    last_msg_event_seq: int = 0
    snapshot: Any = None  # any: JSON
    end_reason: int = 0
    error: str = ""
    visibility: str | None = None
    """None if the old server has not told it."""

    @property
    def imported_visibility(self) -> str:
        """A lane of unknown visibility is hidden, unless it is the message's text, which every history shows."""
        if self.event_key in ("", MAIN_LANE):
            return self.visibility or ""
        # Without "public", a lane that an earlier pass has hidden would stay hidden.
        return "private" if self.visibility is None else self.visibility or "public"

    def to_events(self) -> Iterator[dict[str, Any]]:
        """Yield the /message/event requests that recreate the lane's content and end on the new server."""
        if self.snapshot is not None:
            # With the digest as event id, the server ignores a repeated snapshot, and a newer one replaces it.
            snapshot_id = blake2b(msgspec.json.encode([self.snapshot, self.visibility]), digest_size=8).hexdigest()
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

    @property
    def has_unknown_visibility(self) -> bool:
        return any(lane.visibility is None for lane in self.events or ())

    def to_events(self) -> Iterator[dict[str, Any]]:
        """Yield the events that recreate the message stream, in their original order."""
        for lane in sorted(self.events or (), key=lambda lane: lane.last_msg_event_seq):
            for event in lane.to_events():
                yield {"event_key": lane.event_key, "visibility": lane.imported_visibility, **event}
        if self.completed:
            yield {"event_id": "finish", "event_type": "stream.finish"}


class _EventPage(msgspec.Struct, frozen=True):
    """Response of /message/eventsync, which has the last stored event of each lane."""

    data: Lanes


async def add_visibilities(server: RetryingClient, message: dict[str, Any], lanes: Lanes) -> Lanes:
    """Add the visibility of each lane, which the history omits. `message` has the request fields that name the message.

    Early builds of v3 lack the endpoint, and v2 omits an open lane that has only had deltas.
    """
    try:
        page = await server.post(_EventPage, "/message/eventsync", {**message, "include_private": 1})
    except ApiRefused as refusal:
        if refusal.http_status != 404:
            raise
        return lanes
    known = {event.event_key: event.visibility or "" for event in page.data.events or ()}
    return replace(lanes, events=[replace(lane, visibility=known.get(lane.event_key)) for lane in lanes.events or ()])
