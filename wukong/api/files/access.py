"""The mode `wukong.files.access`, and the check of a download in each mode (docs/design/files.md)."""

import asyncio
import logging
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Literal

from wukong.api.chats.actor import Actor, admit
from wukong.api.data.channel_names import ChannelLog
from wukong.api.data.slots import Slots
from wukong.api.files.keys import KeyCipher
from wukong.channel.cluster.file_access import file_secret
from wukong.channel.commands import SetFileAccess
from wukong.channel.messages.files.rows import FileRow, FileState
from wukong.channel.messages.views.dialects import CALLS
from wukong.channel.schema.formats import PRIVATE_FILES_FORMAT
from wukong.channel.schema.row_keys import channel_of_part
from wukong.errors import RequestRefused, Unavailable
from wukong.limits import FILE_SECRET_BYTES, SECOND_MS

log = logging.getLogger(__name__)

Mode = Literal["link", "members"]
MayRead = Callable[[FileRow], bool]
"""Whether a file exists for a request, by this node's state. Raises RequestRefused if the request may not have it."""

UNPROTECTED: Final = (
    "wukong.files.access is members, but anybody with a file's URL can download it until the cluster's log format is "
    f"{PRIVATE_FILES_FORMAT}: run `wukong cluster upgrade` once every node has the new version"
)
_INTERVAL_S: Final = 0.5


class FileAccess:
    """Reads the mode from the log. is_required: this node's configuration has `members`."""

    def __init__(self, slots: Slots, *, is_required: bool) -> None:
        self._slots, self.is_required = slots, is_required

    @property
    def mode(self) -> Mode:
        """The mode by this node's state. A node whose configuration closes the files does not wait for its entry."""
        return "members" if self._secret is not None or self._can_require else "link"

    @property
    def is_unprotected(self) -> bool:
        return self.is_required and self.mode == "link"

    @property
    def _secret(self) -> bytes | None:
        return file_secret(self._slots.local_slot_state(0))

    @property
    def _can_require(self) -> bool:
        return self.is_required and self._slots.settings.format >= PRIVATE_FILES_FORMAT

    async def set_mode(self, mode: Mode) -> None:
        """Store the mode in the log. Raises Unavailable."""
        secret = secrets.token_bytes(FILE_SECRET_BYTES) if mode == "members" else b""
        await self._slots.execute_in_slot(0, SetFileAccess(secret))

    async def run(self) -> None:
        """Close the files for all nodes as soon as the log's format allows it, until cancelled."""
        has_warned = False
        while self.is_required:
            with suppress(Unavailable):
                if self.is_unprotected and not has_warned:
                    # A starting node may not have applied the format yet.
                    await self._slots.catch_up_slot(0)
                    if has_warned := self.is_unprotected:
                        log.warning("the files are unprotected: %s", UNPROTECTED)
                await self._close_if_required()
            await asyncio.sleep(_INTERVAL_S)

    async def _close_if_required(self) -> None:
        if self._can_require and self._secret is None:
            await self.set_mode("members")
            log.info("files are private: only the members of a chat can download its files")

    async def find_cipher(self) -> KeyCipher | None:
        """The cipher of the keys; None in the mode `link`. Catch up with slot 0 first. Raises Unavailable."""
        await self._close_if_required()
        if (secret := self._secret) is None and self._can_require:
            raise Unavailable("the files have just been opened, and this node closes them again")
        return None if secret is None else KeyCipher(secret)

    async def check_download(self, file_id: str, key: str) -> MayRead:
        """Check a user's key. Catch up with slot 0 and the file's slot first. Raises RequestRefused or Unavailable."""
        if (cipher := await self.find_cipher()) is None:
            return partial(self._may_read, None)
        claims = cipher.read_key(file_id, key, self._slots.now_ms // SECOND_MS)
        await self._slots.catch_up([claims.uid])
        actor = Actor(claims.uid, CALLS, is_vouched=claims.is_vouched)
        return partial(self._may_read, actor.with_whole_history() if claims.has_whole_history else actor)

    def _may_read(self, actor: Actor | None, row: FileRow) -> bool:
        """The `MayRead` of a user's download. actor: None if it began without a key."""
        if row.state is not FileState.LIVE:
            return False
        if self.mode == "link" or (actor is not None and self._reads_message(actor, row)):
            return True
        raise RequestRefused("you may not read the message of this file", status=403, error_code="file_not_accessible")

    def _reads_message(self, actor: Actor, row: FileRow) -> bool:
        try:
            return row.seq >= admit(self._slots, ChannelLog(channel_of_part(row.part), False), actor).first_seq
        except RequestRefused:
            # The holder of a copied link must not learn whether its user was banned or removed.
            return False
