"""Routes that return a channel's changed messages."""

import random
from base64 import b64encode, urlsafe_b64encode
from typing import Any

import pytest

from tests.api.calls import Api
from tests.api.edit_calls import CHAT, GROUP, edit, read_messages, send_text
from wukong.api.chats import reader
from wukong.channel.commands import RaiseContentEpoch, TrimMessages
from wukong.channel.schema.ids import ChannelId
from wukong.limits import MIB

pytestmark = pytest.mark.slow


async def updates(api: Api, cursor: str = "", where: dict[str, Any] = GROUP, **fields: Any) -> dict[str, Any]:
    return await api.post("/channel/messageupdates", {**where, "update_cursor": cursor, **fields})


async def test_clients_that_follow_the_feed_end_with_what_the_history_shows(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reader, "NUMBERS_PER_SCAN", 3)
    messages = [await send_text(api) for _ in range(10)]
    cursor, extra_version = (await updates(api))["next_update_cursor"], 0
    shown = {found["message_idstr"]: found for found in await read_messages(api)}
    extras: dict[str, dict[str, Any]] = {}

    async def read_page() -> bool:
        nonlocal cursor, extra_version
        limit = random.randint(1, 3)
        page = await updates(api, cursor, limit=limit)
        assert len(page["updates"]) <= limit and not page["reset_required"]
        assert not page["more"] or page["next_update_cursor"] != cursor
        cursor = page["next_update_cursor"]
        for found in page["updates"]:
            assert int(found["version"]) > int(shown[found["message_id"]].get("version", 0)), "each version comes once"
            shown[found["message_id"]] = found | {name: int(found[name]) for name in ("message_id", "message_seq")}
        some = await api.post("/message/extra/sync", {**GROUP, "extra_version": extra_version, "limit": limit})
        for extra in some:
            extras[extra["message_id_str"]], extra_version = extra, extra["extra_version"]
        return bool(page["updates"] or page["more"] or some)

    for step in range(60):
        at, draw = random.randrange(10), random.random()
        if draw < 0.4:
            await read_page()
        elif draw < 0.45:
            await api.post("/message/revoke", messages[at])
        elif draw < 0.5:
            await api.post("/message/erase", {"channel_id": "g", "channel_type": 2, "message_seq": at + 1})
        else:
            version = int((await read_messages(api))[at].get("version", 0))
            await api.call("POST", "/message/update", edit(messages[at], f"text {step}", version))
    while await read_page():
        pass
    assert list(shown.values()) == await read_messages(api)
    assert {name: "revoke" in extra for name, extra in extras.items()} == {
        name: "revoke" in found for name, found in shown.items() if "version" in found
    }


async def test_pages_end_while_users_go_on_editing(api: Api) -> None:
    messages = [await send_text(api) for _ in range(4)]
    page = await updates(api)
    for message in messages[:2]:
        await api.post("/message/update", edit(message))
    seen = []
    for message in messages[2:]:
        page = await updates(api, page["next_update_cursor"], limit=1)
        seen.append((page["updates"][0]["message_seq"], page["more"]))
        await api.post("/message/update", edit(message))
    assert seen == [("1", True), ("2", False)]
    assert [found["message_seq"] for found in (await updates(api, page["next_update_cursor"]))["updates"]] == ["3", "4"]


async def test_a_page_of_large_messages_stays_below_8_mib(api: Api) -> None:
    cursor = (await updates(api))["next_update_cursor"]
    for _ in range(6):
        await api.post("/message/update", edit(await send_text(api), payload=b64encode(bytes(MIB - 1)).decode()))
    page = await updates(api, cursor)
    assert page["more"] and 4 * MIB < len(str(page)) < 8 * MIB


async def test_a_cursor_is_valid_for_one_reader_channel_and_epoch(api: Api) -> None:
    cursor = (await updates(api, where=CHAT))["next_update_cursor"]
    await api.post("/message/update", edit(await send_text(api, CHAT)))
    assert [found["channel_id"] for found in (await updates(api, cursor, CHAT))["updates"]] == ["b"]
    for fields in (GROUP, {"channel_id": "a", "login_uid": "b"}, {"update_cursor": cursor + "é"}, {"limit": 201}):
        answer = await api.call("POST", "/channel/messageupdates", {**CHAT, "update_cursor": cursor, **fields})
        assert (answer.status, answer.body["code"]) == (400, "invalid_request")
    await api.stack.use_cases.slots.execute_in_slot(0, RaiseContentEpoch(0))
    for old in (cursor, "0"):
        assert await updates(api, old, CHAT) == await updates(api, "", CHAT)


async def test_an_app_with_a_cursor_of_v3_is_told_to_read_the_history_again(api: Api) -> None:
    cursor = urlsafe_b64encode(b'{"RestoreEpoch":0,"Format":2,"After":1}').decode().rstrip("=")
    answer = await updates(api, cursor)
    assert answer["reset_required"] and answer == await updates(api, "")


async def test_messages_that_retention_deleted_leave_the_feed(api: Api) -> None:
    for _ in range(2):
        await api.post("/message/update", edit(await send_text(api)))
    await api.stack.execute("g", TrimMessages(ChannelId(2, "g"), False, 1))
    assert [found["message_seq"] for found in (await updates(api, "0"))["updates"]] == ["2"]


@pytest.mark.parametrize(
    ("payload", "content"),
    [(b'{"a":[1]}', {"a": [1]}), (b"[1]", None), (b'{},"revoke":1', None), (b'{"a":"\xff"}', None)],
)
async def test_older_apps_get_an_edited_payload_only_if_it_is_a_json_object(
    api: Api, payload: bytes, content: Any
) -> None:
    message = await send_text(api)
    await api.post("/message/update", edit(message, payload=b64encode(payload).decode()))
    [extra] = await api.post("/message/extra/sync", GROUP)
    assert extra.pop("content_edit", None) == content
    ids = {"message_id": int(message["message_id"]), "message_id_str": message["message_id"]}
    assert extra == {**ids, "extra_version": 1, "edited_at": api.stack.clock.ms // 1000}
