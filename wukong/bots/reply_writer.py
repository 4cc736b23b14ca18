"""Writes a bot's answer to the log: as one message, or as a message stream."""

import secrets
from typing import Final

import msgspec
from msgspec.structs import replace

from wukong.bots.question import reply_client_msg_no
from wukong.bots.response_parser import BadResponse, parse_text
from wukong.channel.commands import (
    EVENT_CLOSE,
    EVENT_DELTA,
    EVENT_ERROR,
    EVENT_FINISH,
    EVENT_SNAPSHOT,
    EVENT_TYPES,
    AnswerQuestion,
    Command,
    PostEvent,
)
from wukong.channel.integrations import bot_queue
from wukong.channel.integrations.bot_queue import Question
from wukong.channel.messages.bot_answers import encode_text, unfinished_answer, written_text
from wukong.channel.messages.streams import FINISH_LANE, MAIN_LANE
from wukong.channel.permissions import SUCCESS
from wukong.channel.schema.ids import shown_id
from wukong.channel.schema.replies import EVENT_LATE
from wukong.channel.schema.replies import Reply as LogReply
from wukong.errors import TooMuchToWrite, Unavailable
from wukong.limits import KIB, MAX_BOT_TEXT_BYTES
from wukong.node.node import Node
from wukong.protocol.reasons import reason_text

CHUNK_CHARS: Final = 32 * KIB
"""Longer chunks of text are split into several events."""
CUT_OFF: Final = "the bot may no longer write in this chat"
INTERRUPTED: Final = "its answer was interrupted"
_EMPTY_TEXT = encode_text("")


class AlreadyAnswered(Exception):
    """The question needs no answer any more: it has one, or the answer was deleted while it was streamed."""


class ReplyRefused(BadResponse):
    """The answer was refused for good, for example because the bot may not write in the channel."""


class ReplyWriter:
    """Stores a bot's answer to one message in the log, whole or streamed in chunks.

    All methods raise WukongError while the slot is unavailable, and BadResponse if the answer is refused.
    """

    def __init__(self, node: Node, slot: int, uid: str, question: Question) -> None:
        self._node = node
        self._slot = slot
        self.uid = uid
        self.question = question
        self.client_msg_no = reply_client_msg_no(uid, question.id)
        # Users can already see a part of the answer.
        self.is_started = False
        self._text: list[str] = []
        self._size = 0

    @property
    def text(self) -> str:
        return "".join(self._text)

    async def send_whole(self, payload: bytes) -> None:
        """Store a bot's whole answer as one message, which completes the stream if an earlier attempt began one."""
        try:
            if self._has_message():
                await self._complete(payload, parse_text(payload))
            else:
                await self._answer(payload)
        except TooMuchToWrite as refusal:
            await self.finish()
            raise ReplyRefused(refusal.text) from None

    def buffer(self, text: str) -> None:
        """Collect a chunk of a bot's streamed text in memory without showing it. Raises BadResponse if too long."""
        self._size += len(text.encode())
        if self._size > MAX_BOT_TEXT_BYTES:
            raise BadResponse(f"its answer has more than {MAX_BOT_TEXT_BYTES} bytes")
        self._text.append(text)

    async def stream(self, text: str) -> None:
        """Write a chunk of a bot's streamed text to the log, so that users see it at once.

        The first chunk creates the message."""
        self.buffer(text)
        if not self.is_started:
            had_message = self._has_message()
            await self._answer(_EMPTY_TEXT, is_partial=True)
            if had_message:
                await self._write(self._snapshot(""))
            self.is_started = True
        if self._is_deleted():
            await self._answer(None)
            raise AlreadyAnswered
        for at in range(0, len(text), CHUNK_CHARS):
            chunk = text[at : at + CHUNK_CHARS]
            await self._write(self._event(EVENT_DELTA, {"kind": "text", "delta": chunk}, text=chunk))

    async def finish(self, error: str = "") -> None:
        """Complete a bot's streamed answer, or close the question without an answer if none was begun.

        `error` says why an answer is incomplete. One that an earlier attempt has left always is."""
        if not self._has_message() or self._is_deleted():
            await self._answer(None)
            return
        written = self._written_text()
        if not self.is_started:
            await self._complete(encode_text(written), None, error or INTERRUPTED)
            return
        text = self.text
        # Late events of an earlier attempt may have changed the text.
        await self._complete(encode_text(text), None if text == written else text, error)

    def _written_text(self) -> str:
        return written_text(self._node.states[self._slot], self.question.channel, self.client_msg_no)

    def _has_message(self) -> bool:
        """Whether the message of the answer exists, possibly created by another node or before a restart."""
        current = bot_queue.find_question(self._node.states[self._slot], self.uid, self.question.id)
        self.question = current or self.question
        return self.question.answer_seq > 0

    def _is_deleted(self) -> bool:
        return self._has_message() and unfinished_answer(self._node.states[self._slot], self.question) is None

    async def _complete(self, payload: bytes, text: str | None, error: str = "") -> None:
        """Store the final payload of a bot's streamed answer and end the stream. `text` replaces the streamed text.

        With None, the streamed text stays. The payload comes first: when clients learn that the stream is finished,
        the history has the whole answer.
        """
        snapshots = [] if text is None else [self._snapshot(text)]
        await self._write(self._command(payload), *snapshots, *self._final_events(error))

    def _final_events(self, error: str) -> list[PostEvent]:
        end = self._event(EVENT_ERROR, {"error": error}, error=error) if error else self._event(EVENT_CLOSE, {})
        return [end, self._event(EVENT_FINISH, {})]

    async def _write(self, *commands: Command) -> None:
        """Continue a streamed answer. If that is refused, end it with the text that users have seen, and raise."""
        try:
            await self._submit(*commands)
        except ReplyRefused:
            answer = replace(self._command(encode_text(self._written_text())), is_cut_off=True)
            await self._submit(answer, *(replace(each, is_checked=False) for each in self._final_events(CUT_OFF)))
            raise

    async def _submit(self, *commands: Command) -> None:
        # All at once, so that a cancellation cannot separate them.
        for reply in [self._node.submit(self._slot, command) for command in commands]:
            self._check(await reply)

    def _snapshot(self, text: str) -> PostEvent:
        """Build the event that replaces all streamed text."""
        shape = b'{"kind":"text"}'
        return self._event(EVENT_SNAPSHOT, {"kind": "text", "text": text}, text=text, content=b"" if text else shape)

    def _event(
        self, kind: int, payload: dict[str, str], *, text: str | None = None, content: bytes = b"", error: str = ""
    ) -> PostEvent:
        channel = self.question.channel
        return PostEvent(
            channel,
            self.client_msg_no,
            FINISH_LANE if kind == EVENT_FINISH else MAIN_LANE,
            secrets.token_hex(8),  # unique, because a repeated event id would be ignored
            EVENT_TYPES[kind],
            kind,
            shown_id(channel, self.uid),
            self.uid,
            occurred_at=self._node.now_ms,
            payload=msgspec.json.encode(payload) if payload else b"",
            text=text,
            content=content,
            error=error,
            # Events that arrive after the answer was deleted are ignored.
            message_seq=self.question.answer_seq,
            is_checked=True,
        )

    def _command(self, payload: bytes | None, *, is_partial: bool = False) -> AnswerQuestion:
        return AnswerQuestion(
            self.uid, self.question.id, payload, self.client_msg_no if payload is not None else "", is_partial
        )

    async def _answer(self, payload: bytes | None, *, is_partial: bool = False) -> None:
        reply = await self._node.submit(self._slot, self._command(payload, is_partial=is_partial))
        self._check(reply)
        if is_partial and reply is not None and reply.duplicate and not reply.message_id:
            raise AlreadyAnswered

    def _check(self, reply: LogReply | None) -> None:
        if reply is None:
            raise Unavailable("the outcome of an answer is not known")
        if reply.reason != SUCCESS and reply.reason != EVENT_LATE:
            raise ReplyRefused(f"{reason_text(reply.reason)} (reason {reply.reason})")
