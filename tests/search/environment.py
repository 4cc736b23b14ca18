"""A node in memory with a search index."""

import asyncio
import json
from pathlib import Path

from tests.support.stack import Stack
from tests.support.waiting import run_pending, until
from wukong.api.data.text_search import TextQuery, TextSearch
from wukong.channel.commands import (
    EditMessage,
    RecallMessage,
)
from wukong.channel.messages.messages import stored_message
from wukong.channel.schema.effects import MessagesRemoved
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.search.indexer import Indexer
from wukong.search.messages import CompleteUntil
from wukong.util.clock import SystemClock


class SearchEnvironment:
    def __init__(self, folder: Path) -> None:
        self.stack = Stack(slot_count=4)
        self.feed = Indexer(self.stack.node, folder, SystemClock())
        self.stack.node._on_effects = self.feed.handle_effects
        self.stack.node._on_deleted = lambda slot, effect: (
            type(effect) is MessagesRemoved and self.feed.handle_removed(effect)
        )
        self.texts = TextSearch(self.stack.use_cases.slots, self.feed)
        self.life = asyncio.ensure_future(self.feed.run())

    async def send(self, channel: ChannelId, sender: str, text: str, **fields: object) -> int:
        self.stack.clock.ms += 3
        reply = await self.stack.client_sends(channel, sender, json.dumps({"content": text, **fields}).encode())
        return reply.message_seq

    async def change(self, channel: ChannelId, seq: int, text: str | None) -> None:
        """Edit a message, or recall it without a text."""
        found = stored_message(self.stack.node.state_of(channel.id), channel_part(channel), False, seq)
        names, payload = (channel, seq, found.message_id), json.dumps({"content": text}).encode()
        edit = EditMessage(*names, found.version, str(found.version), bytes(8), payload)
        assert (await self.stack.execute(channel.id, edit if text else RecallMessage(*names, "u0"))).reason == 1

    async def find(self, text: str, uid: str = "", **more: object) -> list[tuple[str, int]]:
        found, _ = await self.texts.find(TextQuery(text, uid, limit=10_000, **more))  # type: ignore[arg-type]
        return [(hit.channel.id, hit.message.message_seq) for hit in found]

    async def until_found(self, wanted: list[tuple[str, int]], text: str) -> None:
        """Wait until a search finds these messages. The newest ones may be missing for a moment."""
        for _ in range(1_000):
            found = await self.find(text)
            if found == wanted:
                return
            await asyncio.sleep(0.05)
        assert found == wanted

    async def until_complete(self) -> None:
        await until(lambda: self.feed._process is not None and self.feed.complete_ratio == 1)

    async def commit(self) -> None:
        """Make the index commit all changes so far. Until then, it still names committed messages that were removed."""
        await run_pending()
        self.feed._send_new()
        self.feed._running_process().send(CompleteUntil([slot.since_s for slot in self.feed._slots]))
