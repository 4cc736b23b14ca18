"""The back end in docs/phones.md for the providers of WuKongIM's SDKs, against a real server."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.support.pages import DOCS, blocks_of
from tests.support.server import ServerProcess
from tests.support.wire import GROUP, PERSON, unique
from wukong.client import AdminClient, ApiRefused, text_payload

RECIPE: dict[str, Any] = {}
[_BLOCK] = (block for block in blocks_of((DOCS / "phones.md").read_text()) if "def read_history" in block.text)
exec(_BLOCK.text, RECIPE)
list_chats, read_history = RECIPE["list_chats"], RECIPE["read_history"]

# The fields that the SDK for Android reads, with the types that its classes need.
CHAT_FIELDS = {"channel_id": str, "channel_type": int, "last_client_msg_no": str, "recents": list}
CHAT_FIELDS |= dict.fromkeys(("last_msg_seq", "timestamp", "unread", "version"), int)
MESSAGE_FIELDS = {"message_id": str, "client_msg_no": str, "from_uid": str, "channel_id": str, "payload": dict}
MESSAGE_FIELDS |= dict.fromkeys(("message_seq", "channel_type", "timestamp", "setting", "expire"), int)


class Phone:
    """Keeps a list as the SDKs for Android and Flutter do: it stores every message that it gets, also a second time."""

    def __init__(self, admin: AdminClient, uid: str) -> None:
        self.messages: list[dict[str, Any]] = []
        self._admin, self._uid = admin, uid

    @property
    def texts(self) -> list[str]:
        return sorted(each["payload"]["content"] for each in self.messages)

    async def log_in(self) -> dict[tuple[str, int], tuple[int, str]]:
        """Return each chat's unread count and preview. The SDKs look the preview up among their stored messages."""
        seqs = {(each["channel_id"], each["channel_type"]): each["message_seq"] for each in self.messages}
        last_msg_seqs = "|".join(f"{name}:{kind}:{seq}" for (name, kind), seq in seqs.items())
        chats = (await list_chats(self._admin, self._uid, last_msg_seqs))["conversations"]
        self.messages += [message for chat in chats for message in chat["recents"]]
        texts = {each["client_msg_no"]: each["payload"]["content"] for each in self.messages}
        return {
            (chat["channel_id"], chat["channel_type"]): (chat["unread"], texts[chat["last_client_msg_no"]])
            for chat in chats
        }


@pytest.fixture
async def admin(server: ServerProcess) -> AsyncIterator[AdminClient]:
    async with AdminClient(server.http_url) as opened:
        yield opened


async def test_the_list_and_the_history_have_the_fields_of_the_sdks(admin: AdminClient) -> None:
    ann, ben = unique("ann"), unique("ben")
    await admin.send_message(ben, PERSON, "from the system")
    for payload in (b"\xff", b"[]", text_payload("noon?")):
        sent = await admin.send_message(ben, PERSON, payload, from_uid=ann)
    await admin.edit_message(ann, ben, PERSON, sent.message_id, text_payload("one?"))
    [chat] = (await list_chats(admin, ben))["conversations"]
    assert {name: type(chat[name]) for name in CHAT_FIELDS} == CHAT_FIELDS
    assert (chat["channel_id"], chat["unread"], chat["last_client_msg_no"]) == (ann, 3, sent.client_msg_no)
    messages = (await read_history(admin, ben, ann, PERSON, 0, 0, 10, 0))["messages"]
    for message in (*chat["recents"], *messages):
        assert {name: type(message[name]) for name in MESSAGE_FIELDS} == MESSAGE_FIELDS
        assert message["channel_id"] == ann
    assert [each["payload"] for each in messages] == [{"type": 0}, {"type": 0}, {"type": 1, "content": "one?"}]


async def test_repeated_logins_hand_over_no_message_twice_and_keep_counts_and_previews(admin: AdminClient) -> None:
    ann, ben = unique("ann"), unique("ben")
    # The group has Ann's uid as its id, so only the type tells the two chats apart.
    await admin.create_channel(ann, subscribers=[ann, ben])
    for text in ("one", "two", "three"):
        await admin.send_message(ann, GROUP, text_payload(text), from_uid=ann)
    await admin.send_message(ben, PERSON, text_payload("noon?"), from_uid=ann)
    phone = Phone(admin, ben)
    for _ in range(5):
        assert await phone.log_in() == {(ann, GROUP): (3, "three"), (ann, PERSON): (1, "noon?")}
    assert phone.texts == ["noon?", "three"]

    await admin.user_call(ben, "read", {"channel_id": ann, "channel_type": GROUP})
    await admin.send_message(ben, PERSON, text_payload("one?"), from_uid=ann)
    new_phone = Phone(admin, ben)
    for each in (phone, phone, new_phone):
        assert await each.log_in() == {(ann, GROUP): (0, "three"), (ann, PERSON): (2, "one?")}
    assert (phone.texts, new_phone.texts) == (["noon?", "one?", "three"], ["one?", "three"])


async def test_ids_with_the_separators_of_the_seqs_are_told_apart(admin: AdminClient) -> None:
    ann, ben, team = unique("ann"), unique("ben"), unique("team")
    groups = [f"a|{team}", f"|{team}|", f"{team}:2", f"{team}:2:9", f":{team}:", f"{team} 午饭 (.*)"]
    phone = Phone(admin, ben)
    # The plain id comes last, when the phone's seqs already contain it as a part of other ids.
    for group in (*groups, team):
        await admin.create_channel(group, subscribers=[ann, ben])
        await admin.send_message(group, GROUP, text_payload(group), from_uid=ann)
        assert (await phone.log_in())[group, GROUP] == (1, group)
    await phone.log_in()
    assert phone.texts == sorted([*groups, team])


async def test_seqs_that_cannot_be_read_leave_no_message_out(admin: AdminClient) -> None:
    ann, ben = unique("ann"), unique("ben")
    await admin.send_message(ben, PERSON, text_payload("noon?"), from_uid=ann)
    for last_msg_seqs in ("null", "|", f"{ann}:1", f"{ann}:1:x", f"{ann}:1:{'9' * 5_000}"):
        [chat] = (await list_chats(admin, ben, last_msg_seqs))["conversations"]
        assert len(chat["recents"]) == 1, last_msg_seqs


async def test_pages_are_those_of_wukongim_even_if_large_messages_shorten_the_calls(admin: AdminClient) -> None:
    ann, group = unique("ann"), unique("group")
    await admin.create_channel(group, subscribers=[ann])
    for _ in range(9):
        await admin.send_message(group, GROUP, text_payload("x" * 100_000), from_uid=ann)
    older = [(0, 0, 4, 0), (7, 0, 4, 0), (7, 5, 4, 0), (2, 0, 4, 0), (9, 0, 20, 0)]
    newer = [(0, 0, 4, 1), (2, 0, 5, 1), (2, 4, 5, 1), (8, 0, 5, 1), (10, 0, 5, 1), (0, 3, 5, 1)]
    for start, end, limit, mode in older + newer:
        page = await read_history(admin, ann, group, GROUP, start, end, limit, mode)
        expected = await admin.sync_messages(
            ann, group, GROUP, start_message_seq=start, end_message_seq=end, limit=limit, newer=bool(mode)
        )
        seqs = [each["message_seq"] for each in page["messages"]]
        assert seqs == [each.message_seq for each in expected.messages], (start, end, limit, mode)
    # The SDK for Android asks like this for the newest messages above one that it has.
    page = await read_history(admin, ann, group, GROUP, 0, 7, 4, 0)
    assert ([each["message_seq"] for each in page["messages"]], page["more"]) == ([8, 9], 0)
    with pytest.raises(ApiRefused) as refused:
        await read_history(admin, unique("stranger"), group, GROUP, 0, 0, 4, 0)
    assert refused.value.code == "channel_not_accessible"
