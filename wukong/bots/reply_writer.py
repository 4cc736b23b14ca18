"""Writes a bot's answer to the log: as one message, or as a message stream."""

import asyncio
import secrets
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from wukong.bots.question import reply_client_msg_no
from wukong.bots.response_parser import BadResponse, CutOff, parse_text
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
from wukong.errors import Unavailable
from wukong.limits import KIB, MAX_BOT_TEXT_BYTES
from wukong.node.node import Node
from wukong.protocol.reasons import reason_text

CHUNK_CHARS: Final = 32 * KIB
"""Longer chunks of text are split into several events."""
FORBIDDEN: Final = "the bot may no longer write in this chat"
INTERRUPTED: Final = "its answer was interrupted"
OMISSION: Final = "[…]"
"""Stands for the missing part of an answer that has no text, or that cannot carry an error."""
_EMPTY_TEXT = encode_text("")


class AlreadyAnswered(Exception):
    """The question needs no answer any more: it has one, or the answer was deleted while it was streamed."""


class ReplyRefused(BadResponse):
    """The answer was refused for good, for example because the bot may not write in the channel."""


class ReplyWriter:
    """Stores a bot's answer to one message in the log, whole or streamed in chunks.

    Its methods raise ReplyRefused if the answer is refused. Those that end an answer raise WukongError while the slot
    takes no changes, and can be called again.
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
        # The end of the text, which the log has not taken yet.
        self._unwritten = ""

    @property
    def text(self) -> str:
        return "".join(self._text)

    async def send_whole(self, payload: bytes) -> None:
        """Store a bot's whole answer as one message, which completes the stream if an earlier attempt began one."""
        if self._has_message():
            await self._complete(payload, parse_text(payload))
        else:
            await self._answer(payload)

    def buffer(self, text: str) -> None:
        """Collect a chunk of a bot's streamed text in memory without showing it.

        Over the limit, it keeps what fits and raises CutOff."""
        data, room_bytes = text.encode(), MAX_BOT_TEXT_BYTES - self._size
        self._size += len(data)
        self._text.append(data[:room_bytes].decode(errors="ignore"))
        if len(data) > room_bytes:
            raise CutOff(f"the bot's answer exceeds the limit of {MAX_BOT_TEXT_BYTES} bytes")

    async def stream(self, text: str) -> None:
        """Write a chunk of a bot's streamed text to the log, so that users see it at once. Raises as `buffer` does.

        The first chunk creates the message. A chunk that the log does not take now is written with the next one."""
        self.buffer(text)
        self._unwritten += text
        with suppress(Unavailable):
            await self._start()
            while chunk := self._unwritten[:CHUNK_CHARS]:
                await self._write(self._event(EVENT_DELTA, {"kind": "text", "delta": chunk}, text=chunk))
                self._unwritten = self._unwritten[CHUNK_CHARS:]

    async def finish(self, error: str = "") -> None:
        """End a bot's streamed answer with all its text. `error` says why it is incomplete."""
        text = self.text
        if error and not text.strip() and (self.is_started or not self._written_text()):
            text = OMISSION
        if not text or (error and not text.strip()):
            await self.abandon(error or INTERRUPTED)
            return
        await self._start()
        # A write may have failed, and late events of an earlier attempt may have changed the text.
        await self._complete(encode_text(text), None if text == self._written_text() else text, error)

    async def abandon(self, error: str = INTERRUPTED) -> None:
        """Close the question without further text. An answer that users already see ends with the error."""
        if not self._has_message() or self._is_deleted():
            await self._answer(None)
        else:
            await self._complete(encode_text(self._written_text()), None, error)

    async def _start(self) -> None:
        """Create the message of a streamed answer, or empty that of an earlier attempt, unless this was done."""
        if not self.is_started:
            had_message = self._has_message()
            await self._answer(_EMPTY_TEXT, is_partial=True)
            if had_message:
                await self._write(self._snapshot(""))
            self.is_started = True
        if self._is_deleted():
            await self._answer(None)
            raise AlreadyAnswered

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
            await self._submit(answer, *(replace(each, is_checked=False) for each in self._final_events(FORBIDDEN)))
            raise

    async def _submit(self, first: Command, *others: Command) -> None:
        # All or none: the first may close the question, and then no attempt would end the stream.
        replies = [self._node.submit(self._slot, first), *map(self._submit_unchecked, others)]
        for reply in replies:
            self._check(await reply)

    def _submit_unchecked(self, command: Command) -> asyncio.Future[LogReply | None]:
        future: asyncio.Future[LogReply | None] = asyncio.get_running_loop().create_future()

        def on_reply(reply: LogReply | None) -> None:
            if not future.done():
                future.set_result(reply)

        self._node.propose_unchecked(self._slot, command, on_reply)
        return future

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
            raise Unavailable("the cluster did not confirm that the bot's answer was stored")
        if reply.reason != SUCCESS and reply.reason != EVENT_LATE:
            raise ReplyRefused(f"{reason_text(reply.reason)} (reason {reply.reason})")
