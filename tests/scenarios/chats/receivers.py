"""Programs that use each SDK, with the same methods."""

import asyncio
import json
from asyncio.subprocess import PIPE
from collections import defaultdict
from pathlib import Path
from typing import Any

from tests.scenarios.chats.conftest import SECRET, User
from tests.support.skips import require_programs
from tests.support.waiting import TIMEOUT_S, until
from wukong.client import Backoff, HttpSyncProvider, SendRefused, State, connect, sign_token, text_payload

_SCRIPT = Path(__file__).parents[1] / "js" / "chat-receiver.mjs"


class Receiver:
    """A program that records its messages, and resumes from its saved positions when it starts again."""

    def __init__(self, kind: str, user: User) -> None:
        self.kind, self.user = kind, user
        self.words: defaultdict[str, list[str]] = defaultdict(list)
        """The words of the received messages by row."""
        self.names: defaultdict[str, set[tuple[str, int]]] = defaultdict(set)
        """Their channel ids and types by row."""
        self._saved: dict[str, Any] = {}

    def _record(self, channel_id: str, channel_type: int, text: str) -> None:
        word, _, row = text.partition(" ")
        self.words[row].append(word)
        self.names[row].add((channel_id, channel_type))


class PythonReceiver(Receiver):
    async def start(self, address: str, start: str) -> None:
        uid = self.user.uid
        sync = HttpSyncProvider(self.user.admin, uid) if self.kind == "python-http" else None
        options = {"sync": sync, "backoff": Backoff(cap_s=0.5), **self._saved}
        if self.kind != "python-calls":
            options["calls"] = False
        self._client = await connect(address.split(","), uid, token=sign_token(SECRET, uid), start=start, **options)
        self._listener = asyncio.create_task(self._listen())
        await self.wait_until(is_connected=True)

    async def _listen(self) -> None:
        async for message in self._client:
            self._record(message.channel_id, message.channel_type, message.text)

    async def wait_until(self, *, is_connected: bool) -> None:
        await until(lambda: (self._client.state is State.SYNCED) == is_connected)

    async def send(self, channel_id: str, channel_type: int, text: str) -> bool:
        """Send a message, and return whether the server has accepted it."""
        try:
            await self._client.send(channel_id, channel_type, text_payload(text))
        except SendRefused:
            return False
        return True

    async def mark_read(self, channel_id: str, channel_type: int) -> None:
        await self._client.call("read", {"channel_id": channel_id, "channel_type": channel_type})

    async def stop(self) -> None:
        await self._client.close()
        await self._listener
        self._saved = {"positions": self._client.positions, "epoch": self._client.epoch}


class JsReceiver(Receiver):
    async def start(self, address: str, start: str) -> None:
        require_programs("node")
        urls = [f"ws://{each}" for each in address.split(",")]
        options = {"uid": self.user.uid, "url": urls, "secret": SECRET, "start": start, **self._saved}
        if self.kind == "js-backend":
            options["api"] = self.user.server.http_url
        command = "node", "--experimental-websocket", "--no-warnings", _SCRIPT, json.dumps(options)
        self._node = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
        self._state, self._results = "", []
        self._listener = asyncio.create_task(self._listen())
        await self.wait_until(is_connected=True)

    async def _listen(self) -> None:
        async for line in self._node.stdout:
            match json.loads(line):
                case "message", *fields:
                    self._record(*fields)
                case "state", state:
                    self._state = state
                case number, result:
                    self._results[number].set_result(result)

    async def _run(self, *command: object) -> Any:
        self._node.stdin.write(json.dumps([len(self._results), *command]).encode() + b"\n")
        self._results.append(result := asyncio.Future())
        return await asyncio.wait_for(result, TIMEOUT_S)

    async def wait_until(self, *, is_connected: bool) -> None:
        await until(lambda: (self._state == "connected") == is_connected)

    async def send(self, channel_id: str, channel_type: int, text: str) -> bool:
        return await self._run("send", channel_id, channel_type, text)

    async def mark_read(self, channel_id: str, channel_type: int) -> None:
        await self._run("markRead", channel_id, channel_type)

    async def read_shown(self, channel_id: str, channel_type: int) -> list[str]:
        """Open a chat, and return the words of the messages that it shows."""
        return [text.partition(" ")[0] for text in await self._run("open", channel_id, channel_type)]

    async def stop(self) -> None:
        self._saved = {"positions": await self._run("stop")}
        self._node.stdin.close()
        await self._listener
        assert await self._node.wait() == 0
