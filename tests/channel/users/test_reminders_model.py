"""Compares reminders with the model, in runs where msg.unread is always enabled and checks are frequent."""

from random import Random

import msgspec
import pytest

from tests.channel.environment import failure_of, run_or_shrink
from tests.channel.steps import Step, keep_format, random_steps
from tests.support.seeds import seeds
from wukong.channel.commands import PutSettings
from wukong.channel.integrations import webhooks
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings, encode

pytestmark = pytest.mark.usefixtures("small_limits")


def with_reminders(step: Step) -> Step:
    if not isinstance(step.command, PutSettings):
        return step
    settings = msgspec.msgpack.decode(step.command.settings, type=Settings)
    settings = msgspec.structs.replace(settings, webhook_on=True, webhook_events=["msg.unread"])
    return step._replace(command=PutSettings(encode(settings), step.command.initial))


def steps_with_many_checks(seed: int) -> list[Step]:
    random = Random(seed)
    steps = random_steps(random, 700)
    for _ in range(200):
        at = random.randint(2, len(steps))
        steps[at:at] = [Step("tell", 1, number=random.randrange(1 << 30)), Step("deliver")]
    return keep_format(list(map(with_reminders, steps)), NEWEST_FORMAT)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(8)))
def test_the_waiting_events_equal_the_models(seed: int) -> None:
    run_or_shrink(steps_with_many_checks(seed), head_limit=4096)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["update_unread_event", "delete_unread_event"])
def test_the_runs_find_a_planted_bug(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setattr(webhooks, name, lambda *arguments: None)
    assert any(failure_of(steps_with_many_checks(seed), head_limit=4096) for seed in range(8))
