from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from tests.webhook.backend import WebhookEnvironment
from wukong.webhook import backlog_limit, cursors, dispatcher, sender


@pytest.fixture
def short_times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatcher, "RETRY_FIRST_S", 0.002)
    monkeypatch.setattr(dispatcher, "RETRY_LIMIT_S", 0.01)
    monkeypatch.setattr(dispatcher, "UNPROVEN_PAUSE_S", 0.0)
    monkeypatch.setattr(dispatcher, "LATE_S", 0.1)
    monkeypatch.setattr(backlog_limit, "CHECK_INTERVAL_S", 0.005)
    monkeypatch.setattr(sender, "_RETRY_S", 0.002)
    monkeypatch.setattr(cursors, "INTERVAL_S", 0.002)


Make = Callable[..., WebhookEnvironment]


@pytest.fixture
async def make(short_times: None, idle_time: None) -> AsyncIterator[Make]:
    made: list[WebhookEnvironment] = []

    def env(*args: Any, **options: Any) -> WebhookEnvironment:
        made.append(WebhookEnvironment(*args, **options))
        return made[-1]

    yield env
    for each in made:
        await each.stop()
