"""An aiohttp connector that tolerates the odd responses of real back ends.

aiohttp rejects a whole response for one long, repeated or malformed header, and for stray bytes after the body. The
back end has done its work by then, so the response must count. aiohttp's parser therefore gets only the status and the
few headers that the server uses, and has reported them before it meets a fault in the body.
"""

import re
from functools import lru_cache, partial
from typing import Any, Final

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.http import HttpProcessingError

from wukong.limits import KIB, MIB

HEADERS_LIMIT_BYTES: Final = MIB
"""Of a response with more, only the status is read."""
# An unused body is read only to reuse the connection, on the loop that serves clients. Each chunk has two line ends.
_UNUSED_LIMIT_BYTES: Final = 64 * KIB
_UNUSED_LIMIT_LINES: Final = 256

# Not anchored: on a reused connection, the rest of a miscounted body may come first.
_STATUS = re.compile(rb"HTTP/([\d.]+) +(\d{3})\b")
_HEADERS_END = re.compile(rb"\n\r?\n")
_USED_HEADER = re.compile(
    rb"\n(connection|location|content-(?:length|type|encoding)|transfer-encoding|retry-after)"
    rb"[ \t]*:([\t -~\x80-\xff]{0,8000})\r?$",
    re.IGNORECASE | re.MULTILINE,
)


class TolerantConnector(aiohttp.TCPConnector):
    """A TCPConnector whose responses have only the headers of `_USED_HEADER`, however odd the others are."""

    def __init__(self, **options: Any) -> None:  # any: those of TCPConnector
        super().__init__(**options)
        self._factory = partial(TolerantHandler, loop=self._loop)  # type: ignore[assignment]


class TolerantHandler(ResponseHandler):
    """The protocol of a TolerantConnector's connections."""

    # The start of the awaited response. None after its headers, and while no response is awaited.
    _head: bytes | None = None
    # Of the body, by its Content-Length.
    _missing_bytes = 0
    _non_ascii_bytes = 0
    _is_body_unused = False
    _unused_bytes = _unused_lines = 0

    def set_response_params(self, *, is_body_unused: bool = False, **options: Any) -> None:  # any: as ResponseHandler
        """Prepare for the next response. An unused body isn't decompressed, and fails once it is costly to parse."""
        self._head, self._missing_bytes, self._non_ascii_bytes = b"", 0, 0
        self._is_body_unused, self._unused_bytes, self._unused_lines = is_body_unused, 0, 0
        if is_body_unused:
            options["auto_decompress"] = False
        super().set_response_params(**options)

    def data_received(self, data: bytes) -> None:
        while data and self._head is not None:
            data = self._read_head(self._head + data, searched_bytes=len(self._head))
        if self._head is not None:
            return
        if self._is_body_unused and self._is_reading_body():
            self._unused_bytes += len(data)
            self._unused_lines += data.count(b"\r\n")
            if self._unused_bytes > _UNUSED_LIMIT_BYTES or self._unused_lines > _UNUSED_LIMIT_LINES:
                self._fail_body()
                return
        super().data_received(self._correct_length(data) if self._missing_bytes else data)
        if isinstance(self.exception(), HttpProcessingError):
            # After an invalid chunk aiohttp closes the connection, but leaves the reader of the body waiting.
            self._fail_body()

    def _read_head(self, data: bytes, searched_bytes: int) -> bytes:
        """Pass the status and headers to the parser once they are complete. Returns what is left to parse."""
        data = self._head = data.lstrip()
        first_line, has_ended, _ = data.partition(b"\n")
        is_too_long = len(data) > HEADERS_LIMIT_BYTES
        if (status := _STATUS.search(first_line)) is None:
            if has_ended or is_too_long:
                self.set_exception(HttpProcessingError())
                self._head = None
            return b""
        end = _HEADERS_END.search(data, max(0, searched_bytes - 2))
        if end is None and not is_too_long:
            return b""
        if end is not None and status[2].startswith(b"1") and status[2] != b"101":
            self._head = b""  # an interim response, such as 100 Continue
            return data[end.end() :]
        self._head = None
        head, self._missing_bytes = _build_head(
            status.groups(), *_USED_HEADER.findall(data, 0, end.end() if end else 0)
        )
        body = data[end.end() :] if end else b""
        if end and len(body) == self._missing_bytes:
            # The usual case takes one step of the parser.
            self._missing_bytes = 0
            return head + body
        super().data_received(head)
        if end is None:
            self._fail_body()
        return body

    def _correct_length(self, data: bytes) -> bytes:
        """Extend a body whose Content-Length counts characters instead of bytes. Returns the data for the parser."""
        self._non_ascii_bytes += len(data) - len(data.decode("ascii", "ignore"))
        excess_bytes = len(data) - self._missing_bytes
        self._missing_bytes = max(0, -excess_bytes)
        if 0 < excess_bytes <= self._non_ascii_bytes and self._payload is not None and not self._payload.is_eof():
            # The parser counts only what passes through it.
            self._payload.feed_data(data[:excess_bytes])
            return data[excess_bytes:]
        return data

    def _is_reading_body(self) -> bool:
        return self._payload is not None and not self._payload.is_eof()

    def _fail_body(self) -> None:
        if self._payload is not None and not self._payload.is_eof():
            self._payload.set_exception(aiohttp.ClientPayloadError())
            self.abort()


@lru_cache(maxsize=16)
def _build_head(status: tuple[bytes, bytes], *used_headers: tuple[bytes, bytes]) -> tuple[bytes, int]:
    """Write a response's status and headers without values that aiohttp rejects.

    Returns them and the declared length of an uncompressed body, else 0."""
    headers = {name.lower(): value.strip() for name, value in used_headers}
    length = headers.pop(b"content-length", b"")
    if b"chunked" in headers.pop(b"transfer-encoding", b"").lower():
        headers[b"transfer-encoding"] = b"chunked"
    elif length.isdigit() and len(length) < 19:
        headers[b"content-length"] = length
    if (encoding := headers.pop(b"content-encoding", b"").lower()) in (b"gzip", b"deflate"):
        headers[b"content-encoding"] = encoding
    version, code = status
    lines = [b"HTTP/1.%d %s -" % (version != b"1.0", code), *map(b": ".join, headers.items()), b"", b""]
    return b"\r\n".join(lines), 0 if b"content-encoding" in headers else int(headers.get(b"content-length", 0))
