"""Unique markers in messages, edits, streams and reactions, and random steps that write and delete them."""

import json
import random
import re
from base64 import b64decode, b64encode
from dataclasses import dataclass, field, replace
from typing import Any

from tests.support.http import Api
from tests.support.wire import GROUP, PERSON
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import THREAD

WRITERS = ("ann", "ben", "cat")
BOT = "bot"
LISTENERS = ("forgetful", "stalled")
"""Members of both groups. One never acknowledges a message, and the other doesn't read its socket."""
COMMON_WORD = "everywhere"

_MARKER = re.compile(rb"mk[a-z]+\d+z")
_BASE64 = re.compile(rb"[A-Za-z0-9+/]{12,}")


def markers_in(data: bytes, depth: int = 2) -> set[str]:
    """The markers in some data, also those in base64 within it."""
    found = {each.decode() for each in _MARKER.findall(data)}
    for text in _BASE64.findall(data) if depth else ():
        found |= markers_in(b64decode(text + b"A" * (-len(text) % 4)), depth - 1)
    return found


@dataclass(frozen=True)
class Chat:
    kind: int
    users: tuple[str, ...]
    group_id: str = ""
    root_id: int = 0
    """If set, this is the thread of that message in the chat."""

    @property
    def home(self) -> Chat:
        return replace(self, root_id=0)

    def seen_by(self, uid: str) -> dict[str, Any]:
        return self._named(self.group_id or next(each for each in self.users if each != uid))

    def in_call_of(self, uid: str) -> dict[str, Any]:
        return self.home.seen_by(uid) | ({"thread_root_message_id": str(self.root_id)} if self.root_id else {})

    @property
    def stored(self) -> dict[str, Any]:
        return self._named(self.group_id or "@".join(self.users))

    def _named(self, name: str) -> dict[str, Any]:
        if self.root_id:
            return {"channel_id": Thread(ChannelId(self.kind, name), self.root_id).id, "channel_type": THREAD}
        return {"channel_id": name, "channel_type": self.kind}


@dataclass(eq=False)
class Sent:
    """A message, and the markers that it has now."""

    chat: Chat
    sender: str
    request: dict[str, Any]
    id: str
    seq: int
    payload: str
    is_command: bool
    is_stream: bool
    streamed: list[str] = field(default_factory=list)
    reactions: dict[str, str] = field(default_factory=dict)
    version: int = 0
    is_deleted: bool = False
    is_trimmed: bool = False
    reported: set[str] = field(default_factory=set)

    @property
    def markers(self) -> set[str]:
        return {self.payload, *self.streamed, *self.reactions.values()}

    def named_by(self, uid: str) -> dict[str, Any]:
        return {**self.chat.seen_by(uid), "login_uid": uid, "message_id": self.id}


class Story:
    """Takes random steps through the API, and knows which markers are deleted."""

    STEPS: tuple[str, ...] = (
        *("send", "send", "send", "send_stream", "send_command", "extend_stream", "edit", "edit", "react", "react"),
        *("take_back", "pin", "report", "recall", "erase_message", "erase_user", "trim"),
    )

    def __init__(self, api: Api, seed: int) -> None:
        self.api = api
        self.rng = random.Random(seed)
        self.groups = [Chat(GROUP, WRITERS, "lunch"), Chat(GROUP, WRITERS, "office")]
        pairs = [("ann", "ben"), ("ben", "cat"), ("ann", "forgetful"), ("cat", "stalled"), ("ann", BOT)]
        self.chats = [*self.groups, *(Chat(PERSON, pair) for pair in pairs)]
        self.threads: list[Chat] = []
        self.members = [*WRITERS, *LISTENERS, BOT]
        self.messages: list[Sent] = []
        self.deleted: dict[str, str] = {}
        """The markers that must not be seen again, and the step that deleted each."""
        self.in_change_events: set[str] = set()
        """Deleted reactions that a waiting msg.change may still report, as the manual says."""
        self.in_reports: set[str] = set()
        """The markers of which an open report may have a copy, also after an edit or a recall."""
        self.readers: tuple[str, ...] = ("ben",)
        """Users in whose name the routes are called, besides the first user of each chat."""
        self._count = 0
        self._step = ""

    async def run(self, count: int) -> None:
        for group in self.groups:
            await self.api.create(group.group_id, self.members)
        for chat in (self.groups[0], self.chats[2], self.chats[4]):
            self.threads.append(await self.begin_thread(chat))
        # Each step is taken, and the last ones leave something of each kind to be found.
        steps = [self.STEPS[number % len(self.STEPS)] for number in range(count)]
        self.rng.shuffle(steps)
        for self._step in ["send", "send_stream"] * 4 + steps:
            await getattr(self, self._step)()
        await self.send_command(self.groups[0])
        self.threads.append(await self.begin_thread(self.groups[1]))
        for chat in (*self.groups, self.threads[-1]):
            await self.send_stream(chat)
            await self.report(self.messages[-1])
            for step in (self.edit, self.react, self.pin, self.report):
                await step(await self.send(chat))

    def is_hidden(self, marker: str, uid: str, chat: Chat | None) -> bool:
        """Whether a user must not get a marker that others may see. chat: the one that the request names."""
        return False

    def new_marker(self, kind: str) -> str:
        self._count += 1
        return f"mk{kind}{self._count}z"

    def choose(self, *, is_stream: bool | None = None, is_deleted: bool = False) -> Sent | None:
        messages = [
            each
            for each in self.messages
            if each.is_deleted == is_deleted and not each.is_command and is_stream in (None, each.is_stream)
        ]
        return self.rng.choice(messages) if messages else None

    def delete(self, *markers: str) -> None:
        self.deleted = dict.fromkeys(markers, self._step) | self.deleted

    def delete_message(self, message: Sent) -> None:
        message.is_deleted = True
        self.in_reports -= message.reported
        self.delete(*message.markers)

    # -- steps that write --

    async def send(self, chat: Chat | None = None, *, is_stream: bool = False, is_command: bool = False) -> Sent:
        chat = chat or self.rng.choice(self.groups * 2 + self.chats + self.threads * 2)
        sender = self.rng.choice([uid for uid in chat.users if uid in WRITERS])
        marker = self.new_marker("command" if is_command else "payload")
        request = {
            **chat.seen_by(sender),
            "from_uid": sender,
            "payload": _payload(marker),
            "client_msg_no": f"number-{self._count}",
            "is_stream": int(is_stream),
            "header": {"sync_once": int(is_command), "red_dot": 1},
        }
        data = (await self.api.post("/message/send", request))["data"]
        seq = 1 + sum(each.chat == chat and each.is_command == is_command for each in self.messages)
        self.messages.append(Sent(chat, sender, request, str(data["message_id"]), seq, marker, is_command, is_stream))
        return self.messages[-1]

    async def begin_thread(self, chat: Chat) -> Chat:
        thread = replace(chat, root_id=int((await self.send(chat)).id))
        await self.send(thread)
        return thread

    async def send_command(self, chat: Chat | None = None) -> None:
        await self.send(chat or self.rng.choice(self.groups), is_command=True)

    async def send_stream(self, chat: Chat | None = None) -> None:
        message = await self.send(chat, is_stream=True)
        await self.api.post("/message/event", self.delta(message, "") | {"event_type": "stream.open", "payload": {}})
        await self.extend_stream(message)

    async def extend_stream(self, message: Sent | None = None) -> None:
        if message := message or self.choose(is_stream=True):
            message.streamed.append(self.new_marker("stream"))
            await self.api.post("/message/event", self.delta(message, message.streamed[-1]))

    def delta(self, message: Sent, marker: str) -> dict[str, Any]:
        names = {name: message.request[name] for name in ("channel_id", "channel_type", "from_uid", "client_msg_no")}
        payload = {"kind": "text", "delta": f"{marker} "}
        return {**names, "event_id": f"event-{self._count}", "event_type": "stream.delta", "payload": payload}

    async def edit(self, message: Sent | None = None) -> None:
        if message := message or self.choose(is_stream=False):
            old, message.payload = message.payload, self.new_marker("edit")
            expected = {"expected_version": str(message.version), "expected_content_epoch": "0"}
            change = {"request_id": str(self._count), "payload": _payload(message.payload)}
            await self.api.post("/message/update", message.named_by(message.sender) | expected | change)
            message.version += 1
            self.delete(old)

    async def react(self, message: Sent | None = None) -> None:
        if message := message or self.choose():
            uid = self.rng.choice([uid for uid in message.chat.users if uid in WRITERS])
            if uid not in message.reactions:
                message.reactions[uid] = self.new_marker("reaction")
                await self.api.post("/message/react", message.named_by(uid) | {"emoji": message.reactions[uid]})

    async def pin(self, message: Sent | None = None) -> None:
        if message := message or self.choose():
            await self.api.post("/message/pin", message.named_by(message.sender))

    async def report(self, message: Sent | None = None) -> None:
        if message := message or self.choose():
            # Only its two users can report in the thread of a one-to-one chat.
            uid = next(each for each in message.chat.users if each != message.sender) if message.chat.root_id else "dan"
            await self.api.post("/message/report", message.chat.stored | {"message_seq": message.seq, "uid": uid})
            message.reported.update(message.markers)
            self.in_reports |= message.reported

    # -- steps that delete --

    async def take_back(self) -> None:
        if messages := [each for each in self.messages if each.reactions and not each.is_deleted]:
            message = self.rng.choice(messages)
            uid, marker = message.reactions.popitem()
            await self.api.post("/message/react", message.named_by(uid) | {"emoji": ""})
            self.in_change_events.add(marker)
            self.delete(marker)

    async def recall(self) -> None:
        if message := self.choose():
            await self.api.post("/message/revoke", message.named_by(message.sender))
            self.in_change_events.update(message.reactions.values())
            self.delete_message(message)
            self.in_reports |= message.reported

    async def erase_message(self) -> None:
        if message := self.choose():
            await self.api.post("/message/erase", message.chat.stored | {"message_seq": message.seq})
            self.delete_message(message)

    async def erase_user(self, **options: bool) -> tuple[str, Chat]:
        uid, chat = self.rng.choice(WRITERS), self.rng.choice(self.groups + self.chats)
        await self.until_done("/erase", chat.stored | {"uid": uid} | options)
        for message in self.messages:
            if (message.chat.home, message.sender) == (chat, uid):
                self.delete_message(message)
        return uid, chat

    async def trim(self) -> None:
        chat, count = self.rng.choice(self.groups + self.chats), self.rng.randint(1, 6)
        await self.api.post("/retention/set", chat.stored | {"count": count})
        await self.until_done("/retention/run", chat.stored)
        await self.api.post("/retention/clear", chat.stored)
        for is_command in (False, True):
            log = [each for each in self.messages if (each.chat, each.is_command) == (chat, is_command)]
            for message in log[:-count]:
                self.delete_message(message)
                message.is_trimmed = True
        for thread in (each for each in self.threads if each.home == chat):
            [root] = [each for each in self.messages if (each.chat, int(each.id)) == (chat, thread.root_id)]
            replies = [each for each in self.messages if each.chat == thread]
            for message in replies if root.is_trimmed else replies[:-count]:
                self.delete_message(message)

    async def until_done(self, path: str, body: dict[str, Any]) -> None:
        while cursor := (await self.api.post(path, body))["cursor"]:
            body = body | {"cursor": cursor}


def _payload(marker: str) -> str:
    return b64encode(json.dumps({"type": 1, "content": f"{COMMON_WORD} {marker}"}).encode()).decode()
