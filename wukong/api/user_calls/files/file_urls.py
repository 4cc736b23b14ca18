"""The call `file_urls`, which gives a reader the keys of a chat's files."""

import re
from typing import Annotated, Final
from urllib.parse import unquote

import msgspec

from wukong.api.chats.reader import ChatReader
from wukong.api.files.keys import FORWARDED, OVER_CONNECTION, Claims, period_end_s
from wukong.api.files.media import encode_name
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import ReadFields
from wukong.channel.messages.files.binding import is_in_chat
from wukong.channel.messages.files.ids import ID_PATTERN
from wukong.channel.messages.files.rows import read_file
from wukong.channel.schema.row_keys import channel_of_part
from wukong.limits import KIB, SECOND_MS
from wukong.util.work_queue import TimeSlice

URLS_LIMIT_COUNT: Final = 100
_ID_AND_NAME: Final = re.compile(f"({ID_PATTERN})(?:/([^?#]*))?")


class FileUrlsFields(ReadFields, kw_only=True):
    urls: Annotated[list[Annotated[str, msgspec.Meta(max_length=4 * KIB)]], msgspec.Meta(max_length=URLS_LIMIT_COUNT)]


class FileUrlsAnswer(msgspec.Struct):
    urls: Annotated[list[str | None], "In the order of the request; null for a file that this chat does not show"]
    expires_at: Annotated[int, "When the keys stop working, in unix seconds; 0 if files need no key"]
    renew_in_s: Annotated[int, "After this many seconds, the call returns other keys; 0 if files need no key"]


async def file_urls(call: Call, fields: FileUrlsFields) -> FileUrlsAnswer:
    """The URLs from which the user can download files of a chat, including those in its threads."""
    files, slots = call.files, call.slots
    await slots.catch_up_slot(0)
    cipher = await files.access.find_cipher()
    chat = await call.open_chat(fields)
    files.require_on()
    now_s, lifetime = slots.now_ms // SECOND_MS, OVER_CONNECTION if call.actor.is_over_connection else FORWARDED
    renew_s = period_end_s(call.uid, lifetime, now_s)
    # A subscriber needs nobody to vouch for them, so their removal applies at once.
    is_vouched = not chat.access.is_stored_member
    generation = 0 if cipher is None else files.access.generation_of(call.uid)
    claims = Claims(renew_s + lifetime.grace_s, is_vouched, call.uid, generation)
    urls: list[str | None] = []
    time_slice = TimeSlice()
    for given in fields.urls:
        if (found := _ID_AND_NAME.search(given)) and _is_of_visible_message(call, chat, found[1]):
            query = "" if cipher is None else f"?key={cipher.make_key(found[1], claims)}"
            urls.append(f"{files.url}{found[1]}/{encode_name(unquote(found[2] or ''))}{query}")
        else:
            urls.append(None)
        await time_slice.yield_if_expired()
    if cipher is None:
        return FileUrlsAnswer(urls, 0, 0)
    return FileUrlsAnswer(urls, claims.expires_s, renew_s - now_s)


def _is_of_visible_message(call: Call, chat: ChatReader, file_id: str) -> bool:
    """Whether the reader sees the file's message, even a recalled one, whose download gives 404.

    An unsent file has the seq 0."""
    if (row := read_file(chat.state, file_id)) is None or not is_in_chat(row, chat.part):
        return False
    return row.seq >= (chat if row.part == chat.part else call.local_access(channel_of_part(row.part))).first_seq
