"""Delivery positions in the log."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from tests.channel.slot import Slot
from tests.support.waiting import until
from wukong.channel.commands import AdvanceWebhooks, PutChannel, SendMessage
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.webhooks import NOTIFY, ROWS_PER_COMMAND, cursor
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.rows import rows_per_command
from wukong.webhook import cursors
from wukong.webhook.cursors import Cursors

GROUP = ChannelId(2, "g")


class Replica:
    """A node whose proposals wait for `settle`."""

    def __init__(self, messages: int) -> None:
        self.slot_ = Slot(0, webhook_on=True)
        self.slot_.do(PutChannel(GROUP, None, ["a"]))
        for number in range(messages):
            self.slot_.do(SendMessage(GROUP, False, "a", b"x", f"n{number}"))
        self.states = [self.slot_.state]
        self.proposed: list[tuple[Any, Callable[[Reply | None], object]]] = []

    def propose_unchecked(self, slot: int, command: Any, on_reply: Callable[[Reply | None], object] = id) -> None:
        self.proposed.append((command, on_reply))

    def settle(self, known: bool = True) -> None:
        command, done = self.proposed.pop(0)
        done(self.slot_.do(command) if known else None)


def upto(replica: Replica) -> list[int]:
    return [command.upto for command, _ in replica.proposed]


async def test_one_position_is_proposed_at_once_and_the_newest_after_the_interval(idle_time: None) -> None:
    replica = Replica(10)
    moved = Cursors(replica, lambda kind: 0)  # type: ignore[arg-type]
    for position in (2, 3, 5, 4):
        moved.advance(0, NOTIFY, position)
    assert replica.proposed[0][0] == AdvanceWebhooks(NOTIFY, 2)
    assert len(replica.proposed) == 1
    replica.settle()
    assert upto(replica) == []
    assert moved.has_pending(0)
    await until(lambda: upto(replica) == [5])
    replica.settle()
    assert upto(replica) == []
    assert cursor(replica.states[0], NOTIFY) == 5


async def test_a_position_over_the_limit_of_a_command_is_proposed_again() -> None:
    position = rows_per_command(Slot().state.settings, ROWS_PER_COMMAND) + 100
    replica = Replica(position + 100)
    moved = Cursors(replica, lambda kind: 0)  # type: ignore[arg-type]
    moved.advance(0, NOTIFY, position)
    replica.settle()
    assert upto(replica) == [position]
    replica.settle()
    assert upto(replica) == []
    assert cursor(replica.states[0], NOTIFY) == position


async def test_a_position_with_an_unknown_outcome_is_proposed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cursors, "RETRY_S", 0.01)
    replica = Replica(3)
    moved = Cursors(replica, lambda kind: 0)  # type: ignore[arg-type]
    moved.advance(0, NOTIFY, 2)
    replica.settle(known=False)
    assert upto(replica) == []
    async with asyncio.timeout(60):
        while (proposed := upto(replica)) == []:
            await asyncio.sleep(0.001)
    assert proposed == [2]
    replica.settle(known=False)
    moved.close()
    await asyncio.sleep(0.05)
    assert upto(replica) == []


async def test_a_single_slot_that_is_behind_gets_several_commands_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(webhooks, "ROWS_PER_COMMAND", 8)
    replica = Replica(40)
    Cursors(replica, lambda kind: 0).advance(0, NOTIFY, 40)  # type: ignore[arg-type]
    rounds = []
    while replica.proposed:
        rounds.append(len(replica.proposed))
        for _ in range(rounds[-1]):
            replica.settle()
    assert (rounds, cursor(replica.states[0], NOTIFY)) == ([1, 16, 3], 40)
