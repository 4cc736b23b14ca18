"""The state of the support desk (support.py): its chats, the queue and the ratings, in SQLite."""

import asyncio
import json
import sqlite3
import time
from itertools import takewhile
from pathlib import Path
from typing import Any

try:
    from wukong.client import AdminClient, ChannelType, text_payload
except ImportError:  # the client alone is installed
    from wukong_client import AdminClient, ChannelType, text_payload

QUEUE_LIMIT_COUNT = 100
NEW_CHATS_LIMIT_PER_HOUR = 1_000
HOUR_S = 3_600

BOT, CUSTOMER, AGENT = "support-bot", "customer-", "agent-"  # the bot's uid, and how the other uids begin
SCHEMA = """
CREATE TABLE IF NOT EXISTS chats (  -- a customer who writes after the end of a chat gets a new row
    id INTEGER PRIMARY KEY, customer TEXT, topic TEXT, opened REAL,
    state TEXT DEFAULT 'bot',  -- then 'waiting', 'agent', 'closed'
    since REAL, agent TEXT DEFAULT '', stars INTEGER);
CREATE INDEX IF NOT EXISTS by_customer ON chats (customer);
CREATE INDEX IF NOT EXISTS by_state ON chats (state, since);
CREATE INDEX IF NOT EXISTS by_opened ON chats (opened);
CREATE INDEX IF NOT EXISTS by_agent ON chats (agent, stars);
"""
Json = dict[str, Any]


class Desk:
    """The chats, the queue and the ratings. Run one process per database."""

    def __init__(self, admin: AdminClient, database: Path, agents: list[str]) -> None:
        self.admin, self.agents = admin, agents
        self.db = sqlite3.connect(database, isolation_level=None)
        self.db.row_factory = sqlite3.Row
        self.db.executescript(SCHEMA)
        self.db.execute(  # the customers of a removed agent return to the queue
            "UPDATE chats SET state = 'waiting', agent = '' "
            "WHERE state = 'agent' AND agent NOT IN (SELECT value FROM json_each(?))",
            [json.dumps(agents)],
        )
        self.lock = asyncio.Lock()  # held from the check of a chat's state until its change

    def select(self, query: str, *values: object) -> list[Json]:
        return [dict(row) for row in self.db.execute(query, values)]

    def chat_of(self, customer: str) -> Json:
        found = self.select("SELECT * FROM chats WHERE customer = ? ORDER BY id DESC LIMIT 1", customer)
        return found[0] if found else {"state": "new", "agent": ""}

    def chat_to_rate(self, customer: str) -> Json | None:
        """Return the chat that the customer's stars are for. A new chat leaves them an hour to rate the one before."""
        ended = self.select(
            "SELECT * FROM chats WHERE customer = ? AND state = 'closed' AND (id = ? OR since > ?) ORDER BY id DESC",
            *(customer, self.chat_of(customer).get("id"), time.time() - HOUR_S),
        )
        unrated = takewhile(lambda chat: not chat["stars"], ended)
        return next((chat for chat in unrated if chat["agent"]), ended[0]) if ended else None

    def queue(self) -> list[Json]:
        return self.select("SELECT * FROM chats WHERE state = 'waiting' ORDER BY since")

    def chats_with(self, agent: str) -> list[Json]:
        return self.select("SELECT * FROM chats WHERE state = 'agent' AND agent = ? ORDER BY since", agent)

    def is_serving(self, agent: str, customer: str) -> bool:
        chat = self.chat_of(customer)
        return (chat["state"], chat["agent"]) == ("agent", agent)

    def is_with_bot(self, customer: str) -> bool:
        return bool(self.chat_of(customer)["state"] == "bot")

    async def open(self, customer: str, topic: str) -> bool:
        """Prepare the chat for a customer's message, and open one if needed. Returns False if the desk is too busy."""
        async with self.lock:
            state = self.chat_of(customer)["state"]
            if state == "waiting":  # the desk may start before the server, so a removed agent leaves the channel here
                await self.admin.add_subscribers(customer, ChannelType.VISITORS, [BOT], reset=True)
            if state not in ("new", "closed"):
                return True
            now = time.time()
            if len(self.select("SELECT id FROM chats WHERE opened > ?", now - HOUR_S)) >= NEW_CHATS_LIMIT_PER_HOUR:
                return False
            await self.admin.add_subscribers(customer, ChannelType.VISITORS, [BOT], reset=True)
            self.db.execute("INSERT INTO chats (customer, topic, opened) VALUES (?, ?, ?)", (customer, topic, now))
        await self.notify(customer)
        return True

    async def move(self, customer: str, sources: tuple[str, ...], state: str, agent: str = "", note: str = "") -> bool:
        """Change the state of a chat. Returns False if it is in none of the states `sources`, or the queue is full."""
        async with self.lock:
            chat = self.chat_of(customer)
            if chat["state"] not in sources or (state == "waiting" and len(self.queue()) >= QUEUE_LIMIT_COUNT):
                return False
            # The server comes first: if it fails, the row stays as it is, and the next change replaces the members.
            members = [BOT, AGENT + agent] if agent else [BOT]
            await self.admin.add_subscribers(customer, ChannelType.VISITORS, members, reset=True)
            values = (state, time.time(), agent or chat["agent"], chat["id"])
            self.db.execute("UPDATE chats SET state = ?, since = ?, agent = ? WHERE id = ?", values)
        if note:
            await self.admin.send_message(customer, ChannelType.VISITORS, text_payload(note))
        await self.notify(customer, *(each["customer"] for each in self.queue()))
        return True

    async def notify(self, *customers: str) -> None:
        """Make the pages of these customers and of all agents request their state again."""
        uids = {*customers, *(AGENT + name for name in self.agents)}
        await self.admin.send_command_to(uids, {"type": 99, "cmd": "deskChanged"}, no_persist=True)
