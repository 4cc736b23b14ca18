"""EVENT frames for many receivers, encoded once for WKProto and once for JSON-RPC."""

from typing import NamedTuple

from wukong.protocol import jsonrpc
from wukong.protocol.codec import encode
from wukong.protocol.packets import LATEST_VERSION, Event


def oldest_event_version(*, follows_v3: bool) -> int:
    """The first version of WKProto whose clients get EVENT packets. Older clients fail on the packet type."""
    return 4 if follows_v3 else 5


class StreamedMessage(NamedTuple):
    """The message to which the event of a stream belongs. channel_id: the stored one."""

    channel_type: int
    channel_id: str
    seq: int
    is_stored: bool
    """False if the event precedes its message, which will have `seq` or a higher one."""


class SharedEvent:
    """An EVENT shared by all its receivers. Its id must not be empty, because clients cannot handle that."""

    __slots__ = ("_frame", "_json_text", "is_deleted", "packet", "stream")

    def __init__(self, packet: Event, stream: StreamedMessage | None = None) -> None:
        if not packet.id:
            raise ValueError("an event's id must not be empty")
        self.packet = packet
        self.stream = stream
        self.is_deleted = False
        """Its message was deleted, so it is no longer sent."""
        self._frame = b""
        self._json_text = b""

    def frame(self) -> bytes:
        """Encode the EVENT for WKProto, for clients from `oldest_event_version` on."""
        if not self._frame:
            self._frame = encode(self.packet, LATEST_VERSION)
        return self._frame

    def json_text(self) -> bytes:
        """Encode the EVENT as the JSON-RPC notification `event`."""
        if not self._json_text:
            self._json_text = jsonrpc.encode_event(self.packet)
        return self._json_text
