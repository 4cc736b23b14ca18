"""Stored rows of streamed messages: the stream, and its lanes (named parts, such as the main text)."""

import msgspec

from wukong.channel.schema.field_types import U32, U63, Byte, EventText, Signed, Text

CLOSED = "closed"
ERROR = "error"
CANCELLED = "cancelled"


class MessageStream(msgspec.Struct, array_like=True, gc=False):
    """Stored state of one streamed message: last event seq, number of lanes, sender, and whether it is finished."""

    seq: U63 = 0
    """Seq of the last stored event."""
    lanes: U32 = 0
    finished: bool = False
    from_uid: Text = ""
    """Sender, for events that name none."""
    message_id: Signed = 0
    """For events that name none."""


class Lane(msgspec.Struct, array_like=True, gc=False):
    """Stored state of one lane (named part) of a streamed message, after its last stored event."""

    status: Text = ""
    """"open" after a delta, "closed", "error" or "cancelled" after a final event, "" before."""
    seq: U63 = 0
    """0 if there is no stored event."""
    event_id: Text = ""
    event_type: Text = ""
    visibility: Text = ""
    occurred_at: Signed = 0
    end_reason: Byte = 0
    error: EventText = ""
    snapshot_fields: bytes = b""
    """Fields of a text's snapshot beside the text (a JSON object), or empty."""

    @property
    def ended(self) -> bool:
        return self.status in (CLOSED, ERROR, CANCELLED)
