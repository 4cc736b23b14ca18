"""The conversation list in the form of WuKongIM v3."""

from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.edit_calls import edit, send_text, text

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("limit", [1, 2, 5])
async def test_the_pages_together_have_the_conversations_of_a_sync(api: Api, limit: int) -> None:
    for uid in "bcdefg":
        api.stack.clock.ms += 1_000
        newest = await send_text(api, {"channel_id": uid, "channel_type": 1, "login_uid": "a"})
    await api.post("/message/send", {"channel_id": "a", "channel_type": 1, "payload": text("from the system")})
    await api.post("/conversations/delete", {"uid": "a", "channel_id": "c", "channel_type": 1})
    await api.post("/message/update", edit(newest))
    listed, page = [], {"next_cursor": "", "done": False}
    while not page["done"]:
        page = await api.post("/conversation/list", {"uid": "a", "limit": limit, "cursor": page["next_cursor"]})
        assert len(page["conversations"]) <= limit and not page["reset_required"]
        listed += page["conversations"]
    synced = await api.post("/conversation/sync", {"uid": "a", "login_uid": "a", "msg_count": 1})
    assert listed[0]["channel_id"] == "g"
    listed.sort(key=lambda chat: chat["channel_id"], reverse=True)
    assert [chat["channel_id"] for chat in listed] == list("gfedb")
    for chat, expected in zip(listed, synced, strict=True):
        assert chat["last_message"] == expected["recents"][0] | {"server_timestamp_ms": expected["timestamp"] * 1000}
        assert (chat["unread"], chat["read_seq"]) == (expected["unread"], expected["readed_to_msg_seq"])
    again = await api.post("/conversation/list", {"uid": "a", "completed_coverage": page["coverage"]})
    assert again["reset_required"], "deletions are not listed, so the client must replace its list"


async def test_a_conversation_that_gets_a_message_between_two_pages_is_listed_once(api: Api) -> None:
    listed, page = [], {"next_cursor": "", "done": False}
    while not page["done"]:
        for uid in "bcdef":
            api.stack.clock.ms += 1_000
            await send_text(api, {"channel_id": uid, "channel_type": 1, "login_uid": "a"})
        page = await api.post("/conversation/list", {"uid": "a", "limit": 2, "cursor": page["next_cursor"]})
        listed += [chat["channel_id"] for chat in page["conversations"]]
    assert (listed[:2], sorted(listed)) == (["f", "e"], list("bcdef"))


@pytest.mark.parametrize(
    "fields", [{"uid": ""}, {"limit": 201}, {"cursor": "nonsense"}, {"cursor": "é"}, {"cursor": 1}]
)
async def test_an_invalid_request_is_refused_with_its_code(api: Api, fields: dict[str, object]) -> None:
    answer = await api.call("POST", "/conversation/list", {"uid": "a", **fields})
    assert (answer.status, answer.body["code"]) == (400, "invalid_request")


async def listed_and_retried(api: Api) -> list[Any]:
    """User b's conversations, which must be the same in both routes."""
    page = await api.post("/conversation/list", {"uid": "b"})
    again = await api.post("/conversation/retry", {"uid": "b", "channels": [GROUP, GROUP]})
    assert [again[name] for name in ("conversations", "deletes")] == [page["conversations"], page["deletes"]]
    assert (page["unresolved"], again["unresolved"], again["done"]) == ([], [], True)
    return [
        [chat["last_message"] and chat["last_message"]["message_seq"] for chat in page["conversations"]],
        page["deletes"],
    ]


async def test_a_deleted_conversation_is_listed_without_messages_from_its_activation_to_the_next_deletion(
    api: Api,
) -> None:
    await create_group(api, "a", "b")
    await send(api)
    for change, expected in [
        ("activate", [1]),
        ("delete", []),
        ("activate", [None]),
        ("clearUnread", [None]),
        ("delete", []),
    ]:
        await api.post(f"/conversations/{change}", {**GROUP, "uid": "b"})
        assert await listed_and_retried(api) == [expected, []], change


@pytest.mark.parametrize(
    ("path", "fields"), [("/channel/delete", {}), ("/channel", {"reset": 1, "subscribers": ["a"]})]
)
async def test_a_channel_that_has_ended_for_the_user_is_in_deletes(api: Api, path: str, fields: dict[str, Any]) -> None:
    await create_group(api, "a", "b")
    await send(api)
    await api.post(path, GROUP | fields)
    assert await listed_and_retried(api) == [[], [GROUP]]


async def test_a_retry_deletes_channels_without_the_user_and_refuses_bad_lists(api: Api) -> None:
    assert (await api.post("/conversation/retry", {"uid": "b", "channels": [GROUP]}))["deletes"] == [GROUP]
    for channels in ([], [GROUP] * 201, [{"channel_id": "g"}]):
        await api.refused("/conversation/retry", {"uid": "b", "channels": channels})
