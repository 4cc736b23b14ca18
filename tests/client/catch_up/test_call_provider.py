"""Answers that a real server gives only under overload, or in a race."""

import asyncio
from collections.abc import Callable

import pytest

from wukong.api.user_calls.table import CALLS
from wukong.client import ApiRefused, ApiUnavailable, SyncRefused
from wukong.client.catch_up.call_provider import CallProvider
from wukong.client.connection.calls import REPEATABLE_CALLS, Caller
from wukong.client.connection.wire import CallAnswer


class RefusingConnection:
    """Answers every call with one error. names: the calls that were made."""

    def __init__(self, status: int, code: str, on_answer: Callable[[CallAnswer], None]) -> None:
        self.names: list[str] = []
        self._status, self._code, self._on_answer = status, code, on_answer

    def write_call(self, number: int, name: str, body: bytes) -> None:
        self.names.append(name)
        answer = CallAnswer(number, self._status, self._code)
        asyncio.get_running_loop().call_soon(self._on_answer, answer)


def refused_with(status: int, code: str) -> tuple[CallProvider, list[str]]:
    caller = Caller(on_write=lambda: None)
    caller.attach(connection := RefusingConnection(status, code, caller.handle_answer))
    return CallProvider(caller), connection.names


async def test_after_503_a_read_is_repeated_three_times_and_an_acknowledgement_never() -> None:
    provider, names = refused_with(503, "unavailable")
    with pytest.raises(ApiUnavailable):
        await provider.commands({"acknowledge": True})
    with pytest.raises(ApiUnavailable):
        await provider.pull("g", 2, 0, 100)
    assert names == ["commands", *["history"] * 4]


@pytest.mark.parametrize(
    ("code", "error"), [("channel_not_accessible", SyncRefused), ("banned", ApiRefused), ("not_granted", ApiRefused)]
)
async def test_a_refused_chat_skips_missed_messages_but_a_ban_or_a_lost_grant_does_not(
    code: str, error: type[Exception]
) -> None:
    provider, _ = refused_with(403, code)
    with pytest.raises(error):
        await provider.pull("g", 2, 0, 100)


def test_the_client_repeats_all_reads_of_the_server() -> None:
    reads = {name for name, kind in CALLS.items() if not kind.is_change and not kind.is_only_forwarded}
    assert reads - REPEATABLE_CALLS == set()
