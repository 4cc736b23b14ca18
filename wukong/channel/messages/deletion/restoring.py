"""Restores deleted or erased messages from a backup, at their old seqs.

Present messages stay as they are. A message is restored only where none exists, or where the same message was erased.
So a seq never gets a different message, and commands may repeat and come in any order. A recall is not undone:
such a message returns empty, because a gap would end the paging of apps.
No message is pushed, and no read position moves. Messages that no backup contains remain missing.
"""

from itertools import zip_longest

from msgspec.structs import replace

from wukong.channel.commands import RestoredLane, RestoreEvents, RestoreMessages, UndeleteMessages
from wukong.channel.guards import subjects
from wukong.channel.messages.changes import store_changed, store_unchanged, was_recalled
from wukong.channel.messages.deletion.erasure_records import exempt_from_erasures, is_sender_erased
from wukong.channel.messages.deletion.retention import MAX_NAMED_MESSAGES, emptied, trims_of
from wukong.channel.messages.files.binding import bind_files
from wukong.channel.messages.forgotten_marks import forgotten_seqs, mark_forgotten, was_forgotten
from wukong.channel.messages.idempotency import index_client_number, message_by_client_number
from wukong.channel.messages.imports import is_valid_message
from wukong.channel.messages.mentions import index_mentions
from wukong.channel.messages.message_bounds import (
    message_restoration,
)
from wukong.channel.messages.messages import ERASED, import_key, imported_seq, is_erased, message_by_id, stored_message
from wukong.channel.messages.reactions import repeat_reactions
from wukong.channel.messages.streams import lacks_lanes, put_lane, put_message_stream
from wukong.channel.messages.threads.feeds import LoggedReply, log_reply, put_feed_entry
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.rules.validation import are_texts
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Change, ExtraChanged, Message, MessageChanged, MessageRestored, with_change
from wukong.channel.schema.field_types import MAX_I63
from wukong.channel.schema.formats import CHANGES_FORMAT, COMPLETE_FEEDS_FORMAT, EXTRAS_FORMAT, FINAL_DELETION_FORMAT
from wukong.channel.schema.ids import Thread, thread_of
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.row_keys import channel_part, seq_part
from wukong.channel.schema.rows import Head, encode
from wukong.channel.state import State, timestamp_of_id
from wukong.constants import FROM_BOT, LOCKED
from wukong.limits import MAX_EVENT_LANE_BYTES, MAX_EVENT_LANES

REACTION_ROWS_PER_COMMAND = 500
"""Rows of reactions after which a command restores no further message."""
_OWN_FLAGS = ERASED | LOCKED | FROM_BOT
"""The flags that a backup can have, but no other server."""


def _is_valid_restore(c: RestoreMessages | UndeleteMessages) -> bool:
    return (
        len(c.messages) <= MAX_NAMED_MESSAGES
        and len(c.changes) in (0, len(c.messages))
        and all(0 < each.message_seq <= MAX_I63 and are_texts(each.recipients or []) for each in c.messages)
        and all(is_valid_message(replace(each, flags=each.flags & ~_OWN_FLAGS, recipients=None)) for each in c.messages)
    )


def _restore_bound(state: State, c: RestoreMessages | UndeleteMessages) -> bounds.Bound:
    return bounds.total(message_restoration(state, c.channel, each) for each in c.messages)


@rule(
    RestoreMessages,
    bound=_restore_bound,
    subjects=lambda state, c: [subjects.items([each.message_seq for each in c.messages], "contents", c.channel)],
    is_valid=_is_valid_restore,
)
def restore_messages(state: State, command: RestoreMessages) -> Reply:
    """Put deleted or erased messages of a backup back at their old seqs.

    The reply's count: messages restored. Repeat the command for those that are still restorable."""
    if state.settings.format < command.needed_format():
        return Reply(SYSTEM_ERROR)
    part = channel_part(command.channel)
    head = state.head(part)
    if head is None:
        return DONE
    imported = imported_seq(state, part, is_cmd=False)
    thread = thread_of(command.channel) if head.root_seq else None
    has_complete_feeds = state.settings.format >= COMPLETE_FEEDS_FORMAT
    first_seq, count, reaction_rows = head.first_seq, 0, 0
    for message, change in zip_longest(command.messages, command.changes):
        if reaction_rows >= REACTION_ROWS_PER_COMMAND:
            break
        if message.message_seq > head.last_seq or not is_restorable(state, part, message):
            continue
        stored = stored_message(state, part, False, message.message_seq)
        was_erased = stored is not None
        if not message.flags & ERASED and was_recalled(state, part, message.message_seq):
            # Retention has not kept who recalled it.
            message = emptied(message)
            stored = with_change(message, Change(0, change.version if change else 0, 0, state.settings.system_uid))
        elif stored is None and change is not None and (change.version or state.settings.format < EXTRAS_FORMAT):
            # Its feed entry and its pin were deleted with the message. Format 5 takes a pin for a change of content.
            stored = with_change(message, Change(0, change.version, change.at_ms, change.revoker))
        if state.settings.format >= CHANGES_FORMAT and stored is not None:
            # A new version, because clients keep the highest one that they have seen.
            changed = store_changed(state, part, message, stored, stored.revoker)
            state.effects.append(MessageChanged(command.channel, changed))
            if has_complete_feeds and (rows := repeat_reactions(state, part, message.message_seq)):
                reaction_rows += rows
                state.effects.append(ExtraChanged(command.channel, "reaction", changed))
        elif has_complete_feeds:
            state.effects.append(MessageRestored(command.channel, store_unchanged(state, part, message)))
        else:
            state.put(row_keys.MESSAGE + part + seq_part(message.message_seq), encode(message))
            index_mentions(state, part, message)
        _index(state, part, message, is_imported=message.message_seq <= imported)
        if thread is not None and message.message_seq > head.foreign_seq:
            _index_reply(state, thread, head, message, is_imported=message.message_seq <= imported)
        if not message.flags & ERASED:
            exempt_from_erasures(state, part, message, was_erased=was_erased)
            bind_files(state, part, message, is_restored=True)
        first_seq = min(first_seq, message.message_seq)
        count += 1
    # Read again, because a restored message may have changed the head's `removed_seq`.
    if count and (head := state.head(part)) is not None:
        head.first_seq = first_seq
        state.put_head(part, head)
    return Reply.with_count(count)


@rule(UndeleteMessages, bound=_restore_bound, subjects=NoSubjects.HAS_OWN_ID, is_valid=_is_valid_restore)
def undelete_messages(state: State, command: UndeleteMessages) -> Reply:
    """Put messages that retention has deleted back at their old seqs; those of erased users return as erased.

    The reply's count: messages restored."""
    if state.settings.format < command.needed_format():
        return Reply(SYSTEM_ERROR)
    part = channel_part(command.channel)
    if trims_of(state, part).count != command.trim_count:
        # Since the backup, the messages may have been restored, edited and deleted again.
        return Reply.with_count(0)
    messages = [
        # Its number in the feed was deleted with the message.
        without_removed_content(state, part, with_change(message, replace(change or Change(), number=0)))
        for message, change in zip_longest(command.messages, command.changes)
        if stored_message(state, part, False, message.message_seq) is None
    ]
    return restore_messages(state, RestoreMessages(command.channel, messages, [each.change for each in messages]))


def without_removed_content(state: State, part: bytes, message: Message) -> Message:
    """A deleted message of a backup as it may return: empty if it was recalled or its sender was erased since."""
    is_recalled = not message.flags & ERASED and was_recalled(state, part, message.message_seq)
    if not is_recalled and not is_sender_erased(state, part, message):
        return message
    # With a version, devices replace the copy that they have kept.
    revoker = state.settings.system_uid if is_recalled else message.revoker
    return with_change(emptied(message), Change(version=max(message.version, 1), revoker=revoker))


def is_restorable(state: State, part: bytes, message: Message) -> bool:
    """Whether a message of a backup may be put back: it is missing in the log, or only there as erased."""
    stored = stored_message(state, part, False, message.message_seq)
    if stored is None:
        return True
    adds_content = is_erased(stored) and not message.flags & ERASED and stored.message_id == message.message_id
    return adds_content and not was_recalled(state, part, message.message_seq)


def _index(state: State, part: bytes, message: Message, *, is_imported: bool) -> None:
    seq = seq_part(message.message_seq)
    if is_imported:
        state.put(import_key(part, False) + seq_part(message.message_id), seq)
    if message.client_msg_no:
        index_client_number(state, part, message)
    own = row_keys.LAST_SENT_SEQ + part + message.from_uid.encode()
    if (state.get(own) or b"") < seq:
        state.put(own, seq)


def _index_reply(state: State, thread: Thread, head: Head, reply: Message, *, is_imported: bool) -> None:
    part, parent_part, uid = channel_part(thread.channel), channel_part(thread.parent), reply.from_uid
    if not is_imported:
        log_reply(state, parent_part, LoggedReply(reply.message_id, thread.root_id, reply.message_seq))
    if head.feed_number:
        put_feed_entry(state, parent_part, thread.root_id, head)
    # Forgetting leaves no mark in a thread that has lost the user's replies. Their row in the chat began afterwards.
    if was_forgotten(state, parent_part, uid) and (forgotten_seqs(state, part, uid) or (0,))[0] < reply.message_seq:
        row = state.user(parent_part, uid)
        if row is None or timestamp_of_id(reply.message_id) < row.created_ms:
            mark_forgotten(state, part, Head(last_seq=reply.message_seq), uid)


def _is_valid_lane(lane: RestoredLane) -> bool:
    is_small = len(lane.data) + len(lane.lane.snapshot_fields) <= MAX_EVENT_LANE_BYTES
    return is_small and (not lane.is_text or _is_utf8(lane.data))


def _is_utf8(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


@rule(
    RestoreEvents,
    bound=lambda state, c: bounds.rows(3 * len(c.lanes), bounds.size_of(c.channel.id, c.client_msg_no)),
    subjects=lambda state, c: [subjects.value("contents", c.channel, is_changed=False)],
    is_valid=lambda c: len(c.lanes) <= MAX_EVENT_LANES + 1 and all(map(_is_valid_lane, c.lanes)),
)
def restore_events(state: State, command: RestoreEvents) -> Reply:
    """Restore the stream of a message, unless it has a different one now. From format 8 on, the message comes first."""
    part = channel_part(command.channel)
    if state.settings.format >= FINAL_DELETION_FORMAT:
        message = message_lacking_events(state, part, command)
        if message is None:
            return DONE
        state.effects.append(MessageRestored(command.channel, message))
    if put_message_stream(state, part, command.client_msg_no, command.stream):
        for restored in command.lanes:
            put_lane(state, part, command.client_msg_no, restored.key, restored.lane, restored.is_text, restored.data)
    return DONE


def message_lacking_events(state: State, part: bytes, command: RestoreEvents) -> Message | None:
    """The message to which a backup's events would add something. None also if it is deleted, erased or recalled."""
    newest = message_by_client_number(state, part, command.client_msg_no)
    named = message_by_id(state, part, command.stream.message_id)
    if named is not None and named.flags & ERASED:
        return None
    message = named if named is not None and named.client_msg_no == command.client_msg_no else newest
    return message if message is not None and not message.flags & ERASED and lacks_lanes(state, part, command) else None
