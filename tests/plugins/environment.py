"""Plugins as real processes under a node in memory."""

import asyncio
from pathlib import Path
from typing import Any

from tests.plugins.fake_plugin import recorded_lines
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.channel.schema.ids import ChannelId
from wukong.plugins.service import Plugins
from wukong.util.tasks import cancel_and_wait

LUNCH = ChannelId(2, "lunch")


class PluginEnvironment:
    """A node in memory with its plugins and their directory."""

    def __init__(self, folder: Path, **options: Any) -> None:
        self.folder = folder
        self.stack = Stack(slot_count=2)
        self.plugins = self.stack.use_cases.plugins = Plugins(self.stack.node, folder, **options)
        self.life: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self.life = asyncio.ensure_future(self.plugins.run())

    async def stop(self) -> None:
        await cancel_and_wait([self.life])
        await self.plugins.wait_stopped()

    async def say(self, text: str, channel: ChannelId = LUNCH) -> None:
        assert (await self.stack.client_sends(channel, "alice", text.encode())).message_seq

    async def until_told(self, *lines: str, no: str = "probe") -> list[str]:
        """Wait until these are the last lines that the plugin recorded."""
        await until(lambda: recorded_lines(self.folder, no)[-len(lines) :] == list(lines))
        return recorded_lines(self.folder, no)

    async def until_followed(self) -> None:
        """Wait until the plugin is ready and every slot keeps its undelivered messages."""
        await until(lambda: all(state.followers.positions for state in self.stack.node.states))
        await until(lambda: any(each.is_ready.is_set() for each in self.plugins.running.values()))
