"""The backend that receives a server's webhook events and the requests of its pre-send hook."""

import asyncio
import gzip
from base64 import b64decode

import msgspec

from benchmarks.servers import BackEnd


class _Event(msgspec.Struct):
    client_msg_no: str
    to_uids: list[str] | None = None
    compress_to_uids: str | None = None


_decode = msgspec.json.Decoder(_Event | list[_Event]).decode


class EventBackEnd(BackEnd):
    """Allows every message, and remembers which messages it has been told about."""

    def __init__(self) -> None:
        super().__init__()
        self.padding_bytes = 0
        """Makes the responses larger."""
        self.seen: dict[str, set[str]] = {}
        """For each client_msg_no, the users that `msg.offline` has listed."""

    def respond(self, writer: asyncio.StreamWriter) -> None:
        body = b'{"allow":true}' + b" " * self.padding_bytes
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(body))
        writer.write(body)

    def receive(self, head: bytes, body: bytes) -> None:
        found = _decode(body)
        for event in found if isinstance(found, list) else [found]:
            packed = event.compress_to_uids
            uids = msgspec.json.decode(gzip.decompress(b64decode(packed))) if packed else event.to_uids
            self.seen.setdefault(event.client_msg_no, set()).update(uids or ())
