"""The simulation of msg.unread with a few seeds, and with planted bugs. unread_sim.py has the command for more."""

import itertools
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from tests.simulation.unread.unread_sim import run_seed
from tests.support.seeds import few_quick
from wukong.channel.integrations import unread_checks
from wukong.node.node import Node
from wukong.webhook import unread_events

MAX_SEEDS = 20


@pytest.mark.parametrize("seed", few_quick(1, range(1, 4)))
def test_exactly_the_users_who_are_due_get_events_despite_failovers_and_restores(seed: int) -> None:
    cluster = run_seed(seed)
    print(f"python -m tests.simulation.unread.unread_sim --first {seed}", cluster.counts)
    assert cluster.violations == []
    # An idle run would prove nothing.
    assert min(cluster.counts[each] for each in ("event", "due user", "/conversations/clearUnread")) > 10
    assert cluster.counts["repeat"] and cluster.counts["/user/forget"]


async def _no_barrier(*arguments: Any) -> None:
    pass


_NUMBERS = itertools.count()
_NEW_DIGESTS = SimpleNamespace(sha256=lambda data: SimpleNamespace(hexdigest=lambda: str(next(_NUMBERS))))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug", "violation"),
    [
        pytest.param(Node, "barrier", _no_barrier, "not due", id="a deposed leader sends without a barrier"),
        pytest.param(unread_events, "is_banned", lambda *arguments: False, "not due", id="bans are ignored"),
        pytest.param(unread_events, "hashlib", _NEW_DIGESTS, "another id", id="each attempt has a new id"),
        pytest.param(unread_checks, "_is_checked", lambda state, _: state.now_ms % 3, "no event", id="checks get lost"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, bug: Callable[..., object], violation: str
) -> None:
    monkeypatch.setattr(owner, name, bug)
    found = next(filter(None, (run_seed(seed).violations for seed in range(1, MAX_SEEDS))), None)
    assert found and any(violation in each for each in found)
