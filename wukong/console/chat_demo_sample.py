"""The sample conversation of the chat demo: ordinary messages, which are stored when a visitor first needs them."""

import asyncio
from typing import Any, Literal, NamedTuple

import msgspec

from wukong.api.use_cases import UseCases
from wukong.api.user_calls.calls import UserCallBody
from wukong.channel.commands import ChannelInfo
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import GROUP, PERSON, RED_DOT, THREAD
from wukong.errors import RequestRefused

Language = Literal["en", "zh"]

ALICE, BOB, CAROL = USERS = ("demo-alice", "demo-bob", "demo-carol")
_NUMBER_PREFIX = "sample-"


class _Text(NamedTuple):
    en: str
    zh: str

    def translate(self, language: Language) -> str:
        return self.zh if language == "zh" else self.en


class _Line(NamedTuple):
    sender: str
    text: _Text
    is_reply: bool = False
    """It answers the line before it."""
    is_pinned: bool = False
    reactions: tuple[tuple[str, str], ...] = ()
    """Pairs of a uid and an emoji."""
    thread: tuple[tuple[str, _Text], ...] = ()
    """The senders and texts of the replies in its thread."""


class _Chat(NamedTuple):
    """A chat as Alice names it. Each language has its own groups; a chat of two gets the first visitor's language."""

    type: int
    id: _Text
    lines: list[_Line]
    readers: tuple[str, ...] = ()


_MAIN_GROUP = _Text("demo-Launch", "demo-产品发布")
# The list of chats shows the last one first.
_CHATS = [
    _Chat(
        PERSON,
        _Text(BOB, BOB),
        [
            _Line(BOB, _Text("Coffee at three?", "三点去喝咖啡？")),
            _Line(ALICE, _Text("See you there ☕", "好，到时见 ☕")),
        ],
        readers=(ALICE, BOB),
    ),
    _Chat(PERSON, _Text(CAROL, CAROL), [_Line(CAROL, _Text("Got five minutes later?", "待会儿有五分钟吗？"))]),
    _Chat(
        GROUP,
        _Text("demo-Design", "demo-设计"),
        [
            _Line(CAROL, _Text("The new icons are ready for review.", "新图标做好了，请大家看看。")),
            _Line(BOB, _Text("They look great in the dark theme.", "深色主题下很好看。"), reactions=((CAROL, "❤️"),)),
        ],
    ),
    _Chat(
        GROUP,
        _MAIN_GROUP,
        [
            _Line(BOB, _Text("Morning! Any news?", "早！有进展吗？")),
            _Line(CAROL, _Text("The release passed all tests.", "新版本通过了全部测试。")),
            _Line(
                CAROL,
                _Text("Checklist: https://example.com/launch", "发布清单：https://example.com/launch"),
                is_pinned=True,
                thread=(
                    (ALICE, _Text("Who writes the release notes?", "发布说明谁来写？")),
                    (BOB, _Text("I do. A draft is ready by noon.", "我来写，中午前出初稿。")),
                    (CAROL, _Text("Thanks! I'll add the screenshots.", "谢谢！截图我来补。")),
                ),
            ),
            _Line(
                ALICE,
                _Text("Great! Can we ship on Thursday?", "太棒了！周四能上线吗？"),
                reactions=((BOB, "🎉"), (CAROL, "🎉")),
            ),
            _Line(
                BOB,
                _Text("Yes! We only need Dave.", "可以！就差 Dave 还没进群。"),
                is_reply=True,
            ),
            _Line(ALICE, _Text("Adding him right now.", "我这就拉他进来。")),
        ],
        readers=USERS,
    ),
]


class SampleConversation:
    """Stores the sample's chats. Their stored messages show what is left to do, also after a restart."""

    def __init__(self, use_cases: UseCases) -> None:
        self._use_cases = use_cases
        self._lock = asyncio.Lock()

    async def store(self, language: Language) -> str:
        """Store what is missing of the sample, and return the id of its main group."""
        async with self._lock:
            for chat in _CHATS:
                try:
                    await self._store_chat(chat, language)
                except RequestRefused:
                    # An operator has banned or removed a user, or a hook refuses the text. The demo works without it.
                    continue
        return _MAIN_GROUP.translate(language)

    async def _store_chat(self, chat: _Chat, language: Language) -> None:
        chat_id = chat.id.translate(language)
        if chat.type == GROUP:
            group = ChannelId(GROUP, chat_id)
            members, _ = await self._use_cases.members.page(group, limit=1)
            if not members:
                await self._use_cases.members.put_members(group, list(USERS), info=ChannelInfo())

        async def call(uid: str, name: str, **fields: object) -> Any:
            body = msgspec.json.encode({"channel_id": name_for(uid), "channel_type": chat.type, **fields})
            response = await self._use_cases.user_calls.forward(UserCallBody(uid, name, msgspec.Raw(body)))
            assert isinstance(response.body, bytes)
            return msgspec.json.decode(response.body) if response.status == 200 else None

        def name_for(uid: str) -> str:
            return ALICE if uid == chat_id else chat_id

        history = await call(ALICE, "history", counts=0)
        if not history or not all(each["client_msg_no"].startswith(_NUMBER_PREFIX) for each in history["messages"]):
            return
        stored_count = history["last_seq"]
        previous_id = history["messages"][-1]["message_idstr"] if history["messages"] else ""
        for index, line in enumerate(chat.lines[stored_count:], stored_count):
            content = _to_content(line.text, language)
            if line.is_reply:
                content["reply"] = {"message_id": previous_id, "message_seq": index}
            sent = await self._use_cases.messages.send(
                channel_id=name_for(line.sender),
                channel_type=chat.type,
                from_uid=line.sender,
                payload=msgspec.json.encode(content),
                flags=RED_DOT,
                client_msg_no=f"{_NUMBER_PREFIX}{index}",
            )
            previous_id = sent.message_idstr
            for uid, emoji in line.reactions:
                await call(uid, "react", message_id=sent.message_idstr, emoji=emoji)
            if line.is_pinned:
                await call(line.sender, "pin", message_id=sent.message_idstr)
            for number, (uid, text) in enumerate(line.thread):
                await self._use_cases.messages.send(
                    channel_id=Thread(ChannelId(chat.type, name_for(uid)), int(sent.message_idstr)).id,
                    channel_type=THREAD,
                    from_uid=uid,
                    payload=msgspec.json.encode(_to_content(text, language)),
                    flags=RED_DOT,
                    client_msg_no=f"{_NUMBER_PREFIX}{index}-{number}",
                )
        if stored_count < len(chat.lines):
            for uid in chat.readers:
                await call(uid, "read")


def _to_content(text: _Text, language: Language) -> dict[str, object]:
    return {"type": 1, "content": text.translate(language)}
