"""Parses the responses of bots' programs: one payload, or an event stream of text chunks."""

import binascii
import codecs
from base64 import b64decode
from collections.abc import Iterator

import msgspec

from wukong.limits import MIB

LINE_LIMIT_CHARS = MIB
"""In an event stream."""
_DONE = "[DONE]"
# The values of `finish_reason` for an answer that the model's server could not complete.
_FAILURES = ("error", "abort", "network_error", "insufficient_system_resource")


class BadResponse(Exception):
    """The response of a bot's program is invalid or reports an error.

    The text is for operators and contains nothing of the chat."""


class _Answer(msgspec.Struct):
    payload: msgspec.Raw = msgspec.Raw()
    """An object, or any bytes in base64."""


class _Part(msgspec.Struct, frozen=True):
    type: str = ""
    text: str = ""


class _Delta(msgspec.Struct, frozen=True):
    content: str | list[_Part] | None = None

    @property
    def text(self) -> str:
        """The text that a chunk of OpenAI's chat API adds to the answer, without the model's reasoning."""
        if isinstance(self.content, list):
            return "".join(part.text for part in self.content if part.type == "text")
        return self.content or ""


class _Choice(msgspec.Struct, frozen=True):
    delta: _Delta | None = None
    finish_reason: str | None = None


class _Chunk(msgspec.Struct, frozen=True):
    """One streamed chunk of OpenAI's chat API, with the error fields that compatible servers use."""

    choices: list[_Choice] | None = None
    error: msgspec.Raw = msgspec.Raw(b"null")
    object: str = ""

    @property
    def is_error(self) -> bool:
        return (
            self.object == "error"
            or bytes(self.error) != b"null"
            or any(choice.finish_reason in _FAILURES for choice in self.choices or ())
        )


class _Text(msgspec.Struct):
    content: str


_decode_text = msgspec.json.Decoder(_Text).decode
_decode_answer = msgspec.json.Decoder(_Answer).decode
_decode_chunk = msgspec.json.Decoder(_Chunk).decode


def parse_payload(body: bytes) -> bytes | None:
    """Read the payload of the answer in a JSON response; None if the program does not answer. Raises BadResponse."""
    body = body.removeprefix(codecs.BOM_UTF8)
    if not body.strip():
        return None
    try:
        payload = bytes(_decode_answer(body).payload)
        if not payload and msgspec.json.decode(body, type=dict[str, msgspec.Raw]):
            raise ValueError  # the object has other fields only, such as {"content": "hi"}
        if payload in (b"", b"null"):
            return None
        if payload[:1] == b"{":
            return payload
        return b64decode(msgspec.json.decode(payload, type=str), validate=True)
    except (msgspec.MsgspecError, UnicodeDecodeError, binascii.Error, ValueError):
        raise BadResponse('it answers something else than {"payload": {…}}, {"payload": "BASE64"} or {}') from None


def parse_text(payload: bytes) -> str | None:
    """Read the text of a text message's payload; None for any other payload."""
    try:
        return _decode_text(payload).content
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


class EventStreamParser:
    """Extracts the text from an event stream (`text/event-stream`) of plain texts or of OpenAI's chat API."""

    def __init__(self) -> None:
        # The program has sent its last event.
        self.is_finished = False
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._partial_line = ""
        self._data: list[str] = []
        self._event = ""
        # The events are those of OpenAI's chat API.
        self._has_chunks = False

    def feed(self, data: bytes) -> str:
        """Parse further bytes of a bot's event stream and return their text. Raises BadResponse for an error event."""
        *lines, self._partial_line = (self._partial_line + self._decoder.decode(data)).replace("\r\n", "\n").split("\n")
        if len(self._partial_line) > LINE_LIMIT_CHARS:
            raise BadResponse(f"a line of its answer has more than {LINE_LIMIT_CHARS} characters")
        return "".join(text for line in lines for text in self._feed_line(line.removesuffix("\r")))

    def _feed_line(self, line: str) -> Iterator[str]:
        if self.is_finished:
            return
        if not line:
            data, self._data, event, self._event = "\n".join(self._data), [], self._event, ""
            if event == "error":
                raise BadResponse("it reports an error")
            yield self._event_text(data)
            return
        name, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if name == "data":
            self._data.append(value)
        elif name == "event":
            self._event = value

    def _event_text(self, data: str) -> str:
        if data == _DONE:
            self.is_finished = True
            return ""
        if data[:1] != "{":
            return data
        try:
            chunk = _decode_chunk(data)
        except msgspec.MsgspecError:
            chunk = _Chunk()
        if chunk.is_error:
            raise BadResponse("it reports an error")
        if chunk.choices is None:
            # Other JSON may be what a program says, but a model only says it in `choices`.
            return "" if self._has_chunks else data
        self._has_chunks = True
        return "".join(choice.delta.text for choice in chunk.choices[:1] if choice.delta is not None)
