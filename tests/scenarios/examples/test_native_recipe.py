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
