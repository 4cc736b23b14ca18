"""Queue of each bot: messages that wait for its answer (docs/bots.md).

The command that stores a message also queues it for the bots among its recipients. Each bot has a queue of its own,
whose rows are deleted when they are answered or discarded. So no question is lost when a program, a node or a leader
fails, and no bot waits for another one.

Bots may answer each other, but not forever: after MAX_CONSECUTIVE_BOT_MESSAGES in a channel no bot receives further
ones, until a person writes there or CONSECUTIVE_BOT_RESET_MS have passed.
"""

import msgspec

from wukong.channel.commands import SendMessage
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message, QuestionAdded, ThreadReach, decode_message
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.row_keys import channel_part, prefix_end, seq_part, text_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.constants import AGENT, PERSON, SETTING_STREAM, SYNC_ONCE
from wukong.limits import CONSECUTIVE_BOT_RESET_MS, MAX_CONSECUTIVE_BOT_MESSAGES


class Queue(msgspec.Struct, array_like=True, gc=False):
    """Stored counters of one bot's queue of unanswered messages: oldest id, number and size."""

    first: int = 0
    """Id of the oldest question."""
    count: int = 0
    size_bytes: int = 0


class Question(msgspec.Struct, frozen=True, gc=False):
    """A message that waits for a bot's answer."""

    id: int
    """Id of the message."""
    at_ms: int
    """When it was queued, by the log's time."""
    channel: ChannelId
    message: Message | None
    """None if it has been deleted."""
    answer_seq: int = 0
    """Seq of the message with which the answer began, 0 if there is none."""


class _Row(msgspec.Struct, array_like=True, gc=False):
    at_ms: int
    channel: ChannelId
    seq: int
    message: Message | None = None
    """A copy, if the message itself is not stored."""
    answer_seq: int = 0


_decode_queue = msgspec.msgpack.Decoder(Queue).decode
_decode_row = msgspec.msgpack.Decoder(_Row).decode
_decode_consecutive = msgspec.msgpack.Decoder(tuple[int, int]).decode


# -- writing --


def enqueue_for_bots(
    state: State, channel: ChannelId, part: bytes, is_cmd: bool, message: Message, reach: ThreadReach | None
) -> None:
    """Queue each accepted chat message, stored or not, for the bots among its recipients. Call while there are bots.

    Command messages and those of the system account are skipped. A streamed answer is empty at first, so other bots
    do not receive it. reach: set for a reply."""
    is_talk = not (is_cmd or message.flags & SYNC_ONCE or message.setting & SETTING_STREAM) and channel.type != AGENT
    if not is_talk or message.from_uid in ("", state.settings.system_uid):
        return
    uids = recipient_bots(state, channel, part, message) if reach is None else _reached_bots(state, reach, message)
    if not uids or not _count_bot_message(state, part, message.from_uid):
        return
    stored = message.message_seq > 0
    row = encode(_Row(state.now_ms, channel, message.message_seq, None if stored else message))
    for uid in uids:
        queue = read_queue(state, uid) or Queue(message.message_id)
        queue.count += 1
        queue.size_bytes += len(row)
        state.put(row_keys.BOT_QUESTION + text_part(uid), encode(queue))
        state.put(row_keys.BOT_QUESTION + text_part(uid) + seq_part(message.message_id), row)
        state.effects.append(QuestionAdded(uid))


def recipient_bots(state: State, channel: ChannelId, part: bytes, message: Message | SendMessage) -> list[str]:
    """Bots that receive the message, without its sender."""
    if message.recipients is not None:
        found = state.bots.intersection(message.recipients)
    else:
        members = state.bot_members(part) if channel.type != PERSON else ()
        found = state.bots.intersection(implicit_members(channel)).union(members)
    return sorted(found - {message.from_uid})


def _reached_bots(state: State, reach: ThreadReach, reply: Message) -> list[str]:
    """The bots of a thread's parent for which the thread exists, without the sender of a reply."""
    part = channel_part(reach.parent)
    uids = [uid for uid in recipient_bots(state, reach.parent, part, reply) if uid not in reach.hidden_uids]
    if not reach.root_seq:
        return uids
    rows = ((uid, row) for uid in uids if (row := state.user(part, uid)) and row.hidden_seq < reach.root_seq)
    limit_seq = reach.joined_before_seq
    return [uid for uid, row in rows if not limit_seq or row.intervals[-1].from_seq < limit_seq]


def _count_bot_message(state: State, part: bytes, from_uid: str) -> bool:
    """Guard against bots that answer each other forever: count a bot's message, or reset the count for a person's.

    Returns False if the channel has too many consecutive bot messages to pass this one on to bots."""
    key = row_keys.CONSECUTIVE_BOT_MESSAGES + part
    row = state.get(key)
    if from_uid not in state.bots:
        if row is not None:
            state.delete(key)
        return True
    count, at_ms = (0, 0) if row is None else _decode_consecutive(row)
    count = 1 if state.now_ms - at_ms >= CONSECUTIVE_BOT_RESET_MS else count + 1
    state.put(key, encode((count, state.now_ms)))
    return count <= MAX_CONSECUTIVE_BOT_MESSAGES


def mark_answer_started(state: State, uid: str, question_id: int, seq: int) -> None:
    """Record on a queued question that the bot's streamed answer began with the message at seq."""
    key, queue = row_keys.BOT_QUESTION + text_part(uid), read_queue(state, uid)
    old = state.get(key + seq_part(question_id))
    if old is None or queue is None:
        return
    row = _decode_row(old)
    row.answer_seq = seq
    value = encode(row)
    queue.size_bytes += len(value) - len(old)
    state.put(key, encode(queue))
    state.put(key + seq_part(question_id), value)


def remove_question(state: State, uid: str, question_id: int) -> None:
    """Delete a question from a bot's queue, after it was answered or discarded."""
    key, queue = row_keys.BOT_QUESTION + text_part(uid), read_queue(state, uid)
    row = state.get(key + seq_part(question_id))
    if row is None or queue is None:
        return
    state.delete(key + seq_part(question_id))
    queue.count -= 1
    queue.size_bytes -= len(row)
    if not queue.count:
        state.delete(key)
        return
    if queue.first == question_id:
        # Reading the queue starts here, which avoids scanning deleted rows.
        rows = state.scan(key + seq_part(question_id + 1), prefix_end(key), limit=1)
        queue.first = int.from_bytes(rows[0][0][-8:], "big")
    state.put(key, encode(queue))


# -- reading --


def read_queue(state: State, uid: str) -> Queue | None:
    """A bot's queue, or None if it is empty."""
    row = state.get(row_keys.BOT_QUESTION + text_part(uid))
    return None if row is None else _decode_queue(row)


def bots_with_questions(state: State) -> list[str]:
    """Uids of bots with unanswered questions in this slot, for a new leader and when a user's content is erased."""
    found: list[str] = []
    start = row_keys.BOT_QUESTION
    while rows := state.scan(start, prefix_end(row_keys.BOT_QUESTION), limit=1):
        key = rows[0][0]
        found.append(key[3:].decode())
        start = prefix_end(key)
    return found


def list_questions(state: State, uid: str, *, after_id: int, limit: int) -> list[tuple[int, ChannelId]]:
    """Ids and channels of up to `limit` unanswered questions to a bot after an id, oldest first."""
    queue, key = read_queue(state, uid), row_keys.BOT_QUESTION + text_part(uid)
    if queue is None:
        return []
    rows = state.scan(key + seq_part(max(queue.first, after_id + 1)), prefix_end(key), limit=limit)
    return [(int.from_bytes(row_key[-8:], "big"), _decode_row(row).channel) for row_key, row in rows]


def find_question(state: State, uid: str, question_id: int) -> Question | None:
    """Read one question from a bot's queue. None if it was answered or discarded."""
    value = state.get(row_keys.BOT_QUESTION + text_part(uid) + seq_part(question_id))
    if value is None:
        return None
    row = _decode_row(value)
    message = row.message
    if message is None:
        stored = state.get(row_keys.MESSAGE + channel_part(row.channel) + seq_part(row.seq))
        message = None if stored is None else decode_message(stored)
    return Question(question_id, row.at_ms, row.channel, message, row.answer_seq)
