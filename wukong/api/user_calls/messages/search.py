"""The call `search`: finds messages by their words, in a thread, in one chat or in all chats of the user."""

from typing import Annotated, Final

import msgspec

from wukong.api.data.text_search import TextQuery
from wukong.api.http.request import refuse_if
from wukong.api.user_calls.answers import NEXT_CURSOR, AnswerList, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import OptionalChatFields, resolve_thread
from wukong.channel.messages.views.access import Action
from wukong.channel.schema.ids import ChannelId, home_of, shown_id, stray_channel
from wukong.channel.schema.rows import Settings
from wukong.channel.shapes import MessageShape
from wukong.errors import RequestRefused

HITS_LIMIT_COUNT: Final = 20
TEXT_LIMIT_CHARS: Final = 256


class SearchFields(OptionalChatFields, kw_only=True):
    text: Annotated[str, msgspec.Meta(max_length=TEXT_LIMIT_CHARS)]
    cursor: Annotated[str, msgspec.Meta(pattern=r"^[0-9]{0,19}\Z")] | None = None
    thread_root_message_id: str | None = None

    def channel(self, uid: str, settings: Settings) -> ChannelId | None:
        chat, root = super().channel(uid, settings), self.thread_root_message_id
        refuse_if(
            chat is None and bool(root), "to search a thread, also send the channel_id and channel_type of its chat"
        )
        return chat and resolve_thread(chat, root)


class SearchAnswer(msgspec.Struct):
    messages: Annotated[list[MessageShape], "Newest first, with the channel_id by which the user names their chat"]
    cursors: Annotated[list[str], "The cursor after each of the messages"]
    next: Annotated[str, NEXT_CURSOR]
    incomplete: Annotated[bool | msgspec.UnsetType, "true: older messages aren't searchable yet; use `next` later"] = (
        msgspec.UNSET
    )


async def search(call: Call, fields: SearchFields) -> SearchAnswer:
    """A page of matching messages, newest first."""
    channel = fields.channel(call.uid, call.slots.settings)
    await (call.check_user() if channel is None else call.open_chat(fields))
    if not call.chats.search.is_on:
        raise RequestRefused(
            "search is off on this server; its operator can enable it with wukong.searchOn",
            status=403,
            error_code="search_off",
        )

    stray = stray_channel(call.uid)

    def may_read(each: ChannelId) -> bool:
        chat = home_of(each)
        if call.is_searched is not None and not call.is_searched(shown_id(chat, call.uid), chat.type):
            return False
        return chat != stray and call.local_access(each).may(Action.SEARCH)

    before = int(fields.cursor or 0)
    query = TextQuery(fields.text, call.uid, channel, before_order=before, limit=HITS_LIMIT_COUNT, may_read=may_read)
    found = await call.chats.search.find_page(query)
    page = AnswerList[MessageShape](HITS_LIMIT_COUNT)
    next_order, is_incomplete = found.next_order, found.is_incomplete
    for hit in found.hits:
        shape = shape_for_user(call.slots, hit.channel, hit.message, call.uid)
        await page.add(msgspec.structs.replace(shape, channel_id=shown_id(home_of(hit.channel), call.uid)))
        if page.is_full and hit is not found.hits[-1]:
            # The remaining hits can be read now, so only a later page reaches the end of the index.
            next_order, is_incomplete = hit.order, False
            break
    cursors = [str(hit.order) for hit in found.hits[: len(page.items)]]
    return SearchAnswer(page.items, cursors, str(next_order or ""), incomplete=is_incomplete or msgspec.UNSET)
