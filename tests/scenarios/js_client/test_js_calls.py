"""The JavaScript client's types follow the table of calls."""

import json
import re
from typing import Annotated

import msgspec

from scripts.lib.js_calls import declare_calls, find_history_calls
from wukong.api.user_calls.fields import ChatFields, ReadFields, Switch
from wukong.api.user_calls.lists import entries
from wukong.api.user_calls.lists.chat_writes import SetChatFields
from wukong.api.user_calls.table import CALLS, CallKind


class Entry(entries.Entry, kw_only=True):
    starred: Annotated[bool, "It has a star"]


class SyncAnswer(msgspec.Struct):
    chats: list[Entry]


class StarFields(SetChatFields, kw_only=True):
    starred: Switch = None


async def sync_with_stars(call: object, fields: object) -> SyncAnswer:
    return SyncAnswer([])


async def count_stars(call: object, fields: object) -> list[int]:
    return []


def test_a_new_call_gets_the_types_of_its_body_and_answer() -> None:
    text = declare_calls(CALLS | {"count_stars": CallKind("read", count_stars, ChatFields)})
    assert re.findall(r"count_stars: (.*);", text) == ["ChatFields", "number[]"]


def test_a_new_switch_is_listed_and_typed_in_entries() -> None:
    sync, set_chat = CALLS["sync"]._replace(run=sync_with_stars), CALLS["set_chat"]._replace(fields=StarFields)
    text = declare_calls(CALLS | {"sync": sync, "set_chat": set_chat})
    assert re.findall(r"/\*\* It has a star \*/\n +(.*);", text) == ["starred: boolean", "starred: boolean"]
    [switches] = map(json.loads, re.findall(r"CHAT_SWITCHES = (.*) as const", text))
    assert {"muted", "pinned", "starred"} <= set(switches)
    assert {"deleted", "disbanded", "channel_id"}.isdisjoint(switches)


def test_every_call_that_returns_a_chats_messages_is_judged_as_history_also_a_new_one() -> None:
    new = {"starred": CallKind("read", sync_with_stars, ChatFields), "count": CallKind("read", count_stars, ChatFields)}
    readers = {name for name, kind in CALLS.items() if issubclass(kind.fields, ReadFields)}
    # It returns no message. The handler gives it to `allow` under the name `history`.
    readers.remove("file_urls")
    assert set(find_history_calls(CALLS | new)) == {*readers, "reports", "starred"}
