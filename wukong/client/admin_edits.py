"""The methods of `AdminClient` for edits, recalls, reactions, pins and read receipts of stored messages."""

import asyncio
import uuid
from abc import ABC
from base64 import b64encode
from typing import Final

from wukong.client.admin_transport import AdminTransport
from wukong.client.errors import ApiRefused, ApiUnavailable
from wukong.client.ids import prepare_body
from wukong.client.message import Payload, Reaction, payload_bytes
from wukong.client.models import (
    Changed,
    ChangedResponse,
    ChangeRowsPage,
    ChangesPage,
    MessageRowsPage,
    Pin,
    PinRow,
    ReadersPage,
)
from wukong.client.requests import Json, api_version_2, channel_body
from wukong.constants import ChannelType

RETRY_DELAYS_S: Final = (0.5, 1.0, 2.0)
"""Pauses before a request of a change is repeated, when its outcome is unknown."""
CONFLICTS_LIMIT_COUNT: Final = 10
"""An edit without an expected version fails after losing this often against other edits."""


class EditMethods(AdminTransport, ABC):
    """Base class of `AdminClient` with its methods for edits, recalls, reactions, pins and read receipts."""

    async def edit_message(
        self,
        login_uid: str,
        channel_id: str,
        channel_type: int,
        message_id: int,
        payload: Payload,
        *,
        expected_version: int | None = None,
    ) -> Changed:
        """Replace a message's payload on behalf of `login_uid`. Permissions are not checked, not even the author.

        With `expected_version`, raises ApiRefused with the code "version_conflict" if the message has another version
        by now. Requests without a response are repeated three times, and the server applies the edit only once.
        """
        channel = channel_body(channel_id, channel_type, login_uid=login_uid)
        edit = {**channel, "message_id": str(message_id), "payload": b64encode(payload_bytes(payload)).decode()}
        prepare_body(edit)  # An invalid id must raise before the lookup is sent.
        # A former member would not get the newest version. Only a chat of two needs its user.
        reader = login_uid if channel_type in (ChannelType.PERSON, ChannelType.AGENT) else ""
        lookup = {**channel, "login_uid": reader, "message_ids": [message_id]}
        conflicts_left = CONFLICTS_LIMIT_COUNT if expected_version is None else 1
        while True:
            version = expected_version
            if version is None or self.content_epoch is None:
                # The response has the epoch. If it lacks the message, the server refuses the edit with the reason.
                with api_version_2():
                    page = await self._repeat(MessageRowsPage, "/messages", lookup)
                if version is None:
                    version = page.messages[0].version if page.messages else 0
            expected = {"expected_version": str(version), "expected_content_epoch": str(self.content_epoch or 0)}
            try:
                body = {**edit, **expected, "request_id": uuid.uuid4().hex}
                return (await self._repeat(ChangedResponse, "/message/update", body)).data
            except ApiRefused as refusal:
                conflicts_left -= 1
                if not conflicts_left or refusal.code not in ("version_conflict", "content_epoch_conflict"):
                    raise

    async def recall_message(self, login_uid: str, channel_id: str, channel_type: int, message_id: int) -> Changed:
        """Remove a message's payload for everyone on behalf of `login_uid`. Permissions are not checked.

        Recalling it again changes nothing, so requests without a response are repeated three times.
        """
        body = channel_body(channel_id, channel_type, login_uid=login_uid, message_id=str(message_id))
        return (await self._repeat(ChangedResponse, "/message/revoke", body)).data

    async def changes(
        self, login_uid: str, channel_id: str, channel_type: int, *, cursor: str = "", limit: int = 100
    ) -> ChangesPage:
        """Return a channel's messages that were edited, recalled or erased after a cursor.

        Without `cursor`, returns only the first one. Get it before you read the history, so that no change is missed.
        """
        body = channel_body(channel_id, channel_type, login_uid=login_uid, update_cursor=cursor, limit=limit)
        return (await self.ask(ChangeRowsPage, "POST", "/channel/messageupdates", body=body)).to_page()

    async def _repeat[T](self, kind: type[T], path: str, body: Json) -> T:
        """POST a request, and repeat it up to three times while its outcome is unknown.

        The request must be safe to repeat.
        """
        for delay_s in RETRY_DELAYS_S:
            try:
                return await self.ask(kind, "POST", path, body=body)
            except ApiUnavailable:
                await asyncio.sleep(delay_s)
        return await self.ask(kind, "POST", path, body=body)

    # -- reactions, pins and read receipts; the server checks no permissions --

    async def react(self, login_uid: str, channel_id: str, channel_type: int, message_id: int, emoji: str) -> None:
        """Set a user's reaction to a message, in place of their earlier one. An empty `emoji` takes it back."""
        body = channel_body(channel_id, channel_type, login_uid=login_uid, message_id=str(message_id), emoji=emoji)
        await self._post("/message/react", body)

    async def sync_reactions(
        self, login_uid: str, channel_id: str, channel_type: int, *, seq: int = 0, limit: int = 100
    ) -> list[Reaction]:
        """Return a channel's reactions that were set or taken back after `seq`. An empty page is the last."""
        body = channel_body(channel_id, channel_type, login_uid=login_uid, seq=seq, limit=limit)
        return await self.ask(list[Reaction], "POST", "/reaction/sync", body=body)

    async def pin_message(self, login_uid: str, channel_id: str, channel_type: int, message_id: int) -> None:
        """Pin a message for all users of its channel."""
        body = channel_body(channel_id, channel_type, login_uid=login_uid, message_id=str(message_id))
        await self._post("/message/pin", body)

    async def unpin_message(self, login_uid: str, channel_id: str, channel_type: int, message_id: int) -> None:
        """Unpin a message, also one that another user has pinned."""
        body = channel_body(channel_id, channel_type, login_uid=login_uid, message_id=str(message_id))
        await self._post("/message/unpin", body)

    async def pins(self, login_uid: str, channel_id: str, channel_type: int) -> list[Pin]:
        """Return a channel's pinned messages, in the order in which they were pinned."""
        body = channel_body(channel_id, channel_type, login_uid=login_uid)
        rows = await self.ask(list[PinRow], "POST", "/message/pinned", body=body)
        return [Pin(row.message.to_message(), row.pinned_by, row.pinned_at_ms) for row in rows]

    async def readers(self, login_uid: str, channel_id: str, channel_type: int, message_id: int) -> list[str]:
        """Return the sorted uids of all users who have read a message, without its sender. It fetches them in pages."""
        body = channel_body(channel_id, channel_type, login_uid=login_uid, message_id=str(message_id))
        uids: list[str] = []
        while True:
            page = await self.ask(ReadersPage, "POST", "/message/readers", body=body)
            uids += page.uids
            if not page.next_cursor:
                return uids
            body["cursor"] = page.next_cursor
