"""Finds the stored messages of a channel by seq or id.

message_seq counts from 1, separately for messages and command messages. Only an import skips seqs (gaps.py). Timestamps
come with the command and never go backwards within a channel. Message ids are snowflakes with the slot in the node
bits, and always rise within a slot.
"""

from bisect import bisect_left
from itertools import accumulate

from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message, decode_message, decode_messages
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part, named_prefix, prefix_end, seq_part, waiting_key
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.constants import MESSAGE_ID_BASE_MS

# Flag of stored messages whose content was erased (retention.py) or recalled (edits.py).
ERASED = 0x10

# Range of times that message ids can represent, until 2080. The upper end leaves room for steps that run ahead of the
# clock.
FIRST_MS = MESSAGE_ID_BASE_MS
LAST_MS = MESSAGE_ID_BASE_MS + (1 << 41) - (1 << 32)


# Larger than any log. Requests may contain any number.
_MAX_SEQ = (1 << 63) - 1

# Up to this many messages cost less when they are read by their keys than with a scan.
_KEYED_READ = 10
# Messages of one scan, which also ends at the limit of their size.
_LARGEST_READ = 256


def update_first_named_command(state: State, part: bytes, uid: str, seq: int) -> None:
    """Advance a user's pointer to the first pending command message, after earlier ones were acknowledged or deleted.

    It covers only command messages that name the user as a recipient. Later scans start there and skip the deleted
    rows."""
    prefix = named_prefix(part, uid)
    next_rows = state.scan(prefix + seq_part(seq + 1), prefix_end(prefix), limit=1)
    if next_rows:
        state.put(waiting_key(part, uid), next_rows[0][0][-8:])
    else:
        state.delete(waiting_key(part, uid))


def stored_message(state: State, part: bytes, is_cmd: bool, seq: int) -> Message | None:
    """Read a channel's message or command message by its seq, even if erased or recalled. None if there is none."""
    row = state.get((row_keys.CMD_MESSAGE if is_cmd else row_keys.MESSAGE) + part + seq_part(seq))
    return None if row is None else decode_message(row)


def undeleted_message(state: State, part: bytes, seq: int) -> Message | None:
    """Read a channel's message by its seq. None if it is missing, deleted, erased or recalled."""
    message = stored_message(state, part, False, seq)
    return None if message is None or message.flags & ERASED else message


def is_erased(message: Message) -> bool:
    """Whether a message was erased, as opposed to intact or only recalled."""
    return bool(message.flags & ERASED) and not message.revoker


def is_erasable(message: Message) -> bool:
    """Whether a message has anything that an erasure removes: its content, or after a recall its client_msg_no."""
    return not message.flags & ERASED or bool(message.revoker and message.client_msg_no)


def message_size_bytes(message: Message) -> int:
    """Size of a message as retention limits count it: its texts and payload as received.

    Rows on disk are compressed, and have about 40 bytes more."""
    return len(message.payload) + len(message.client_msg_no) + len(message.from_uid) + len(message.topic)


def messages_between(
    state: State,
    part: bytes,
    *,
    is_cmd: bool,
    first: int,
    last: int,
    limit: int,
    newest: bool = False,
    head: Head | None = None,
) -> list[Message]:
    """Messages with first <= seq <= last in order: the lowest `limit`, or with `newest` the highest.

    head: of the channel, if it has been read already."""
    head = head or state.peek_head(part)
    if head is None:
        return []
    # Start after deleted messages: the store scans deleted rows slowly for a while.
    first, last = max(first, head.ends(is_cmd=is_cmd)[0]), min(last, _MAX_SEQ)
    if first > last or limit <= 0:
        return []
    prefix = (row_keys.CMD_MESSAGE if is_cmd else row_keys.MESSAGE) + part
    rows = state.scan(prefix + seq_part(first), prefix + seq_part(last + 1), limit=limit, reverse=newest)
    found = [decode_message(row) for _, row in rows]
    if newest:
        found.reverse()
    return found


def messages_up_to_size(
    state: State,
    part: bytes,
    *,
    is_cmd: bool,
    first: int,
    last: int,
    limit: int,
    limit_bytes: int,
    newest: bool = False,
    head: Head | None = None,
    by_key: bool = False,
) -> list[Message]:
    """Read messages with first <= seq <= last until `limit`, or the one that reaches limit_bytes. Not for apply.

    by_key: scan only where messages are missing. That is slower, but a thread can load rows only by their keys."""
    batch_count = _KEYED_READ if by_key else _LARGEST_READ
    found: list[Message] = []
    head = head or state.peek_head(part)
    if head is None:
        return []
    first, last = max(first, head.ends(is_cmd=is_cmd)[0]), min(last, _MAX_SEQ)
    prefix, size = (row_keys.CMD_MESSAGE if is_cmd else row_keys.MESSAGE) + part, 0
    while first <= last and len(found) < limit and size < limit_bytes:
        seqs = range(last, first - 1, -1) if newest else range(first, last + 1)
        rows = _message_rows(state, prefix, seqs, min(limit - len(found), batch_count), limit_bytes - size)
        if not rows:
            break
        found += decode_messages(rows)
        size += sum(map(len, rows))
        # A row is larger than its message, so the exact sizes matter only once the rows have reached the limit.
        if size >= limit_bytes:
            totals = list(accumulate(map(message_size_bytes, found)))
            del found[bisect_left(totals, limit_bytes) + 1 :]
            size = totals[len(found) - 1]
        seq = found[-1].message_seq
        first, last = (first, seq - 1) if newest else (seq + 1, last)
    return found[::-1] if newest else found


def _message_rows(state: State, prefix: bytes, seqs: range, count: int, limit_bytes: int) -> list[bytes]:
    """The rows of the first `count` messages that exist among these seqs. Fewer if they are large, but at least one."""
    if len(wanted := seqs[:count]) <= _KEYED_READ:
        rows = [row for row in state.get_many([prefix + seq_part(seq) for seq in wanted]) if row is not None]
        if len(rows) == len(wanted):
            return rows
    low, high = sorted((seqs[0], seqs[-1]))
    start, end = prefix + seq_part(low), prefix + seq_part(high + 1)
    return [row for _, row in state.scan(start, end, limit=count, limit_bytes=limit_bytes, reverse=seqs.step < 0)]


def message_by_id(state: State, part: bytes, message_id: int, *, is_cmd: bool = False) -> Message | None:
    """Find a message of a channel by its id."""
    head = state.head(part)
    if head is None or message_id <= 0:
        return None
    imported = imported_seq(state, part, is_cmd=is_cmd)
    if imported:
        row = state.get(import_key(part, is_cmd) + seq_part(message_id)) if message_id <= _MAX_SEQ else None
        if row is not None:
            return stored_message(state, part, is_cmd, int.from_bytes(row, "big"))
    first, high = head.ends(is_cmd=is_cmd)
    low = max(imported + 1, first)
    while low <= high:
        middle = (low + high) // 2
        # By key first, because a thread cannot load the rows of a scan.
        found = stored_message(state, part, is_cmd, middle)
        rows = [found] if found else messages_between(state, part, is_cmd=is_cmd, first=middle, last=high, limit=1)
        if not rows:
            high = middle - 1
            continue
        message = rows[0]
        if message.message_id == message_id:
            return message
        if message.message_id < message_id:
            low = message.message_seq + 1
        else:
            high = middle - 1
    return None


def import_key(part: bytes, is_cmd: bool) -> bytes:
    """Key of the row with a channel's last imported seq, and prefix of the index from imported ids to seqs."""
    return (row_keys.CMD_IMPORTED_SEQ if is_cmd else row_keys.IMPORTED_SEQ) + part


def imported_seq(state: State, part: bytes, *, is_cmd: bool) -> int:
    """Seq of the channel's last message that was imported from another server, 0 if none was."""
    row = state.get(import_key(part, is_cmd))
    return 0 if row is None else int.from_bytes(row, "big")


def last_sent_seq(state: State, part: bytes, uid: str) -> int:
    """Seq of the newest message in the channel that this user sent, or 0."""
    row = state.get(row_keys.LAST_SENT_SEQ + part + uid.encode())
    return 0 if row is None else int.from_bytes(row, "big")


def last_seq(state: State, channel: ChannelId, *, is_cmd: bool = False) -> int:
    """Seq of the channel's newest message, or 0."""
    head = state.head(channel_part(channel))
    return 0 if head is None else head.ends(is_cmd=is_cmd)[1]


def has_own_messages(state: State, channel: ChannelId) -> bool:
    """Whether a channel has had a message or a command message that was not imported."""
    part = channel_part(channel)
    return any(last_seq(state, channel, is_cmd=each) > imported_seq(state, part, is_cmd=each) for each in (False, True))
