"""Fetches missed messages, commands and changes with the user's own calls, and edits and recalls messages."""

import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from wukong.client.admin_edits import CONFLICTS_LIMIT_COUNT
from wukong.client.catch_up.bisection import find_first_newer
from wukong.client.connection.calls import CALLS_OFF_CODES, Caller
from wukong.client.errors import ApiRefused, SyncRefused
from wukong.client.message import Message, Payload, payload_bytes
from wukong.client.models import Changed, ChangedResponse, ChangeRowsPage, ChangesPage, MessageRow, ThreadRowsPage
from wukong.client.sync import PartOfPage
from wukong.client.thread_names import call_body, root_field

_RECENT_COUNT: Final = 10
"""An edit looks for its message among this many of the newest, before it searches the history."""


class _History(msgspec.Struct, frozen=True):
    messages: list[MessageRow]
    more: bool
    epoch: str


class CommandRow(MessageRow, frozen=True, gc=False, kw_only=True):
    acknowledged: bool | None = None
    """None: the node has ignored the cursor."""


class _Replies(msgspec.Struct, frozen=True):
    messages: list[MessageRow]
    after: int
    more: bool


class RepliesPage(NamedTuple):
    """Replies in all threads of a chat. after: the id, or the number of a change, up to which the page is complete."""

    messages: list[Message]
    after: int
    more: bool


@contextmanager
def _final_refusals() -> Iterator[None]:
    """Turn a refusal into SyncRefused, after which the client skips the missing messages."""
    try:
        yield
    except ApiRefused as fault:
        # A ban may be lifted, and a grant given back, so the positions must stay.
        if fault.code == "banned" or fault.code in CALLS_OFF_CODES:
            raise
        raise SyncRefused(str(fault)) from fault


class CallProvider:
    """A `ChangeProvider` over the client's connection, with the history, replies and command messages."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def _history(self, channel_id: str, channel_type: int, **fields: object) -> _History:
        return await self._caller.call(_History, "history", call_body(channel_id, channel_type, counts=0, **fields))

    async def pull(self, channel_id: str, channel_type: int, after_seq: int, limit: int) -> Sequence[Message]:
        with _final_refusals():
            page = await self._history(channel_id, channel_type, above=after_seq, limit=limit, as_member=True)
        rows = [replace(row.to_message(), channel_id=channel_id, synced=True) for row in page.messages]
        return PartOfPage(rows) if rows and page.more else rows

    async def replies(
        self, channel_id: str, channel_type: int, after: int, limit: int, *, of_changes: bool
    ) -> RepliesPage:
        position = {"changed_after": after} if of_changes else {"after": str(after)}
        body = call_body(channel_id, channel_type, **position, limit=limit)
        with _final_refusals():
            page = await self._caller.call(_Replies, "replies", body)
        return RepliesPage([replace(row.to_message(), synced=True) for row in page.messages], page.after, page.more)

    async def first_unread_replies(self, channel_id: str, channel_type: int) -> dict[int, int]:
        """Return the id of the first unread reply in each of a chat's threads, by the id of its root."""
        found, body = {}, call_body(channel_id, channel_type, unread=True, preview_bytes=0)
        with _final_refusals():
            while True:
                page = await self._caller.call(ThreadRowsPage, "threads", body)
                for thread in page.threads:
                    root_id = thread.root_message_id
                    where = root_field(root_id) | {"above": thread.read_seq, "limit": 1}
                    for row in (await self._history(channel_id, channel_type, **where)).messages:
                        found[root_id] = row.message_id
                if not page.next:
                    return found
                body["cursor"] = page.next

    async def commands(self, body: Mapping[str, object]) -> list[CommandRow]:
        with _final_refusals():
            return await self._caller.call(list[CommandRow], "commands", body)

    async def changes(self, channel_id: str, channel_type: int, cursor: str) -> ChangesPage:
        with _final_refusals():
            rows = await self._caller.call(
                ChangeRowsPage, "changes", call_body(channel_id, channel_type, cursor=cursor)
            )
        page = rows.to_page()
        return replace(page, messages=[replace(row, channel_id=channel_id) for row in page.messages])

    async def edit(
        self, channel_id: str, channel_type: int, message_id: int, payload: Payload, expected_version: int | None
    ) -> Changed:
        edit = call_body(channel_id, channel_type, message_id=str(message_id), payload=payload_bytes(payload))
        conflicts_left = CONFLICTS_LIMIT_COUNT if expected_version is None else 1
        while True:
            newest = await self._history(
                channel_id, channel_type, limit=_RECENT_COUNT if expected_version is None else 1
            )
            version = expected_version
            if version is None:
                # Most messages have version 0, so the search among older ones waits for a conflict.
                has_conflicted = conflicts_left < CONFLICTS_LIMIT_COUNT
                found: Message | None = next((each for each in newest.messages if each.message_id == message_id), None)
                if has_conflicted and newest.messages and message_id < newest.messages[0].message_id:
                    found = await self._find_older(channel_id, channel_type, message_id, newest.messages[0])
                # If the message is missing, the server refuses the edit with the reason.
                version = 0 if found is None else found.version
            body = {**edit, "version": str(version), "epoch": newest.epoch, "request_id": uuid.uuid4().hex}
            try:
                return (await self._caller.call(ChangedResponse, "edit", body)).data
            except ApiRefused as refusal:
                conflicts_left -= 1
                if not conflicts_left or refusal.code not in ("version_conflict", "content_epoch_conflict"):
                    raise

    async def _find_older(self, channel_id: str, channel_type: int, message_id: int, later: Message) -> Message | None:
        """Search the history before `later` for a message."""

        async def pull(after_seq: int, limit: int) -> Sequence[Message]:
            return (await self._history(channel_id, channel_type, above=after_seq, limit=limit)).messages

        return await find_first_newer(pull, range(1, later.message_seq), message_id - 1)

    async def recall(self, channel_id: str, channel_type: int, message_id: int) -> Changed:
        body = call_body(channel_id, channel_type, message_id=str(message_id))
        return (await self._caller.call(ChangedResponse, "recall", body)).data
