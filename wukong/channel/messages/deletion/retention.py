"""Deletes the oldest messages of a channel by a retention policy, and erases messages of one user (docs/retention.md).

Seqs never change. A log begins at its head's first_seq or first_cmd. Below there are no messages, and of their rows
only tombstones and the seqs of recalls. The proposer (api/admin/retention_runs.py) decides which messages are too many
or too old; a command names the last seq, and apply deletes up to there, a limited number of rows at once. An erased
message keeps its seq, id, sender and time, but loses its content.
"""

import msgspec

from wukong.channel.commands import EraseMessages, EraseStream, PutRetention, RetentionPolicy, TrimMessages
from wukong.channel.guards import subjects
from wukong.channel.guards.subjects import Subject
from wukong.channel.homes import has_only_foreign_messages, home_in
from wukong.channel.integrations.webhooks import add_change_event
from wukong.channel.messages.changes import announce_ended_pin, delete_changes, store_changed
from wukong.channel.messages.deletion.report_copies import copies_bound, delete_copies
from wukong.channel.messages.files.binding import release_files
from wukong.channel.messages.idempotency import message_by_client_number, remember_deleted, unindex_client_number
from wukong.channel.messages.mentions import indexing_cost, unindex_mentions
from wukong.channel.messages.message_bounds import (
    message_change,
    message_removal,
    stream_removal,
)
from wukong.channel.messages.messages import (
    ERASED,
    import_key,
    imported_seq,
    is_erasable,
    message_size_bytes,
    messages_between,
    stored_message,
    update_first_named_command,
)
from wukong.channel.messages.reactions import delete_reactions
from wukong.channel.messages.streams import (
    delete_message_stream,
    has_message_stream,
    is_loose_stream,
    release_message_stream,
)
from wukong.channel.messages.threads.feeds import unindex_replies
from wukong.channel.messages.tombstones import put_tombstone
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import ContentErased, Message, MessageChanged, MessagesRemoved
from wukong.channel.schema.formats import CHANGES_FORMAT, FINAL_DELETION_FORMAT, UNDELETE_FORMAT
from wukong.channel.schema.ids import ChannelId, home_of, thread_of
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.row_keys import channel_part, named_prefix, read_channel_part, seq_part, waiting_key
from wukong.channel.schema.rows import Head, encode, rows_per_command
from wukong.channel.state import State, scan_page
from wukong.constants import EMPTY_PAYLOAD, SETTING_STREAM, THREAD

# Limits per command: messages read, and rows deleted before it stops.
MESSAGES_PER_COMMAND = 64
ROWS_PER_COMMAND = 2_000
# Messages that one command may name.
MAX_NAMED_MESSAGES = MESSAGES_PER_COMMAND


class Trims(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Summary of what retention has deleted of a channel's messages since format 11. A restore does not change it."""

    count: int = 0
    """Commands that have deleted messages. A backup with the same count has all deletions."""
    last_ms: int = 0
    highest_seq: int = 0


_decode_trims = msgspec.msgpack.Decoder(Trims).decode
_decode_policy = msgspec.msgpack.Decoder(RetentionPolicy).decode


@rule(PutRetention, bound=bounds.only_own_rows, subjects=lambda state, c: [subjects.value("retention", c.channel)])
def put_retention(state: State, command: PutRetention) -> Reply:
    """Set or delete the retention policy of a channel or a channel type."""
    key = _policy_key(command.channel)
    if command.policy is not None:
        state.put(key, encode(command.policy))
    elif state.get(key) is not None:
        state.delete(key)
    return DONE


def _trim_bound(state: State, c: TrimMessages) -> Bound:
    part = channel_part(c.channel)
    messages = messages_between(state, part, is_cmd=c.is_cmd, first=1, last=c.upto, limit=MESSAGES_PER_COMMAND)
    copies = copies_bound(state, part, messages[0].message_seq, messages[-1].message_seq) if messages else NOTHING
    return bounds.total(message_removal(state, c.channel, message) for message in messages) + copies


def _trim_subjects(state: State, c: TrimMessages) -> list[Subject]:
    policy = subjects.value("retention", home_in(state, c.channel), is_changed=False)
    return [subjects.value("contents", c.channel, operation=subjects.REMOVE), policy]


@rule(TrimMessages, bound=_trim_bound, subjects=_trim_subjects)
def trim_messages(state: State, command: TrimMessages) -> Reply:
    """Delete the oldest messages of a channel, a limited number at once.

    The reply has the last deleted seq: repeat the command if it is below `upto`."""
    channel, is_cmd = command.channel, command.is_cmd
    part = channel_part(channel)
    head = state.head(part)
    if head is None:
        return DONE
    first, last = head.ends(is_cmd=is_cmd)
    upto = min(command.upto, last)
    if upto < first:
        return Reply(message_seq=first - 1)
    messages = messages_between(state, part, is_cmd=is_cmd, first=first, last=upto, limit=MESSAGES_PER_COMMAND)
    imported = imported_seq(state, part, is_cmd=is_cmd)
    last_deleted, rows, freed_bytes = upto, 0, 0
    row_limit = rows_per_command(state.settings, ROWS_PER_COMMAND)
    for message in messages:
        rows += _delete(state, part, is_cmd, message, imported)
        announce_ended_pin(state, channel, message, message)
        freed_bytes += message_size_bytes(message)
        last_deleted = message.message_seq
        if rows >= row_limit:
            break
    # Tombstones have changed the head, which need not be the cached object.
    head = state.head(part) or head
    if is_cmd:
        head.first_cmd = last_deleted + 1
    else:
        head.first_seq = last_deleted + 1
        delete_copies(state, part, first, last_deleted)
        _record_trim(state, part, last_deleted)
        if head.root_seq and (thread := thread_of(channel)) is not None:
            unindex_replies(state, thread, head, [each for each in messages if each.message_seq <= last_deleted])
    state.put_head(part, head)
    state.effects.append(MessagesRemoved(channel, is_cmd, first, last_deleted, freed_bytes))
    return Reply(message_seq=last_deleted)


def _record_trim(state: State, part: bytes, last_deleted: int) -> None:
    if state.settings.format >= UNDELETE_FORMAT:
        old = trims_of(state, part)
        new = Trims(old.count + 1, max(old.last_ms, state.now_ms), max(old.highest_seq, last_deleted))
        state.put(row_keys.TRIMS + part, encode(new))


def _delete(state: State, part: bytes, is_cmd: bool, message: Message, imported: int) -> int:
    """Delete a message for retention, with its index rows, stream, reactions and pin. Returns the work in rows."""
    seq = message.message_seq
    row = seq_part(seq)
    # The message goes before its stream: at this deletion, a replay of backups saves both.
    state.delete((row_keys.CMD_MESSAGE if is_cmd else row_keys.MESSAGE) + part + row)
    rows = 1
    if seq <= imported:
        state.delete(import_key(part, is_cmd) + seq_part(message.message_id))
        rows += 1
    rows += _delete_number_and_stream(state, part, is_cmd, message)
    if is_cmd:
        for uid in dict.fromkeys(message.recipients or ()):
            state.delete(named_prefix(part, uid) + row)
            if state.get(waiting_key(part, uid)) == row:
                update_first_named_command(state, part, uid, seq)
            rows += 2
    else:
        rows += delete_changes(state, part, message) + delete_reactions(state, part, seq)
        unindex_mentions(state, part, message)
        rows += indexing_cost(state, message.payload) + release_files(state, part, message)
        own = row_keys.LAST_SENT_SEQ + part + message.from_uid.encode()
        if state.get(own) == row:
            state.delete(own)
            rows += 1
    return rows


def _delete_number_and_stream(
    state: State, part: bytes, is_cmd: bool, message: Message, *, is_erasure: bool = False
) -> int:
    """Replace the index row of a message's client_msg_no by a tombstone, and delete its stream unless it is shared."""
    number = message.client_msg_no
    if not number:
        return 0
    if state.settings.format < FINAL_DELETION_FORMAT:
        return _delete_number_and_stream_before_format_8(state, part, is_cmd, message)
    # A stream's writer may be active long after the message was sent. A recall has removed the signs of a stream.
    may_have_writer = not is_cmd and (
        is_erasure or message.revoker or message.setting & SETTING_STREAM or has_message_stream(state, part, number)
    )
    since_ms = max(message.timestamp * 1000, state.now_ms if may_have_writer else 0)
    rows = remember_deleted(state, part, is_cmd, message, since_ms=since_ms)
    rows += unindex_client_number(state, part, is_cmd, message)
    return rows if is_cmd else rows + release_message_stream(state, part, message)


def _delete_number_and_stream_before_format_8(state: State, part: bytes, is_cmd: bool, message: Message) -> int:
    number = message.client_msg_no
    rows = unindex_client_number(state, part, is_cmd, message)
    if not is_cmd and has_message_stream(state, part, number) and message_by_client_number(state, part, number) is None:
        rows += delete_message_stream(state, part, number)
    return rows


def _erase_bound(state: State, c: EraseMessages) -> Bound:
    copies = bounds.total(copies_bound(state, channel_part(c.channel), seq, seq) for seq in c.seqs)
    return bounds.total(message_change(state, c.channel, seq, is_cmd=c.is_cmd) for seq in c.seqs) + copies


@rule(
    EraseMessages,
    bound=_erase_bound,
    subjects=lambda state, c: [subjects.items(c.seqs, "contents", c.channel, operation=subjects.REMOVE)],
    is_valid=lambda c: len(c.seqs) <= MAX_NAMED_MESSAGES,
)
def erase_messages(state: State, command: EraseMessages) -> Reply:
    """Erase the contents of the listed messages that one user sent.

    The reply's count: messages erased."""
    channel, is_cmd = command.channel, command.is_cmd
    part = channel_part(channel)
    freed_bytes = 0
    erased = []
    changed = None
    for seq in sorted(set(command.seqs)):
        message = stored_message(state, part, is_cmd, seq)
        if message is None or message.from_uid != command.uid:
            continue
        if not is_cmd:
            # A recalled message may have nothing else to erase.
            delete_copies(state, part, seq, seq)
        if not is_erasable(message):
            continue
        if is_cmd or state.settings.format < CHANGES_FORMAT:
            state.put(
                (row_keys.CMD_MESSAGE if is_cmd else row_keys.MESSAGE) + part + seq_part(seq), encode(emptied(message))
            )
        else:
            release_files(state, part, message, is_erasure=True)
            changed = store_changed(state, part, emptied(message), message, message.revoker)
            add_change_event(state, channel, "erase", "", seq, message.message_id)
            announce_ended_pin(state, channel, message, changed)
        _delete_number_and_stream(state, part, is_cmd, message, is_erasure=True)
        freed_bytes += message_size_bytes(message)
        erased.append(seq)
    if erased:
        state.effects.append(MessagesRemoved(channel, is_cmd, erased[0], erased[-1], freed_bytes, True, tuple(erased)))
    if changed is not None:
        state.effects.append(MessageChanged(channel, changed))
    # Also without a change: the files may have the text of a message that was recalled before.
    seqs = command.seqs
    state.effects.append(ContentErased(channel, is_cmd, min(seqs), max(seqs)) if seqs else ContentErased())
    return Reply.with_count(len(erased))


@rule(
    EraseStream,
    bound=lambda state, c: stream_removal(state, c.channel, c.client_msg_no),
    subjects=lambda state, c: [subjects.items([c.client_msg_no], "contents", c.channel)],
)
def erase_stream(state: State, command: EraseStream) -> Reply:
    """Delete a user's stream that has no stored message, and refuse its further events."""
    part, number = channel_part(command.channel), command.client_msg_no
    if not is_loose_stream(state, part, number, command.uid):
        return Reply(duplicate=True)
    delete_message_stream(state, part, number)
    # With the lowest seq, the tombstone yields to any message that gets this number.
    put_tombstone(state, part, False, Message(0, 1, 0, 0, command.uid, number, 0, b""), b"", since_ms=state.now_ms)
    state.effects.append(ContentErased())
    return DONE


def emptied(message: Message) -> Message:
    """The message as an erasure leaves it."""
    return msgspec.structs.replace(
        message, flags=message.flags | ERASED, setting=0, client_msg_no="", payload=EMPTY_PAYLOAD, topic=""
    )


# -- reading --


def policy_of(state: State, channel: ChannelId) -> RetentionPolicy | None:
    """The channel's own retention policy, or None. With an empty id, in slot 0: the default of the channel type."""
    row = state.get(_policy_key(channel))
    return None if row is None else _decode_policy(row)


def policy_owner(channel: ChannelId, head: Head | None) -> ChannelId:
    """The channel whose retention policy applies to one with this head: a thread's parent, or else itself."""
    return channel if has_only_foreign_messages(head) else home_of(channel)


def policy_in_force(state: State, slot_0: State, channel: ChannelId) -> RetentionPolicy | None:
    """The channel's own retention policy, or else the default of its type, or None. A thread has its parent's."""
    if channel.type == THREAD:
        channel = policy_owner(channel, state.peek_head(channel_part(channel)))
    return policy_of(state, channel) or policy_of(slot_0, ChannelId(channel.type, ""))


def trims_of(state: State, part: bytes) -> Trims:
    """The summary of retention's deletions in a channel; zeros if there was none since format 11."""
    row = state.get(row_keys.TRIMS + part)
    return Trims() if row is None else _decode_trims(row)


def may_have_trims_since(state: State, part: bytes, head: Head, since_ms: int) -> bool:
    """Whether retention has deleted messages of a channel since a time, or at an unknown time before format 11."""
    trims = trims_of(state, part)
    return trims.last_ms >= since_ms if trims.count else head.first_seq > 1


def policies(state: State, *, start: bytes = b"", limit: int) -> tuple[list[tuple[ChannelId, RetentionPolicy]], bytes]:
    """Page of the slot's retention policies, in key order (see queries.py)."""
    rows, next_start = scan_page(state, row_keys.RETENTION, start, limit)
    return [(read_channel_part(key, 1)[0], _decode_policy(row)) for key, row in rows], next_start


def first_seq(head: Head | None, *, is_cmd: bool = False) -> int:
    """Seq of the channel's oldest message that retention has not deleted. Greater than the last if all are."""
    return 1 if head is None else head.ends(is_cmd=is_cmd)[0]


def _policy_key(channel: ChannelId) -> bytes:
    return row_keys.RETENTION + channel_part(channel)
