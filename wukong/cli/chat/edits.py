"""The chat's commands /edit and /recall."""

import re
from typing import Final

from msgspec.structs import replace

from wukong.client import AdminClient, Client, Message, text_payload

SEARCH_COUNT: Final = 200
"""The user's last message is searched among this many of the newest."""

_SYNTAX: Final = {
    "edit": ("/edit [#N] TEXT", re.compile(r"(?:#(?P<seq>[0-9]{1,18})\s+|(?!#[0-9]+(?:\s|$)))(?P<text>\S.*)")),
    "recall": ("/recall [#N]", re.compile(r"(?:#?(?P<seq>[0-9]{1,18}))?")),
}


async def change_message(
    client: Client, admin: AdminClient, channel: tuple[str, int], command: str, arguments: str
) -> Message:
    """Run the command "edit" or "recall" in a channel, and return the changed message.

    Raises ApiError, and ValueError with a text for the user."""
    usage, pattern = _SYNTAX[command]
    if (match := pattern.fullmatch(arguments)) is None:
        raise ValueError(f"write {usage}")
    if match["seq"]:
        rows = await admin.messages(client.uid, *channel, message_seqs=[int(match["seq"])])
        missing = f"this conversation has no message {match['seq']}"
    else:
        page = await admin.sync_messages(client.uid, *channel, limit=SEARCH_COUNT)
        rows = [row for row in page.messages if row.from_uid == client.uid]
        missing = "you have no recent message in this conversation to edit or recall"
    if not rows:
        raise ValueError(missing)
    message = replace(rows[-1], channel_id=channel[0])
    if command == "recall":
        changed = await client.recall(*channel, message.message_id)
        message = replace(message, recalled=True, revoker=message.revoker if message.recalled else client.uid)
    else:
        message = replace(message, payload=text_payload(match["text"]))
        changed = await client.edit(*channel, message.message_id, message.payload)
    return replace(message, version=changed.version, updated_at_ms=changed.updated_at_ms)
