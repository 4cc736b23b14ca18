"""The calls of a user over the client's connection (docs/calls.md): their turns, waits and repetitions."""

import asyncio
import itertools
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from wukong.client.connection.connection import Connection
from wukong.client.connection.wire import CallAnswer
from wukong.client.errors import INVALID_RESPONSE, ApiRefused, ApiUnavailable
from wukong.client.ids import prepare_texts, to_text
from wukong.client.models import decode_response
from wukong.limits import CALL_RETRY_AFTER_MS, KIB, MAX_CALLS_PER_CONNECTION, MAX_FRAME_BODY_BYTES, SECOND_MS

BODY_LIMIT_BYTES: Final = MAX_FRAME_BODY_BYTES - KIB
"""The server closes the connection after a larger request."""
REPEATS_LIMIT_COUNT: Final = 3
"""Repetitions of a call whose outcome is unknown."""
REPEATABLE_CALLS: Final = frozenset({
    "sync", "history", "messages", "changes", "pins", "members", "presence", "search", "blocked", "mutes", "reports",
    "file_urls", "replies", "threads", "edit", "recall",
})  # fmt: skip
"""Reads, and changes that the server applies only once. Repeating another call could undo a newer change."""
CALLS_OFF_CODES: Final = ("calls_off", "token_not_checked", "not_granted", "unknown_call")
"""A refusal of `sync` with one of these codes means that the client cannot catch up with calls."""
_NO_CALLS: Final = "this server does not support user calls; they need a Wukong server without disableJSONRPC"
_REMEDIES: Final = (
    "The client needs these calls to receive messages without losses. Either allow them on the server, or pass "
    "sync=HttpSyncProvider(admin, uid) to connect() to catch up over the HTTP API, or pass calls=False and miss the "
    "messages that are sent during a reconnect"
)


class Caller:
    """Makes calls over the client's current connection, and waits for one if there is none.

    on_write: called after each request, so that the client reads its answer even if the receive buffer is full.
    """

    def __init__(self, on_write: Callable[[], None]) -> None:
        self._on_write = on_write
        self._turns = asyncio.Semaphore(MAX_CALLS_PER_CONNECTION)
        self._numbers = itertools.count(1)
        self._answers: dict[int, asyncio.Future[CallAnswer]] = {}
        self._connection: Connection | None = None
        self._error: Exception | None = None
        # Set while there is a connection, and after the client has ended.
        self._can_continue = asyncio.Event()

    @property
    def awaits_answer(self) -> bool:
        return bool(self._answers)

    def attach(self, connection: Connection) -> None:
        self._connection = connection
        self._can_continue.set()

    def detach(self) -> None:
        """End the unanswered calls with 503 when the connection ends, because their outcome is unknown."""
        self._connection = None
        self._can_continue.clear()
        for number in list(self._answers):
            self.handle_answer(
                CallAnswer(
                    number,
                    503,
                    "unavailable",
                    "the connection closed before the response arrived, so the call may or may not have run",
                )
            )

    def fail(self, error: Exception) -> None:
        """Raise `error` in all waiting and later calls, when the client ends."""
        self._error = error
        self._can_continue.set()

    def handle_answer(self, answer: CallAnswer) -> None:
        future = self._answers.pop(answer.number, None)
        if future is not None and not future.done():
            future.set_result(answer)

    async def call[T](self, kind: type[T], name: str, body: Mapping[str, object]) -> T:
        """Make a call and decode its result. It has no time limit, because the heartbeat ends a dead connection.

        Raises ApiRefused; ApiUnavailable if the outcome is unknown; ValueError for a body that cannot be sent.
        """
        name = to_text("the name of the call", name)
        try:
            data = msgspec.json.encode(prepare_texts(body))
        except TypeError as fault:
            raise ValueError(f"the body cannot be encoded as JSON: {fault}") from None
        if len(data) + len(name) > BODY_LIMIT_BYTES:
            raise ValueError(
                f"the call's name and body are {len(data) + len(name)} bytes, which is over the limit of "
                f"{BODY_LIMIT_BYTES} bytes"
            )
        answer = await self._exchange(name, data)
        for _ in range(REPEATS_LIMIT_COUNT if name in REPEATABLE_CALLS else 0):
            # Building a search index takes longer than these repetitions.
            if answer.status != 503 or answer.is_incomplete:
                break
            await asyncio.sleep(answer.retry_after_ms / SECOND_MS)
            answer = await self._exchange(name, data)
        if answer.status != 200:
            raise _error_of(name, answer)
        try:
            return decode_response(answer.result, kind)
        except msgspec.MsgspecError as fault:
            raise ApiUnavailable("", name, f"{INVALID_RESPONSE}: {fault}") from None

    async def _exchange(self, name: str, body: bytes) -> CallAnswer:
        """Send a call until the server runs it."""
        # A refused call keeps its turn while it waits. Otherwise the next ones would be refused too, and the server
        # would read the connection more slowly.
        async with self._turns:
            while True:
                answer = await self._send(name, body)
                # A daily limit may last for hours, so the application has to learn of it.
                if answer.status != 429 or answer.code == "daily_limit":
                    return answer
                await asyncio.sleep(max(answer.retry_after_ms, CALL_RETRY_AFTER_MS) / SECOND_MS)

    async def _send(self, name: str, body: bytes) -> CallAnswer:
        while (connection := self._connection) is None:
            if self._error is not None:
                raise self._error
            await self._can_continue.wait()
        number = next(self._numbers)
        answer: asyncio.Future[CallAnswer] = asyncio.get_running_loop().create_future()
        self._answers[number] = answer
        connection.write_call(number, name, body)
        self._on_write()
        try:
            return await answer
        finally:
            self._answers.pop(number, None)


def no_calls_error(name: str) -> ApiRefused:
    error = ApiRefused(name, 404, 404, _NO_CALLS)
    error.code = "unknown_call"
    return error


def explain_missing_calls(refusal: ApiRefused) -> ApiRefused:
    """Return the error for a program that reads messages although the server refuses the calls for catching up."""
    error = ApiRefused(refusal.path, refusal.http_status, refusal.status, f"{refusal.msg}. {_REMEDIES}")
    error.code = refusal.code
    return error


def _error_of(name: str, answer: CallAnswer) -> ApiRefused | ApiUnavailable:
    error: ApiRefused | ApiUnavailable
    if answer.status >= 500:
        error = ApiUnavailable("", name, answer.text)
    elif answer.status:
        error = ApiRefused(name, answer.status, answer.status, answer.text)
        error.retry_after_ms = answer.retry_after_ms
        error.reason = answer.reason
    else:
        # WuKongIM answers "unknown method", without a status.
        return no_calls_error(name)
    error.code = answer.code
    error.incomplete = answer.is_incomplete
    return error
