"""Reads the messages of a single channel from a backup, in batches for the routes below `/restore`."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import batched
from typing import Final, NamedTuple

from wukong.backup.branch import Branch, Positions
from wukong.backup.dating import NEVER_MS
from wukong.backup.manifest import Backup, SlotSource
from wukong.backup.replay import SlotReplay, load_sources
from wukong.backup.restore_point import find_sources
from wukong.backup.slot_file import search_rows
from wukong.channel.commands import RestoredLane, RestoreEvents
from wukong.channel.messages.deletion.retention import MESSAGES_PER_COMMAND
from wukong.channel.messages.messages import last_seq, message_size_bytes, messages_up_to_size
from wukong.channel.messages.streams import has_message_stream, read_message_stream
from wukong.channel.messages.threads.thread_index import thread_pages
from wukong.channel.queries import channels_with_id
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, slot_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.constants import TYPES_WITH_THREADS
from wukong.errors import DataError
from wukong.limits import KIB, MIB
from wukong.store.generations import slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore
from wukong.util.scratch import large_scratch_root, scratch_directory

_BATCH_BYTES: Final = 256 * KIB
_BATCH_ROWS: Final = 1_000
_EVENTS_BYTES: Final = 2 * MIB


class SavedMessage(NamedTuple):
    """A message of a backup with the events of its stream."""

    message: Message
    events: list[RestoreEvents]


class MessageBatch(NamedTuple):
    """Messages of a backup for one restore command, with their stream events."""

    messages: list[Message]
    events: list[RestoreEvents]


def newest_messages(state: State, part: bytes, first: int, last: int) -> Iterator[Message]:
    """Yield a channel's messages from seq `last` down to `first`. Restored in this order, a history has no holes."""
    while messages := messages_up_to_size(
        state, part, is_cmd=False, first=first, last=last, limit=MESSAGES_PER_COMMAND, limit_bytes=MIB, newest=True
    ):
        yield from reversed(messages)
        last = messages[0].message_seq - 1


def with_stream(state: State, channel: ChannelId, message: Message) -> SavedMessage:
    """Read the stream of a message, if it has one."""
    number = message.client_msg_no
    has_stream = number and has_message_stream(state, channel_part(channel), number)
    return SavedMessage(message, list(event_batches(state, channel, number)) if has_stream else [])


def message_batches(saved: Iterable[SavedMessage]) -> Iterator[MessageBatch]:
    """Divide messages of one channel into batches that each fit into a request."""
    batch, message_bytes, event_bytes = MessageBatch([], []), 0, 0
    for message, events in saved:
        added_bytes = len(encode(events))
        is_full = len(batch.messages) == MESSAGES_PER_COMMAND or message_bytes >= _BATCH_BYTES
        if is_full or (batch.messages and event_bytes + added_bytes > _EVENTS_BYTES):
            yield batch
            batch, message_bytes, event_bytes = MessageBatch([], []), 0, 0
        batch.messages.append(message)
        batch.events.extend(events)
        message_bytes += message_size_bytes(message)
        event_bytes += added_bytes
    if batch.messages:
        yield batch


def event_batches(state: State, channel: ChannelId, client_msg_no: str) -> Iterator[RestoreEvents]:
    """Yield the stored stream events of one message as restore commands that each fit into a log entry."""
    stored = read_message_stream(state, channel_part(channel), client_msg_no)
    if stored is None:
        return
    thread, views = stored
    lanes: list[RestoredLane] = []
    size = 0

    for key, lane, content in views:
        is_text, data = (True, b"") if content is None else (content.is_text, content.data)
        restored = RestoredLane(key, lane, is_text, data)
        lane_bytes = len(encode((restored, channel, client_msg_no)))
        if lanes and size + lane_bytes > _EVENTS_BYTES:
            yield RestoreEvents(channel, client_msg_no, thread, lanes)
            lanes, size = [], 0
        size += lane_bytes
        lanes.append(restored)
    yield RestoreEvents(channel, client_msg_no, thread, lanes)


@contextmanager
def temporary_store() -> Iterator[RocksStore]:
    """Open an empty store that only this user can read, and delete it after the block. Raises OSError."""
    with (
        scratch_directory("restore", large_scratch_root()) as directory,
        closing(RocksStore(str(directory), block_cache_bytes=16 * MIB, write_buffer_bytes=16 * MIB)) as store,
    ):
        yield store


@contextmanager
def open_channel(
    branch: Branch, backup: Backup, channel: ChannelId, progress: Callable[[int], None]
) -> Iterator[State]:
    """Extract a channel and its threads from a backup into a temporary store; the block gets its slot's state.

    channel: by its stored id. Rows of other channels are only included for an incremental backup, whose log entries may
    need them. Raises DataError or OSError.
    """
    slot = slot_of(channel.id, backup.manifest.slot_count)
    (source,) = find_sources(branch, {slot: backup}, progress)
    with _replay_channel(source, slot, channel, progress) as state:
        if state.head(channel_part(channel)) is None:
            types = ", ".join(str(found.type) for found in channels_with_id(state, channel.id))
            more = f". A channel with this id has type {types}; specify it with --type" if types else ""
            raise DataError(f"{backup.path} has no channel {channel.id} of type {channel.type}{more}")
        yield state


def with_threads(state: State, channel: ChannelId) -> list[ChannelId]:
    """List a channel, and then its threads that have replies."""
    threads = (each for page in thread_pages(lambda: state, channel) for each in page)
    heads = ((each, state.peek_head(channel_part(each))) for each in threads)
    return [channel, *(each for each, head in heads if head and head.root_seq and head.first_seq <= head.last_seq)]


def read_last_seqs(
    branch: Branch, at: Positions, channels: list[ChannelId], progress: Callable[[int], None]
) -> dict[ChannelId, int] | None:
    """Read the last seqs of a channel and of threads in it, at some positions of a branch.

    None if no intact backups lead there. Raises OSError."""
    slot = slot_of(channels[0].id, branch.slot_count)
    backup = next((each for each in branch.backups if each.manifest.slots[slot].index >= at[slot][0]), None)
    if backup and (stretch := branch.stretch_to(backup, slot, NEVER_MS, at[slot])):
        with suppress(DataError), _replay_channel(stretch.source, slot, channels[0], progress) as state:
            return {each: last_seq(state, each) for each in channels}
    return None


@contextmanager
def _replay_channel(
    source: SlotSource, slot: int, channel: ChannelId, progress: Callable[[int], None]
) -> Iterator[State]:
    with temporary_store() as store:
        if source.entries:
            load_sources(store, [source], progress)
        else:
            _load_channel(store, source, channel, progress)
        overlay = Overlay(store)
        SlotReplay(overlay, source, progress).run()
        yield State(slot, overlay.view(slot_prefix(slot, 0)), head_limit=0)


def _load_channel(store: RocksStore, source: SlotSource, channel: ChannelId, progress: Callable[[int], None]) -> None:
    """Load the rows of a channel, of the slot's threads and of the slot itself, without reading the rest."""
    path, saved = source.rows
    prefixes = {b"\0", row_keys.FILE, *(bytes([kind]) + channel_part(channel) for kind in range(256))}
    # To suggest other types of this id.
    prefixes |= {row_keys.HEAD + channel_part(ChannelId(kind, channel.id)) for kind in range(256)}
    if channel.type in TYPES_WITH_THREADS:
        prefixes |= {bytes([kind]) + row_keys.THREAD_PARTS for kind in range(256)}
    prefix = slot_prefix(saved.slot, 0)
    for rows in batched(search_rows(path, saved.size_bytes, sorted(prefixes)), _BATCH_ROWS):
        store.write({prefix + key: value for key, value in rows})
        progress(sum(len(key) + len(value) for key, value in rows))
