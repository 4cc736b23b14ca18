"""Routes for users' reports of messages: report, list, read the messages around one, and close."""

from collections.abc import AsyncIterator
from typing import Annotated, Final

import msgspec
from msgspec import UNSET, UnsetType

from wukong.api.data.channel_names import parse_operator_channel
from wukong.api.data.slots import PAGE_LIMIT, Slots, check_id, require_format
from wukong.api.http.body import Int64, Uint8
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.request import refuse_if, require
from wukong.api.http.route import EXAMPLE_GROUP, OK, Ok, get, operator_post
from wukong.api.messages.change_marks import ChangeMarks, change_marks
from wukong.api.users.report_excerpts import make_excerpt
from wukong.channel.commands import ReportedContent, ReportMessage
from wukong.channel.effects import Message
from wukong.channel.formats import REPORT_COPIES_FORMAT, RESTRICTIONS_FORMAT
from wukong.channel.ids import ChannelId, person_id
from wukong.channel.messages.messages import ERASED
from wukong.channel.messages.visibility import visibility_of
from wukong.channel.row_keys import channel_part
from wukong.channel.shapes import STREAM_DATA
from wukong.channel.users import reports
from wukong.constants import GROUP, PERSON
from wukong.errors import RequestRefused
from wukong.limits import (
    MAX_OPEN_COMPLAINTS,
    MAX_OPEN_COMPLAINTS_PER_CHANNEL,
    MAX_OPEN_COMPLAINTS_PER_USER,
    MAX_REASON_CHARS,
    MIB,
    SECOND_MS,
)

REPORTED_PAYLOADS_LIMIT_BYTES = 16 * MIB
"""Total bytes of present payloads in the list of reports, because many users may report the same large picture."""
CONTEXT_MESSAGES: Final = 3
"""Seqs before a reported message, and after it, that a moderator may read."""

_NO_MESSAGE = "there is no message with this message_seq (channel_type: 2 if absent, 1 for two persons)"
_EXAMPLE_MESSAGE = {**EXAMPLE_GROUP, "message_seq": 1}


class MessageBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    channel_id: Annotated[str, f"{STORED_ID}, in either order"]
    message_seq: Annotated[int, msgspec.Meta(le=(1 << 63) - 1), "Position of the message in its channel"]
    channel_type: Annotated[int, "2 if absent"] = GROUP


class ReportBody(MessageBody, kw_only=True, forbid_unknown_fields=True):
    """A user's report of a message. In a chat of two, channel_id may be the other user's uid."""

    uid: Annotated[str, "uid of the user who reports the message"]
    why: Annotated[str, "The user's reason"] = ""


class ContextQuery(msgspec.Struct):
    channel_id: Annotated[str, f"{STORED_ID}, in either order"]
    message_seq: Annotated[Int64, "Position of the reported message in its channel"]
    channel_type: Annotated[Uint8, "2 if absent"] = GROUP


class ReportedShape(msgspec.Struct, frozen=True):
    payload: Annotated[bytes, "Payload of the message when it was reported"]
    stream_data: Annotated[bytes, "For a streamed message, its text at that time; else empty"]
    is_excerpt: Annotated[
        bool, "True if the two had over 4 KiB, and are shortened. A payload that was a JSON object still is one"
    ]


class ComplaintShape(ChangeMarks, frozen=True):
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[int, CHANNEL_TYPE]
    message_seq: Annotated[int, "Position of the message in its channel"]
    from_uid: Annotated[str, "Sender of the message; empty if the message is deleted"]
    payload: Annotated[bytes, "Present payload of the message; empty if it is deleted, or after 16 MiB of payloads"]
    uid: Annotated[str, "uid of the user who reported the message"]
    why: Annotated[str, "The user's reason"]
    at: Annotated[int, "Time of the report, in unix seconds"]
    changed_after_report: Annotated[
        bool | UnsetType, "With `version`: true if `payload` is no longer the one that the user reported"
    ] = UNSET
    stream_data: Annotated[bytes | UnsetType, STREAM_DATA] = UNSET
    timestamp: Annotated[int | UnsetType, "Time of the message in unix seconds; absent if it is deleted"] = UNSET
    reported: Annotated[
        ReportedShape | UnsetType,
        "The message as this user reported it. Absent if it is erased or deleted, if it was recalled before the "
        "report, and in reports from before version 0.6",
    ] = UNSET


class ContextShape(ChangeMarks, frozen=True):
    message_seq: Annotated[int, "Position of the message in its channel"]
    from_uid: Annotated[str, "Sender of the message"]
    timestamp: Annotated[int, "Time of the message, in unix seconds"]
    payload: Annotated[bytes, "Present payload of the message"]
    stream_data: Annotated[bytes | UnsetType, STREAM_DATA] = UNSET


class Reports:
    """Stores, lists and closes users' reports."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots

    @operator_post("/message/report", example={**_EXAMPLE_MESSAGE, "uid": "bob", "why": "rude"}, is_routine=True)
    async def report(self, body: ReportBody) -> Ok:
        """Report a message to the operators on behalf of a user."""
        require(body.uid, "uid is empty")
        refuse_if(len(body.why) > MAX_REASON_CHARS, f"why has {MAX_REASON_CHARS} characters at most")
        is_peer = body.channel_type == PERSON and "@" not in body.channel_id
        channel_id = person_id(check_id(body.uid), body.channel_id) if is_peer else body.channel_id
        channel = parse_operator_channel(channel_id, body.channel_type)
        message = await read_message(self._slots, channel, body.message_seq, body.uid)
        await self.add(channel, message, body.uid, body.why)
        return OK

    async def add(self, channel: ChannelId, message: Message, uid: str, why: str) -> None:
        """Store a user's report of a message that the caller has just read for them. Raises RequestRefused."""
        require_format(self._slots.settings, RESTRICTIONS_FORMAT)
        state, content = self._slots.local_state(channel.id), None
        if not reports.has_reported(state, channel_part(channel), message.message_seq, uid):
            self._check_open_reports(channel, uid)
            content = await copy_content(self._slots, channel, message, uid)
        try:
            await self._slots.execute(channel.id, ReportMessage(channel, message.message_seq, uid, True, why, content))
        except RequestRefused:
            raise RequestRefused("too many reports wait for an operator", status=503) from None

    def _check_open_reports(self, channel: ChannelId, uid: str) -> None:
        """Refuse a report if its user or channel has too many open ones. `apply` limits those of the whole slot."""
        found, _ = reports.open_reports(self._slots.local_state(channel.id), limit=MAX_OPEN_COMPLAINTS)
        by_user = sum(each.uid == uid for each in found)
        in_channel = sum(each.channel == channel for each in found)
        refuse_if(by_user >= MAX_OPEN_COMPLAINTS_PER_USER, f"{by_user} reports of this user wait for an operator")
        refuse_if(
            in_channel >= MAX_OPEN_COMPLAINTS_PER_CHANNEL, f"{in_channel} reports in this channel wait for an operator"
        )

    @get("/message/reports", for_operators=True, in_console=True, for_moderators=True)
    async def list_reports(self) -> AsyncIterator[ComplaintShape]:
        """Open reports of messages."""
        remaining_bytes = REPORTED_PAYLOADS_LIMIT_BYTES
        async for _, page in self._slots.scan_pages(reports.open_reports, PAGE_LIMIT):
            for report in page:
                channel, message = report.channel, self._slots.local_message(report.channel, report.seq)
                sender, payload = ("", b"") if message is None else (message.from_uid, message.payload)
                text = self._slots.local_stream_text(channel, message) if message and remaining_bytes > 0 else b""
                remaining_bytes -= len(payload) + len(text)
                if remaining_bytes < 0:
                    payload = text = b""
                if marks := change_marks(message):
                    marks["changed_after_report"] = marks["updated_at_ms"] >= report.at_ms
                yield ComplaintShape(
                    *(channel.id, channel.type, report.seq, sender, payload),
                    *(report.uid, report.why, report.at_ms // SECOND_MS),
                    stream_data=text or UNSET,
                    timestamp=UNSET if message is None else message.timestamp,
                    reported=self._shape_copy(report),
                    **marks,
                )

    def _shape_copy(self, report: reports.Report) -> ReportedShape | UnsetType:
        content = reports.reported_content(self._slots.local_state(report.channel.id), report)
        return UNSET if content is None else ReportedShape(content.payload, content.stream_data, content.is_excerpt)

    @get("/message/report/context", example=_EXAMPLE_MESSAGE, for_operators=True, in_console=True, for_moderators=True)
    async def list_context(self, query: ContextQuery) -> AsyncIterator[ContextShape]:
        """A reported message with the 3 messages before it and the 3 after it. Empty unless it has an open report."""
        if not await self.is_reported(query):
            return
        channel, seq = parse_operator_channel(query.channel_id, query.channel_type), query.message_seq
        for each in range(max(1, seq - CONTEXT_MESSAGES), seq + CONTEXT_MESSAGES + 1):
            if (message := self._slots.local_message(channel, each)) is not None:
                text = self._slots.local_stream_text(channel, message) or UNSET
                yield ContextShape(
                    each, message.from_uid, message.timestamp, message.payload, text, **change_marks(message)
                )

    async def is_reported(self, body: MessageBody | ContextQuery) -> bool:
        """Whether a message has an open report."""
        channel = parse_operator_channel(body.channel_id, body.channel_type)
        return reports.is_reported(await self._slots.read(channel.id), channel_part(channel), body.message_seq)

    @operator_post(
        "/message/report/close",
        example=_EXAMPLE_MESSAGE,
        is_routine=True,
        in_console=True,
        for_admins=True,
        for_moderators=True,
    )
    async def close_reports(self, body: MessageBody) -> Ok:
        """Close the reports of a message without erasing it."""
        channel = parse_operator_channel(body.channel_id, body.channel_type)
        refuse_if(body.message_seq <= 0, _NO_MESSAGE)
        if self._slots.settings.format >= RESTRICTIONS_FORMAT:  # older formats have no reports
            await self._slots.execute(channel.id, ReportMessage(channel, body.message_seq, on=False))
        return OK


async def read_message(slots: Slots, channel: ChannelId, seq: int, reader: str = "") -> Message:
    """Read a message for an operator, or for the user `reader`. Raises RequestRefused if there is none for them."""
    state = await slots.read(channel.id)
    message = slots.local_message(channel, seq) if seq > 0 else None
    if message is None or not visibility_of(state, channel, reader).includes(message):
        raise RequestRefused(_NO_MESSAGE)
    return message


async def copy_content(slots: Slots, channel: ChannelId, message: Message, uid: str) -> ReportedContent | None:
    """The content that a user's report keeps of a message; None if it has none, or the format keeps none."""
    if message.flags & ERASED or slots.local_state(channel.id).settings.format < REPORT_COPIES_FORMAT:
        return None
    return await make_excerpt(message.payload, slots.local_stream_text(channel, message, uid))
