"""Many random steps on a node in memory: a device that only applies changes shows the same as a new one."""

import random
from base64 import b64encode

import msgspec
import pytest

from tests.api.calls import Api
from tests.support.chat_life import GROUPS, ChatLife
from tests.support.devices import Chat
from tests.support.stack import Stack
from wukong.api.user_calls.lists import chat_list
from wukong.api.user_calls.messages import changes
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.node import chat_lists


class LifeWithRestores(ChatLife):
    """Also restores the deleted and erased messages of the first group, from a backup that has all of them."""

    api: Api

    def __init__(self, api: Api, rng: random.Random) -> None:
        super().__init__(api, rng)
        self._backup: dict[int, Message] = {}
        self.steps |= {self.restore: 2, self.wait: 5}

    def _back_up(self) -> None:
        stored = self.api.stack.messages(ChannelId(2, GROUPS[0].channel_id))
        self._backup = {each.message_seq: each for each in stored} | self._backup

    async def erase(self, uid: str, chat: Chat) -> None:
        self._back_up()
        await super().erase(uid, chat)

    async def trim(self, uid: str, chat: Chat) -> None:
        self._back_up()
        await super().trim(uid, chat)

    async def restore(self, uid: str, chat: Chat) -> None:
        for message in self._backup.values():
            encoded = b64encode(msgspec.msgpack.encode([message])).decode()
            await self.post("/restore/messages", {**GROUPS[0]._asdict(), "messages": encoded})
        # Without `extras`, the feed does not report that a deleted message is back in its first version.
        for _, device in self.devices:
            device.heard.clear()

    async def wait(self, uid: str, chat: Chat) -> None:
        self.api.stack.clock.ms += 1_000


@pytest.mark.slow
@pytest.mark.parametrize("list_limit_count", [4, 1_000])
async def test_old_and_new_devices_agree(list_limit_count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for module, name in ((changes, "MESSAGES"), (changes, "REACTIONS")):
        monkeypatch.setattr(module, f"{name}_LIMIT_COUNT", 2)
    monkeypatch.setattr(chat_list, "CHATS_LIMIT_COUNT", min(list_limit_count - 1, 5))
    monkeypatch.setattr(chat_lists, "_READ_AT_ONCE_CHATS", min(list_limit_count // 2, 100))
    async with Api(await Stack(slot_count=2, conversation_max_count=list_limit_count).start()) as api:
        life = LifeWithRestores(api, random.Random(random.random()))
        await life.start()
        await life.run(350)
        await life.compare_all()
    assert life.succeeded >= {"edit", "recall", "react", "pin", "unpin", "read", "unread", "set_chat"}
