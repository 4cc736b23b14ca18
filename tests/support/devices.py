"""A device that keeps its chats as docs/writing-a-client.md says: after loading them, it only applies changes."""

from base64 import urlsafe_b64decode
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

Json = dict[str, Any]
CallFunction = Callable[..., Awaitable[Any]]
"""Takes a call's name and fields. Returns its answer, or None if the user may not read the chat."""

PAGE_COUNT = 7


class Chat(NamedTuple):
    """A chat as a user names it."""

    channel_id: str
    channel_type: int


class Shown(NamedTuple):
    """What a device shows of a message."""

    message_id: str
    payload: str
    version: str
    is_removed: bool
    is_pinned: bool
    reactions: tuple[tuple[str, str], ...]
    streamed: str
    is_streaming: bool


def shown(message: Json) -> Shown:
    meta = message.get("event_meta")
    return Shown(
        message["message_id"],
        message["payload"],
        message.get("version", "0"),
        "revoke" in message,
        "is_pinned" in message.get("message_extra", {}),
        tuple((each["uid"], each["emoji"]) for each in message.get("reactions", ())),
        message.get("stream_data", ""),
        meta is not None and not (meta["completed"] or message.get("end")),
    )


class OpenChat:
    """The pins of a chat, and its messages from `low_seq` on."""

    def __init__(self, call: CallFunction, chat: Chat) -> None:
        self._call, self._chat = call, chat
        self.messages: dict[int, Shown] = {}
        self.pins: dict[int, Shown] = {}
        self.low_seq = self._last_seq = 0
        self._cursor = ""

    async def read(self, name: str, **fields: Any) -> Any:
        return await self._call(name, **self._chat._asdict(), **fields)

    async def refresh(self) -> None:
        """Load the chat, or apply its changes. It becomes empty if the user may not read it."""
        page: Json | None = {"more": True}
        while self._cursor and page and page["more"]:
            page = await self.read("changes", cursor=self._cursor, extras=1)
            if page is None or page["reset_required"]:
                self._cursor = ""
            else:
                await self._apply(page)
        if not self._cursor:
            await self._load()
        for seq in [seq for seq, message in (self.messages | self.pins).items() if message.is_streaming]:
            for message in (await self.read("history", around=seq, limit=1, counts=0))["messages"]:
                self._replace(message)

    async def load_older(self) -> bool:
        """Load a page of older messages. Returns whether there are more."""
        if not self.low_seq or (page := await self.read("history", below=self.low_seq, limit=PAGE_COUNT)) is None:
            return False
        self._add(page)
        return bool(page["more"])

    async def _load(self) -> None:
        self.messages, self.pins, self.low_seq, self._last_seq = {}, {}, 0, 0
        if (page := await self.read("history", limit=PAGE_COUNT, counts=0)) is None:
            return
        self._cursor, self._last_seq = page["cursor"], page["last_seq"]
        self._add(page)
        self.pins = {each["message_seq"]: shown(each) for each in (await self.read("pins", above=0))["messages"]}

    def _add(self, older: Json) -> None:
        self.messages |= {each["message_seq"]: shown(each) for each in older["messages"]}
        self.low_seq = older["messages"][0]["message_seq"] if older["more"] else 0

    async def _apply(self, page: Json) -> None:
        self._cursor = page["next_update_cursor"]
        for message in page["updates"]:
            self._replace(message)
        for messages in (self.messages, self.pins):
            for reaction in page["reactions"]:
                if message := messages.get(reaction["message_seq"]):
                    others = tuple(each for each in message.reactions if each[0] != reaction["uid"])
                    own = ((reaction["uid"], reaction["emoji"]),) if reaction["emoji"] else ()
                    messages[reaction["message_seq"]] = message._replace(reactions=others + own)
            for seq in [seq for seq in messages if seq < page["first_seq"]]:
                del messages[seq]
        while self._last_seq < page["last_seq"]:
            newer = await self.read("history", above=self._last_seq, limit=PAGE_COUNT, counts=0)
            self.messages |= {each["message_seq"]: shown(each) for each in newer["messages"]}
            self._last_seq = newer["messages"][-1]["message_seq"] if newer["more"] else newer["last_seq"]

    def _replace(self, message: Json) -> None:
        seq = message["message_seq"]
        if self.low_seq <= seq <= self._last_seq:
            self.messages[seq] = shown(message)
        self.pins.pop(seq, None)
        if shown(message).is_pinned:
            self.pins[seq] = shown(message)


class Device:
    """A user's list of chats and open chats. For every listed chat, it also listens for messages and edits."""

    def __init__(self, call: CallFunction, *, has_rest: bool = False) -> None:
        """has_rest: it reads the later pages by name, instead of repeating the call."""
        self._call, self.has_rest = call, has_rest
        self.entries: dict[Chat, Json] = {}
        self.open_chats: dict[Chat, OpenChat] = {}
        self.heard: dict[Chat, dict[int, str]] = {}
        """The versions of the messages that were sent after a chat was first listed, by seq."""
        self._epoch = ""

    def open(self, chat: Chat) -> OpenChat:
        return self.open_chats.setdefault(chat, OpenChat(self._call, chat))

    async def sync(self, chat: Chat | None = None) -> None:
        """Bring the whole list up to date, or one chat of it."""
        page = {"more": True}
        while page["more"]:
            page = await self._read_page([*self.entries] if chat is None else [chat], chat._asdict() if chat else {})
            rest = _chats_of(page)
            while rest:
                names = rest[:PAGE_COUNT]
                later = await self._read_page(names, {"chats": [each._asdict() for each in names]})
                rest[:PAGE_COUNT] = _chats_of(later)

    async def _read_page(self, chats: list[Chat], fields: Json) -> Json:
        have = "".join(self.entries[chat]["tag"] for chat in chats if chat in self.entries)
        page: Json = await self._call("sync", have=have, rest=self.has_rest, **fields)
        if page["epoch"] != self._epoch:
            # Open chats stay, so that their cursors have to notice the restore.
            self._epoch, self.heard = page["epoch"], {}
            self.entries = {key: entry | {"cursor": ""} for key, entry in self.entries.items()}
        for entry in page["chats"]:
            key = Chat(entry["channel_id"], entry["channel_type"])
            assert entry["tag"] != self.entries.get(key, {}).get("tag"), f"an unchanged entry came again: {entry}"
            await self._listen(key, self.entries.get(key), entry)
            self.entries[key] = entry
        rest = _chats_of(page)
        self.entries = {
            key: each for key, each in self.entries.items() if each["tag"] not in page["gone"] or key in rest
        }
        self.heard = {key: versions for key, versions in self.heard.items() if key in self.entries}
        return page

    async def _listen(self, chat: Chat, old: Json | None, new: Json) -> None:
        if old is None or not old["cursor"]:
            return
        versions = self.heard.setdefault(chat, {})
        page = {"more": new["cursor"] != old["cursor"], "next_update_cursor": old["cursor"]}
        while page["more"]:
            page = await self._call("changes", **chat._asdict(), cursor=page["next_update_cursor"])
            if page["reset_required"]:
                assert _history_version(old) != _history_version(new), "only the rule on history resets a listed chat"
                versions.clear()
            versions |= {
                seq: each["version"] for each in page["updates"] if (seq := int(each["message_seq"])) in versions
            }
        above, page = old["last_seq"], {"more": new["last_seq"] > old["last_seq"]}
        while page["more"]:
            page = await self._call("history", **chat._asdict(), above=above, counts=0)
            versions |= {each["message_seq"]: each.get("version", "0") for each in page["messages"]}
            above = max(versions, default=above)


def _history_version(entry: Json) -> bytes:
    """The end of an entry's cursor, which only chats have whose rule on history was ever set."""
    return urlsafe_b64decode(entry["cursor"])[32:]


def _chats_of(page: Json) -> list[Chat]:
    return [Chat(*name[:2]) for name in page.get("rest", ())]


async def compare_lists(old: Device, call: CallFunction) -> Device:
    """Sync a device's list, and check that a new device has the same. Returns the new one."""
    new = Device(call, has_rest=not old.has_rest)
    for device in (old, new):
        await device.sync()
    _check_equal(old.entries, new.entries, "the list")
    return new


async def compare_with_new_device(old: Device, call: CallFunction, uid: str) -> None:
    """Sync a device, and check that it shows the same as a new one."""
    new = await compare_lists(old, call)
    for chat, kept in old.open_chats.items():
        await kept.refresh()
        fresh = new.open(chat)
        await fresh.refresh()
        while fresh.low_seq > kept.low_seq and await fresh.load_older():
            pass
        _check_equal(kept.messages, {seq: each for seq, each in fresh.messages.items() if seq >= kept.low_seq}, chat)
        _check_equal(kept.pins, fresh.pins, f"the pins of {chat}")
        for seq, version in old.heard.get(chat, {}).items():
            assert seq not in fresh.messages or fresh.messages[seq].version == version, (chat, seq)
        await _check_read_counts(fresh, uid)


def _check_equal(old: dict[Any, Any], new: dict[Any, Any], subject: object) -> None:
    differences = {key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}
    assert not differences, f"the old and the new device differ in {subject}: {differences}"


async def _check_read_counts(chat: OpenChat, uid: str) -> None:
    """Check that the steps of `changes` give the counts that the history has."""
    if (page := await chat.read("changes", counts=1)) is None:
        return
    for message in (await chat.read("history", limit=PAGE_COUNT))["messages"]:
        if message["from_uid"] == uid:
            step = [each for each in page["read_counts"] if each[0] <= message["message_seq"]][-1]
            assert step[1:] == [message["message_extra"][name] for name in ("readed_count", "unread_count")]
