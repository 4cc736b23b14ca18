"""The rows of open reports and of their counts, and the queries of them. reports.py writes them."""

from hashlib import blake2b
from struct import Struct
from typing import NamedTuple

import msgspec

from wukong.channel.commands import ReportedContent
from wukong.channel.messages.deletion.report_copies import copy_prefix
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.row_keys import channel_part, prefix_end, read_channel_part, seq_part
from wukong.channel.state import State, scan_page

_REPORTER_DIGEST_BYTES = 16
_CONTEXT_MESSAGES_COUNT = 3
_PLACE = Struct(">QQ")


class Report(NamedTuple):
    """A user's open report of a message."""

    channel: ChannelId
    seq: int
    uid: str
    at_ms: int
    why: str
    copy_digest: bytes = b""
    """The end of its copy's key; empty if it has never had one. Format 10."""
    is_counted: bool = False
    """Whether the report counts against MAX_OPEN_REPORTS_PER_USER. Format 11."""


class ReplyPlace(NamedTuple):
    """The place of a reply in its chat."""

    root_id: int
    seq: int


class Tally(msgspec.Struct, array_like=True, gc=False):
    """The numbers of a message's open reports. Stored from format 11 on."""

    count: int
    undismissed_count: int = 0
    """The number of reports since a moderator's last dismissal.

    It leaves out reports about a moderator, and those of older formats, which have not recorded the author's role."""


_decode_row = msgspec.msgpack.Decoder(tuple).decode
_decode_tally = msgspec.msgpack.Decoder(Tally).decode
_decode_content = msgspec.msgpack.Decoder(ReportedContent).decode


def context_seqs(seq: int) -> range:
    """The seqs that moderators see for a report: the reported message, and a few before and after it."""
    return range(max(1, seq - _CONTEXT_MESSAGES_COUNT), seq + _CONTEXT_MESSAGES_COUNT + 1)


def open_reports(state: State, *, within: bytes = b"", start: bytes = b"", limit: int) -> tuple[list[Report], bytes]:
    """Page of the slot's reports (see queries.py). within: a channel's key part, which that of a seq may follow."""
    # The row without a channel has their number.
    rows, next_start = scan_page(state, row_keys.COMPLAINT + within, start or b"\x00", limit)
    return [decode_report(*row) for row in rows], next_start


def reported_messages(
    state: State, *, within: bytes = b"", start: bytes = b"", limit: int
) -> tuple[list[tuple[ChannelId, int, int]], bytes]:
    """Page of the slot's reported messages, as in `open_reports`: channel, seq and number of open reports."""
    found: list[tuple[ChannelId, int, int]] = []
    while len(found) < limit:
        if not (first := open_reports(state, within=within, start=start, limit=1)[0]):
            return found, b""
        part, seq = channel_part(first[0].channel), first[0].seq
        found.append((first[0].channel, seq, tally_of(state, part, seq).count))
        start = (part + seq_part(seq + 1)).removeprefix(within)
    return found, start


def newest_reported_seq(state: State, part: bytes, seqs: range) -> int:
    """The last of a channel's seqs that has an open report, or 0."""
    if not seqs:
        return 0
    rows = state.scan(report_key(part, seqs.start), report_key(part, seqs.stop), limit=1, reverse=True)
    return decode_report(*rows[0]).seq if rows else 0


def previous_reported_reply(state: State, part: bytes, below: ReplyPlace | None) -> ReplyPlace | None:
    """The last reply with open reports in a chat's threads that precedes a place, if one is given."""
    prefix = row_keys.REPORTED_REPLY + part
    end = prefix_end(prefix) if below is None else prefix + _PLACE.pack(*below)
    rows = state.scan(prefix, end, limit=1, reverse=True)
    return ReplyPlace(*_PLACE.unpack(rows[0][0][len(prefix) :])) if rows else None


def tally_of(state: State, part: bytes, seq: int) -> Tally:
    """Read a message's tally. Without a row, its reports are from older formats, whose limits bound the scan."""
    if (row := state.get(tally_key(part, seq))) is not None:
        return _decode_tally(row)
    return Tally(len(state.scan(report_key(part, seq), report_key(part, seq + 1))))


def reported_content(state: State, report: Report) -> ReportedContent | None:
    """The message's content at the time of a report; None if no copy was made, or it is deleted."""
    row = state.get(copy_prefix(channel_part(report.channel), report.seq) + report.copy_digest)
    return None if row is None else _decode_content(row)


def may_have_shown(copy_row: bytes, text: bytes) -> bool:
    """Whether the reported version of a message may have contained a text. An excerpt can have lost it."""
    return text in copy_row or _decode_content(copy_row).is_excerpt


def is_reported(state: State, part: bytes, seq: int) -> bool:
    """Whether a message has an open report."""
    return seq > 0 and bool(scan_page(state, report_key(part, seq), b"", 1)[0])


def has_reported(state: State, part: bytes, seq: int, uid: str) -> bool:
    """Whether a message has an open report of this user."""
    return state.get(report_key(part, seq, uid)) is not None


def decode_report(key: bytes, row: bytes) -> Report:
    channel, offset = read_channel_part(key, 1)
    seq = int.from_bytes(key[offset : offset + 8], "big")
    return Report(channel, seq, key[offset + 8 :].decode(), *_decode_row(row))


def read_count(state: State, key: bytes) -> int:
    return int.from_bytes(state.get(key) or b"", "big")


def report_key(part: bytes, seq: int, uid: str = "") -> bytes:
    """The key of a user's report, or without a uid the prefix of all reports of the message."""
    return row_keys.COMPLAINT + part + seq_part(seq) + uid.encode()


def tally_key(part: bytes, seq: int) -> bytes:
    return row_keys.REPORT_TALLY + part + seq_part(seq)


def reported_reply_key(thread: Thread, seq: int) -> bytes:
    return row_keys.REPORTED_REPLY + channel_part(thread.parent) + _PLACE.pack(thread.root_id, seq)


def reporter_key(uid: str) -> bytes:
    return row_keys.REPORTER_COUNT + blake2b(uid.encode(), digest_size=_REPORTER_DIGEST_BYTES).digest()
