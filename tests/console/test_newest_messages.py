"""The newest messages of all channels: order, pages, the limit on channels, access, and removed texts."""

import base64
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.accounts import TOKEN
from tests.console.test_server import OURS, READONLY, ConsoleVisit
from wukong.api.messages.changed_message import ChangedMessageBody
from wukong.api.messages.edits import Edits
from wukong.channel.messages.views.dialects import V2
from wukong.console import newest_messages
from wukong.constants import NO_PERSIST, SYNC_ONCE
from wukong.node import node

PATH = "/web/message/newest"


@pytest.fixture
async def visit(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ConsoleVisit]:
    monkeypatch.setattr(newest_messages, "PAGE_LIMIT_COUNT", 3)
    monkeypatch.setattr(newest_messages, "CHANNELS_LIMIT_COUNT", 4)
    monkeypatch.setattr(node, "_RECENT_MESSAGES_LIMIT_COUNT", 4)
    async with ConsoleVisit() as visit:
        await visit.login(token=TOKEN)
        yield visit


async def send(visit: ConsoleVisit, to: str, text: str, flags: int = 0) -> None:
    visit.stack.clock.advance(1)
    await visit.stack.use_cases.messages.send(
        channel_id=to, channel_type=1, from_uid="alice", payload=text.encode(), flags=flags
    )


async def read_page(visit: ConsoleVisit, cursor: str = "") -> tuple[list[str], Any]:
    assert await visit.status("GET", f"{PATH}?cursor={cursor}") == 200
    page = json.loads(visit.body)
    return [base64.b64decode(each["payload"]).decode() for each in page["messages"]], page


@pytest.mark.slow
async def test_pages_list_the_messages_of_all_channels_newest_first(visit: ConsoleVisit) -> None:
    assert (await read_page(visit))[0] == []
    for number, to in enumerate("bcdeb"):
        await send(visit, to, str(number))
    texts, page = await read_page(visit)
    assert (texts, page["is_partial"]) == (["4", "3", "2"], False)
    await send(visit, "c", "later")
    texts, page = await read_page(visit, page["cursor"])
    assert (texts, page["cursor"]) == (["1", "0"], "")
    assert await visit.status("GET", f"{PATH}?cursor=nonsense") == 400


async def test_with_too_many_channels_only_the_recently_active_ones_are_read(visit: ConsoleVisit) -> None:
    for number in range(30):
        await send(visit, f"user-{number}", str(number))
    for flags in (NO_PERSIST, SYNC_ONCE) * 4:
        await send(visit, "user-0", "not listed", flags)
    texts, page = await read_page(visit)
    assert (texts, page["is_partial"], page["cursor"]) == (["29", "28", "27"], True, "")
    assert page["read"] <= 4


async def test_recalled_and_erased_messages_have_no_text(visit: ConsoleVisit) -> None:
    for text in ("recalled", "erased", "kept"):
        await send(visit, "bob", text)
    _, erased, recalled = (await read_page(visit))[1]["messages"]
    key = {name: erased[name] for name in ("channel_id", "channel_type", "message_seq")}
    assert await visit.status("POST", "/message/erase", key, **OURS) == 200
    body = ChangedMessageBody("bob", 1, login_uid="alice", message_id=recalled["message_idstr"])
    await Edits(visit.stack.use_cases.chats).revoke(body, V2)
    texts, page = await read_page(visit)
    assert texts[0] == "kept"
    assert not any("erased" in text or "recalled" in text for text in texts)
    assert [each.get("revoker") for each in page["messages"]] == [None, "", "alice"]


async def test_readers_see_them_without_an_audit_entry_and_moderators_and_strangers_do_not(visit: ConsoleVisit) -> None:
    await visit.login(token=READONLY)
    entries = visit.audit_log.newest(10)
    assert await visit.status("GET", PATH) == 200
    assert visit.audit_log.newest(10) == entries
    await visit.login(username="mia", password="m-password")
    assert await visit.status("GET", PATH) == 403
    await visit.status("POST", "/web/logout", {}, **OURS)
    assert await visit.status("GET", PATH) == 401
