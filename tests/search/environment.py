"""A node in memory with a search index."""

import asyncio
import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import tantivy

from tests.support.stack import Stack
from tests.support.waiting import TIMEOUT_S, run_pending, until
from wukong.api.data.text_search import TextQuery, TextSearch
from wukong.channel.commands import (
    EditMessage,
    ImportMessages,
    RecallMessage,
    SetToken,
)
from wukong.channel.messages.messages import stored_message
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.errors import SearchIncomplete, Unavailable
from wukong.search.indexer import Indexer
from wukong.search.messages import StreamingRequest
from wukong.search.process_client import SearchProcess
from wukong.store.own_files import INDEX_STATE_FILE
from wukong.util.clock import SystemClock
from wukong.util.tasks import cancel_and_wait

DAY_S = 86_400


class SearchEnvironment:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.stack = Stack(slot_count=4)
        self.feed = Indexer(self.stack.node, folder, SystemClock())
        self.stack.node._on_effects = self.feed.handle_effects
        self.texts = TextSearch(self.stack.use_cases.slots, self.feed)
        self.life = asyncio.ensure_future(self.feed.run())

    async def send(self, channel: ChannelId, sender: str, text: str, **fields: object) -> int:
        self.stack.clock.ms += 3
        reply = await self.stack.client_sends(channel, sender, json.dumps({"content": text, **fields}).encode())
        return reply.message_seq

    async def import_texts(self, channel: ChannelId, texts: list[tuple[float, str]]) -> None:
        """Append messages of u0, each with its age in days and its text."""
        head = self.stack.node.state_of(channel.id).peek_head(channel_part(channel))
        messages = []
        for seq, (days, text) in enumerate(texts, 1 if head is None else head.last_seq + 1):
            second, payload = int(self.stack.clock.ms // 1000 - days * DAY_S), json.dumps({"content": text}).encode()
            messages.append(Message(random.getrandbits(40) + 1, seq, 2, 0, "u0", "", second, payload))
        assert (await self.stack.execute(channel.id, ImportMessages(channel, False, messages))).reason == 1

    async def change(self, channel: ChannelId, seq: int, text: str | None) -> None:
        """Edit a message, or recall it without a text."""
        found = stored_message(self.stack.node.state_of(channel.id), channel_part(channel), False, seq)
        names, payload = (channel, seq, found.message_id), json.dumps({"content": text}).encode()
        edit = EditMessage(*names, found.version, str(found.version), bytes(8), payload)
        assert (await self.stack.execute(channel.id, edit if text else RecallMessage(*names, "u0"))).reason == 1

    async def find(self, text: str, uid: str = "", **more: object) -> list[tuple[str, int]]:
        """Return all hits of a search that must be complete."""
        page = await self.texts.find_page(TextQuery(text, uid, limit=10_000, **more))  # type: ignore[arg-type]
        if page.is_incomplete:
            raise SearchIncomplete
        return [(hit.channel.id, hit.message.message_seq) for hit in page.hits]

    async def until_found(self, wanted: list[tuple[str, int]], text: str) -> None:
        """Wait until a search finds these messages. The newest ones may be missing for a moment."""
        for _ in range(1_000):
            with suppress(Unavailable):
                if await self.find(text) == wanted:
                    return
            await asyncio.sleep(0.05)
        assert await self.find(text) == wanted

    async def until_complete(self) -> None:
        await until(lambda: self.feed._is_open.is_set() and self.feed.complete_ratio == 1)

    @property
    def process(self) -> SearchProcess | None:
        return None if self.feed._feed is None else self.feed._feed.process

    async def commit(self) -> None:
        """Make the index commit all changes so far. Until then, it still names committed messages that were removed."""
        await run_pending()
        self.feed._feed.flush()
        await self.process.request(lambda number: StreamingRequest(number, 1), TIMEOUT_S)

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        """No search process runs inside the block, so the index misses what happens there."""
        await cancel_and_wait([self.life])
        yield
        self.life = asyncio.ensure_future(self.feed.run())

    async def checkpoint_much_later(self) -> None:
        """Store a checkpoint an hour after everything so far, so that a scan would skip all of it."""
        await self.until_complete()
        self.stack.clock.ms += 3_600_000
        for number in range(40):
            await self.stack.execute(f"tick{number}", SetToken(f"tick{number}", 0, b"h", 1))
        self.feed._feed.needs_work.set()
        state_file, now_s = self.folder / INDEX_STATE_FILE, self.stack.clock.ms // 1000
        await until(lambda: min(json.loads(state_file.read_text())["since"], default=0) >= now_s)

    def words_on_disk(self, words: list[str]) -> list[str]:
        """Return those words that the term dictionaries contain, also for deleted messages."""
        searcher = tantivy.Index.open(str(self.folder)).searcher()
        return [word for word in words if searcher.doc_freq("term", word)]
