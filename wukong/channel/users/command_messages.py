"""The command messages that a user has not acknowledged yet, and their acknowledgements."""

from collections.abc import Iterable

import msgspec

from wukong.channel.commands import (
    AcknowledgeCommands,
    AcknowledgeSync,
    RememberSync,
)
from wukong.channel.expiring_rows import EXPIRING_BYTES, delete_expiring, put_expiring
from wukong.channel.guards import subjects
from wukong.channel.members.members import put_or_delete_user
from wukong.channel.messages.messages import (
    message_size_bytes,
    messages_between,
    messages_up_to_size,
    stored_message,
    update_first_named_command,
)
from wukong.channel.rules import bounds, keys
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import RECENT_COMMANDS_FORMAT
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import (
    channel_of_part,
    channel_part,
    named_prefix,
    prefix_end,
    seq_part,
    text_part,
    waiting_key,
)
from wukong.channel.schema.rows import Head, UserRow, encode
from wukong.channel.state import State
from wukong.limits import ACKNOWLEDGED_COMMAND_MS, HOUR_MS, MIB

# A contiguous acknowledgement checks this many earlier command messages. With more of them it does nothing.
MAX_LOOK_BACK = 64
# Payload bytes read at once from a user's command messages. The message that exceeds the limit is included.
READ_BYTES = 2 * MIB
# Written by `_keep_findable`.
_RECENT_ROWS = 3

_decode_positions = msgspec.msgpack.Decoder(list[tuple[ChannelId, int]]).decode


def _acknowledge_bound(state: State, c: AcknowledgeCommands) -> Bound:
    part = channel_part(c.channel)
    waiting, head = first_named_command(state, part, c.uid), state.peek_head(part)
    count = min(c.seq, head.cmd_seq) + 1 - waiting if waiting and head is not None else 0
    return bounds.rows(count + _RECENT_ROWS if count > 0 else 0, bounds.size_of(c.channel.id, c.uid))


@rule(
    AcknowledgeCommands,
    bound=_acknowledge_bound,
    subjects=NoSubjects.CANNOT_UNDO,
    keys=lambda c: keys.head_and_member(c.channel, c.uid),
)
def acknowledge_commands(state: State, command: AcknowledgeCommands) -> Reply:
    """Record that a user has received command messages up to a seq."""
    channel, uid = command.channel, command.uid
    part = channel_part(channel)
    head = state.head(part)
    if head is None:
        return Reply()
    row = state.user(part, uid)
    seq = min(command.seq, head.cmd_seq)
    waiting = first_named_command(state, part, uid) if head.named_seq else 0
    if command.contiguous and (
        0 < waiting < seq or (row is not None and not _is_next(state, channel, part, head, uid, row, seq))
    ):
        return Reply()
    if row is not None and seq > row.cmd_read:
        row.cmd_read = seq
        put_or_delete_user(state, channel, part, uid, row)
    if 0 < waiting <= seq:
        _acknowledge_named(state, part, uid, waiting, seq)
    return Reply()


def _is_next(state: State, channel: ChannelId, part: bytes, head: Head, uid: str, row: UserRow, seq: int) -> bool:
    """Whether a RECVACK may advance the user's position: all earlier command messages to members are acknowledged."""
    between = []
    remaining = MAX_LOOK_BACK
    for previous, last in memberships(channel, uid, row, head):
        first, last = max(row.cmd_read, previous, head.first_cmd - 1) + 1, min(last, seq - 1)
        if first <= last:
            remaining -= last - first + 1
            if last > head.named_seq or remaining < 0:
                # After the last command message with explicit recipients, all are for all members.
                return False
            between.append((first, last))
    return all(
        message.recipients is not None
        for first, last in between
        for message in messages_between(state, part, is_cmd=True, first=first, last=last, limit=MAX_LOOK_BACK)
    )


def memberships(channel: ChannelId, uid: str, row: UserRow, head: Head) -> list[tuple[int, int]]:
    """(seq before, last seq) of the command messages in each period in which the user was a member.

    If the chat's rules limit the history, a new joining hides the earlier periods."""
    if uid in implicit_members(channel):
        return [(0, head.cmd_seq)]
    intervals = row.intervals[-1:] if head.limits_history and row.is_member else row.intervals
    return [(interval.from_cmd, head.cmd_seq if interval.is_open else interval.until_cmd) for interval in intervals]


def first_named_command(state: State, part: bytes, uid: str) -> int:
    """The lowest unacknowledged command message that was sent to this user explicitly, or 0."""
    row = state.get(waiting_key(part, uid))
    return 0 if row is None else int.from_bytes(row, "big")


def _acknowledge_named(state: State, part: bytes, uid: str, waiting: int, seq: int) -> None:
    """Acknowledge command messages up to seq that name the user as a recipient, by deleting their index rows."""
    prefix = named_prefix(part, uid)
    for key, _ in state.scan(prefix + seq_part(waiting), prefix + seq_part(seq + 1)):
        state.delete(key)
    update_first_named_command(state, part, uid, seq)
    if state.settings.format >= RECENT_COMMANDS_FORMAT:
        _keep_findable(state, part, uid, waiting, seq)


def _keep_findable(state: State, part: bytes, uid: str, first: int, last: int) -> None:
    """Keep one row that leads the user's other programs to these acknowledged command messages, and to earlier ones."""
    key = _recent_key(part, uid)
    # Whole hours, so that most acknowledgements leave the queue of expiring rows alone.
    expiry = seq_part(((state.now_ms + ACKNOWLEDGED_COMMAND_MS) // HOUR_MS + 1) * HOUR_MS)
    old = state.get(key)
    row = (expiry + (seq_part(first) if old is None else old[8:16]) + seq_part(last)).ljust(EXPIRING_BYTES, b"\0")
    if old is not None and old.startswith(expiry):
        state.put(key, row)
        return
    if old is not None:
        delete_expiring(state, key, old)
    put_expiring(state, key, row)


def _recent_key(part: bytes, uid: str) -> bytes:
    return row_keys.RECENT_NAMED_CMD + text_part(uid) + part


def recent_named_seqs(state: State, part: bytes, uid: str) -> range:
    """Seqs that include the command messages which name the user, and were acknowledged in the last week."""
    row = state.get(_recent_key(part, uid)) or bytes(EXPIRING_BYTES)
    return range(max(1, int.from_bytes(row[8:16], "big")), int.from_bytes(row[16:24], "big") + 1)


@rule(RememberSync, bound=bounds.only_own_rows, subjects=lambda state, c: [subjects.value("sync", c.uid)])
def remember_sync(state: State, command: RememberSync) -> Reply:
    """Store the positions that /message/sync returned to a user."""
    key = row_keys.SYNC_POSITIONS + command.uid.encode()
    if command.positions:
        state.put(key, encode(command.positions))
    else:
        state.delete(key)
    return Reply()


@rule(
    AcknowledgeSync,
    bound=lambda state, c: bounds.stored_row(state, row_keys.SYNC_POSITIONS + c.uid.encode()),
    subjects=lambda state, c: [subjects.value("sync", c.uid)],
)
def acknowledge_sync(state: State, command: AcknowledgeSync) -> Reply:
    """Return and delete the positions that RememberSync stored."""
    key = row_keys.SYNC_POSITIONS + command.uid.encode()
    row = state.get(key)
    if row is None:
        return Reply(positions=[])
    state.delete(key)
    return Reply(positions=_decode_positions(row))


# -- reading --


def has_unacknowledged_sync(state: State, uid: str) -> bool:
    """Whether /message/sync returned messages to the user that are not acknowledged yet."""
    return state.get(row_keys.SYNC_POSITIONS + uid.encode()) is not None


def pending_commands(
    state: State, uid: str, *, limit: int, parts: Iterable[bytes] | None = None
) -> list[tuple[ChannelId, list[Message]]]:
    """Command messages that the user has not acknowledged, by channel and in order.

    At most `limit` messages and READ_BYTES of payload in total. Per channel the lowest seqs come first, so
    acknowledging the last returned seq never skips a message. parts: only these channels, in this order."""
    if parts is None:
        parts = sorted({*state.parts_of(uid), *parts_with_named_commands(state, uid, limit)})
    found: list[tuple[ChannelId, list[Message]]] = []
    remaining, size = limit, 0
    for part in parts:
        if remaining <= 0 or size >= READ_BYTES:
            break
        channel = channel_of_part(part)
        messages = _commands_to_members(state, channel, part, uid, remaining)
        if state.has_named_commands and (named_seqs := _named_commands(state, part, uid, limit)):
            messages += _up_to_size(stored_message(state, part, True, seq) for seq in named_seqs)
            messages.sort(key=lambda message: message.message_seq)
            messages = _up_to_size(messages[:remaining])
        if messages:
            found.append((channel, messages))
            remaining -= len(messages)
            size += sum(map(message_size_bytes, messages))
    return found


def _up_to_size(messages: Iterable[Message | None]) -> list[Message]:
    """Take messages until their payloads reach READ_BYTES, skipping None."""
    found, size = [], 0
    for message in messages:
        if message is not None:
            found.append(message)
            size += message_size_bytes(message)
            if size >= READ_BYTES:
                break
    return found


def _commands_to_members(state: State, channel: ChannelId, part: bytes, uid: str, limit: int) -> list[Message]:
    """Unacknowledged command messages that went to all members while the user was one, lowest first."""
    head = state.peek_head(part)
    if head is None or head.cmd_seq == 0:
        return []
    row = state.user(part, uid)
    if row is None or head.cmd_seq <= row.cmd_read:
        return []
    messages: list[Message] = []
    size = 0
    for previous, last in memberships(channel, uid, row, head):
        first = max(row.cmd_read, previous, head.first_cmd - 1) + 1
        while first <= last and len(messages) < limit and size < READ_BYTES:
            page = messages_up_to_size(
                state,
                part,
                is_cmd=True,
                first=first,
                last=last,
                limit=limit - len(messages),
                limit_bytes=READ_BYTES - size,
            )
            if not page:
                break
            messages += [message for message in page if message.recipients is None]
            size += sum(map(message_size_bytes, page))
            first = page[-1].message_seq + 1
    return messages


def parts_with_named_commands(state: State, uid: str, limit: int) -> list[bytes]:
    """The first channels in which command messages that were sent to the user explicitly are unacknowledged."""
    if not state.has_named_commands:
        return []
    prefix = row_keys.FIRST_NAMED_CMD + text_part(uid)
    return [key[len(prefix) :] for key, _ in state.scan(prefix, prefix_end(prefix), limit=limit)]


def _named_commands(state: State, part: bytes, uid: str, limit: int) -> list[int]:
    """Seqs of a channel's unacknowledged command messages that were sent to the user explicitly, at most `limit`."""
    if not (waiting := first_named_command(state, part, uid)):
        return []
    prefix = named_prefix(part, uid)
    rows = state.scan(prefix + seq_part(waiting), prefix_end(prefix), limit=limit)
    return [int.from_bytes(key[-8:], "big") for key, _ in rows]
