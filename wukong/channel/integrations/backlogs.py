"""The queues in which a slot keeps work for back ends, bots and plugins, in one form for the status and operators."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from wukong.channel.integrations import bot_queue, plugins, webhooks
from wukong.channel.integrations.dead_letters import dead_letter_count
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.limits import SECOND_MS

# Kinds of queues. The name of a bot's or plugin's queue has the uid or plugin after a colon.
WEBHOOK: Final = "webhook"
REFUSED: Final = "refused"
BOT: Final = "bot"
PLUGIN: Final = "plugin"
DROPPED: Final = "dropped"
"""Only the count of dropped webhook events, which stays until an operator discards it."""
KINDS: Final = (WEBHOOK, REFUSED, BOT, PLUGIN, DROPPED)

ROW_PREFIXES: Final = (row_keys.WEBHOOK_RECORD, row_keys.DEAD_LETTER, row_keys.BOT_QUESTION, row_keys.PLUGIN_RECORD)
_PLUGIN_RECORD_BYTES: Final = 40
"""An estimate, because the slot does not count them."""
_SEARCHED_RECORDS_COUNT: Final = 10


class QueueSize(NamedTuple):
    """The number, size and age of a queue's entries."""

    entries: int = 0
    size_bytes: int = 0
    oldest_ms: int = 0
    """When the oldest entry was queued; 0 if that is unknown or does not matter."""

    def plus(self, other: QueueSize) -> QueueSize:
        oldest_ms = min(filter(None, (self.oldest_ms, other.oldest_ms)), default=0)
        return QueueSize(self.entries + other.entries, self.size_bytes + other.size_bytes, oldest_ms)


def kind_of(name: str) -> str:
    return name.partition(":")[0]


def plugin_queue_name(follower: str) -> str:
    """The followers of a plugin that runs on each node share one name."""
    return f"{PLUGIN}:{follower.partition(' ')[2]}"


def read_queue_sizes(state: State) -> Iterator[tuple[str, QueueSize]]:
    """The names and sizes of a slot's queues, also of empty ones. Each takes a few reads."""
    waiting, refused = webhooks.backlog(state), dead_letter_count(state)
    yield WEBHOOK, QueueSize(waiting.records, waiting.bytes, waiting.oldest_ms)
    yield REFUSED, QueueSize(sum(refused.events), refused.bytes)
    yield DROPPED, QueueSize(waiting.dropped)
    for uid in sorted(state.bots):
        yield f"{BOT}:{uid}", _read_questions(state, uid)
    # The slowest follower of each plugin comes last.
    positions = sorted(state.followers.positions.items(), key=lambda item: -item[1])
    for name, follower in {plugin_queue_name(follower): follower for follower, _ in positions}.items():
        count = state.followers.last - plugins.passed_upto(state, follower)
        yield name, QueueSize(count, count * _PLUGIN_RECORD_BYTES, _first_waiting_s(state, follower) * SECOND_MS)


def oldest_needed_s(state: State, channel: ChannelId) -> int | None:
    """The time from which the webhook, a plugin or a bot may still need a channel's messages; None if none does."""
    times_s = [_first_waiting_s(state, follower) for follower in state.followers.positions]
    times_s += [
        record.message.timestamp if record.message else record.at_ms // SECOND_MS
        for kind in (webhooks.NOTIFY, webhooks.OFFLINE)
        for record in webhooks.pending_records(state, kind, limit=1)
    ]
    if state.bots:
        uids = state.bots.intersection(implicit_members(channel)).union(state.bot_members(channel_part(channel)))
        times_s += [_read_questions(state, uid).oldest_ms // SECOND_MS for uid in uids]
    return min(filter(None, times_s), default=None)


def _read_questions(state: State, uid: str) -> QueueSize:
    queue = bot_queue.read_queue(state, uid)
    first = None if queue is None else bot_queue.find_question(state, uid, queue.first)
    return QueueSize() if queue is None or first is None else QueueSize(queue.count, queue.size_bytes, first.at_ms)


def _first_waiting_s(state: State, follower: str) -> int:
    """The time of the first message that waits for a plugin; 0 if none waits, or the first few are deleted."""
    passed_id = plugins.passed_upto(state, follower)
    for record_id in range(passed_id + 1, min(passed_id + _SEARCHED_RECORDS_COUNT, state.followers.last) + 1):
        for record in plugins.find_records(state, [record_id]):
            if record.message is not None:
                return record.message.timestamp
    return 0
