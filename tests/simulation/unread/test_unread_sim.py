"""The simulation of msg.unread with a few seeds, and with planted bugs. unread_sim.py has the command for more."""

import itertools
from types import SimpleNamespace
from typing import Any

import pytest

from tests.simulation.unread.unread_sim import run_seed
from tests.support.seeds import seeds
from wukong.channel.integrations import unread_checks, webhooks
from wukong.channel.schema.ids import ChannelId
from wukong.channel.state import State
from wukong.channel.users import reminders
from wukong.node.node import Node
from wukong.webhook import dispatcher, unread_events
from wukong.webhook.dispatcher import EventDispatcher

MAX_SEEDS = 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 4)))
def test_exactly_the_users_who_are_due_get_events_despite_failovers_and_restores(seed: int) -> None:
    cluster = run_seed(seed)
    print(f"python -m tests.simulation.unread.unread_sim --first {seed}", cluster.counts)
    assert cluster.violations == []
    # An idle run would prove nothing.
    assert min(cluster.counts[each] for each in ("event", "due user", "/conversations/clearUnread")) > 10


@pytest.mark.slow
def test_the_simulation_also_passes_its_rare_situations() -> None:
    # Which seed has which situation changes with the timing of the server's code.
    unseen = {"chat with 1 late events", "outage: rejects some", "repeat", "/user/forget"}
    for seed in range(1, MAX_SEEDS):
        cluster = run_seed(seed)
        assert cluster.violations == [], f"seed {seed}"
        if not (unseen := {each for each in unseen if not cluster.counts[each]}):
            break
    assert not unseen


async def _no_barrier(*arguments: Any) -> None:
    pass


def _never_merge(state: State, channel: ChannelId, uid: str, due_ms: int, seqs: tuple[int, int], **_: bool) -> None:
    webhooks.add_unread_event(state, channel, uid, due_ms, seqs, webhooks.ReminderProgress())


def _keep_old_messages(state: State, record: webhooks.WebhookRecord) -> None:
    if record.progress.is_started:
        _update_event(state, record)


_update_event = webhooks.update_unread_event
_NUMBERS = itertools.count()
_NEW_DIGESTS = SimpleNamespace(sha256=lambda data: SimpleNamespace(hexdigest=lambda: str(next(_NUMBERS))))


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("owner", "name", "bug", "violation"),
    [
        pytest.param(Node, "barrier", _no_barrier, "not due", id="a deposed leader sends without a barrier"),
        pytest.param(unread_events, "is_banned", lambda *arguments: False, "not due", id="bans are ignored"),
        pytest.param(unread_events, "hashlib", _NEW_DIGESTS, "another id", id="each attempt has a new id"),
        pytest.param(unread_checks, "_is_checked", lambda state, _: state.now_ms % 3, "no event", id="checks get lost"),
        pytest.param(reminders, "add_period", _never_merge, "more than two", id="periods do not merge"),
        pytest.param(webhooks, "update_unread_event", _keep_old_messages, "no event", id="merged messages get lost"),
        pytest.param(
            EventDispatcher, "_is_blocked", lambda *_: False, "too many first", id="an event overtakes a failing one"
        ),
        pytest.param(dispatcher, "REMINDER_LIMIT_MS", 0, "no event", id="failing events are set aside at once"),
        pytest.param(reminders, "_reminded_while_unread", lambda _: None, "too many first", id="every event is first"),
        pytest.param(unread_events, "has_forgotten_mark", lambda *_: False, "not due", id="forgetting is ignored"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, bug: object, violation: str
) -> None:
    monkeypatch.setattr(owner, name, bug)
    # A bug can break several rules, and which of them shows first depends on the seed.
    assert any(violation in each for seed in range(1, MAX_SEEDS) for each in run_seed(seed).violations)
