"""A plugin's method Receive has no response, so a question is kept until the plugin has answered or survived it."""

import asyncio
from collections.abc import AsyncIterator, Hashable, Sequence
from pathlib import Path

import pytest

from tests.bots.environment import CHAT, BotEnvironment, bot_environment
from tests.plugins.fake_plugin import install_fake_plugin, recorded_lines
from tests.support.waiting import until
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.plugins.admin import PluginAdmin
from wukong.bots import handovers
from wukong.bots.question import BotQuestion
from wukong.channel.commands import OP_ADD, BindBot
from wukong.plugins.service import Plugins
from wukong.util.tasks import cancel_and_wait


class Plugin:
    """Stops over each question that says "crash", and then runs again."""

    def __init__(self) -> None:
        self.starts_count = 0
        self.received: list[str] = []

    async def deliver(self, plugins: Sequence[str], question: BotQuestion) -> Hashable:
        connection = self.starts_count
        self.received.append(question.payload.decode())
        self.starts_count += question.payload == b"crash"
        return connection

    async def is_connected(self, connection: Hashable) -> bool:
        return connection == self.starts_count


@pytest.fixture
async def env(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[BotEnvironment]:
    monkeypatch.setattr(handovers, "POLL_S", 0.005)
    monkeypatch.setattr(handovers, "HOLD_S", 600.0)
    async with bot_environment() as started:
        await started.execute(0, BindBot("helper", OP_ADD, plugin="probe"))
        yield started


async def test_only_unanswered_questions_are_repeated_after_a_crash_and_in_order(env: BotEnvironment) -> None:
    plugin = env.bots.plugins = Plugin()
    for words in ("one", "two", "three"):
        await env.say(CHAT, words)
    await until(lambda: len(plugin.received) == 3)
    await env.say(CHAT, "the first answer", "helper")
    await until(lambda: env.bots.counts == {"answered": 1})
    plugin.starts_count += 1
    await until(lambda: len(plugin.received) == 5)
    assert plugin.received == ["one", "two", "three", "two", "three"]


async def test_a_question_that_always_crashes_the_plugin_gets_an_incomplete_answer(
    env: BotEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handovers, "HOLD_S", 0.02)
    env.bots.plugins = Plugin()
    await env.say(CHAT, "crash")
    asked_count = 0
    while not env.bots.counts["failed"]:
        await env.say(CHAT, "harmless")
        asked_count += 1
        await until(lambda: env.bots.counts["answered"] >= asked_count - 1)  # noqa: B023
    await env.until_no_questions()
    assert env.texts(CHAT).count("helper: […]") == 1


@pytest.mark.slow
async def test_a_real_plugin_that_dies_over_a_question_receives_it_again(env: BotEnvironment, tmp_path: Path) -> None:
    install_fake_plugin(tmp_path, methods=("Receive",))
    plugins = Plugins(env.node, tmp_path)
    env.bots.plugins = PluginAdmin(plugins, NodeRpc(env.node.node_id))
    life = asyncio.ensure_future(plugins.run())
    try:
        await env.say(CHAT, '{"do": "die"}')
        await until(lambda: sum(line.startswith("received") for line in recorded_lines(tmp_path)) == 2)
        assert not env.bots.counts
    finally:
        await cancel_and_wait([life])
        await plugins.wait_stopped()
