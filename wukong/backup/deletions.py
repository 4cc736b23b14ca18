"""Messages that retention has deleted, collected by replaying one slot's history from backups.

Each message is saved at the moment of its deletion, and a later deletion of the same seq replaces it. If it was deleted
in a gap of the history, the last state before the gap stands in. All of this is kept in temporary stores.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final, NamedTuple

import msgspec

from wukong.backup.channel_backup import SavedMessage, newest_messages, temporary_store, with_stream
from wukong.backup.files.saved import SavedFile
from wukong.backup.lineage import History
from wukong.backup.replay import SlotReplay, load_sources
from wukong.channel.commands import RestoreEvents
from wukong.channel.messages.changes import last_change
from wukong.channel.messages.deletion.retention import first_seq, may_have_trims_since, trims_of
from wukong.channel.messages.files.ids import named_files
from wukong.channel.messages.files.rows import read_file
from wukong.channel.messages.gaps import read_gaps
from wukong.channel.messages.messages import stored_message
from wukong.channel.queries import channel_heads
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message, decode_message
from wukong.channel.schema.formats import UNDELETE_FORMAT
from wukong.channel.schema.ids import ChannelId, home_of
from wukong.channel.schema.row_keys import channel_part, read_channel_part, seq_part
from wukong.channel.schema.rows import Head, encode
from wukong.channel.state import State
from wukong.constants import SETTING_STREAM
from wukong.errors import DataError
from wukong.limits import MIB
from wukong.store.overlay import Overlay

_PAGE_ROWS: Final = 256


class Selection(NamedTuple):
    """The deletions that an operator wants to undo."""

    since_ms: int
    channel_type: int = 0
    """0 for all types."""
    channel_id: str = ""
    """A stored id, or empty for all channels."""

    def includes(self, channel: ChannelId) -> bool:
        """Whether a channel is selected, or is a thread of a selected one."""
        named = channel, home_of(channel)
        return any(self.channel_type in (0, each.type) and self.channel_id in ("", each.id) for each in named)


class ChannelDeletions(msgspec.Struct, array_like=True):
    """Summary of the selected deletions in one channel."""

    lowest_seq: int = 0
    highest_seq: int = -1
    earlier_count: int = 0
    """Messages that were deleted before the oldest backup, possibly after the selected time."""
    verified_from: int = 0
    """Messages that were saved in a stretch with a lower number may have been changed in a later gap."""
    earlier_holes: int = 0
    """Like `earlier_count`, between stored messages. An incomplete restore leaves such holes."""

    @property
    def seqs(self) -> range:
        return range(self.lowest_seq, self.highest_seq + 1)

    def extend(self, lowest_seq: int, highest_seq: int) -> None:
        self.lowest_seq = min(self.lowest_seq or lowest_seq, lowest_seq)
        self.highest_seq = max(self.highest_seq, highest_seq)


class _SavedRow(msgspec.Struct, array_like=True):
    message: bytes
    events: list[RestoreEvents]
    stretch: int
    is_verified: bool


_decode_summary = msgspec.msgpack.Decoder(ChannelDeletions).decode
_decode_file = msgspec.msgpack.Decoder(SavedFile).decode
_decode_saved = msgspec.msgpack.Decoder(_SavedRow).decode


class SlotDeletions:
    """The selected deletions of one slot. `open_deletions` creates it."""

    state: State
    """The slot as of the newest backup."""

    def __init__(self, overlay: Overlay, selection: Selection) -> None:
        self._overlay = overlay
        self._selection = selection
        self._summaries = overlay.view(b"c")
        self._messages = overlay.view(b"m")
        self._files = overlay.view(b"f")
        self._stretch = 0

    def summary(self, part: bytes) -> ChannelDeletions:
        row = self._summaries.get(part)
        return ChannelDeletions() if row is None else _decode_summary(row)

    def messages(self, part: bytes) -> Iterator[tuple[SavedMessage, bool]]:
        """Yield a channel's messages that are still deleted in the newest backup, newest first.

        With each comes whether it is verified: no edit or erasure of it can be missing from the records.
        """
        summary = self.summary(part)
        end = part + seq_part(summary.highest_seq + 1)
        while rows := self._messages.scan(part, end, limit=_PAGE_ROWS, limit_bytes=MIB, reverse=True):
            for _, row in rows:
                saved = _decode_saved(row)
                message = decode_message(saved.message)
                if stored_message(self.state, part, False, message.message_seq) is None:
                    is_verified = saved.is_verified and saved.stretch >= summary.verified_from
                    yield SavedMessage(message, saved.events), is_verified
            end = rows[-1][0]

    def files(self) -> Iterator[SavedFile]:
        """Yield the files that belonged to the deleted messages, as opposed to those to which they had links."""
        start = b""
        while rows := self._files.scan(start, limit=_PAGE_ROWS):
            yield from (_decode_file(row) for _, row in rows)
            start = rows[-1][0] + b"\0"

    def add_stretch(self, replay: SlotReplay, from_ms: int) -> None:
        """Replay the next part of the history that has no gap. The store of the previous one must still be open."""
        if self._stretch:
            self._bridge_gap(replay.state)
        elif self._selection.since_ms < from_ms:
            for _, part, head in self._trimmed_channels(replay.state):
                holes = count_holes(replay.state, part)
                self._put_summary(part, ChannelDeletions(earlier_count=head.first_seq - 1, earlier_holes=holes))
        self._stretch += 1
        self.state = replay.state
        # One pack can edit a message and then delete it, so only the deletion of the row is the right moment.
        self.state.delete = self._save_and_delete
        replay.run()
        self._overlay.commit()

    def _save_and_delete(self, key: bytes) -> None:
        """Delete a row for the replay, and save it first if it is a selected message. Only retention deletes those."""
        state = self.state
        if key.startswith(row_keys.MESSAGE) and (row := state.get(key)) is not None:
            channel, end = read_channel_part(key, 1)
            summary = self.summary(part := key[1:end])
            # After a channel's first selected deletion, all count, because the log's time can go back.
            if self._selection.includes(channel) and (summary.seqs or state.now_ms >= self._selection.since_ms):
                message = decode_message(row)
                self._save(channel, message, is_in_gap=False)
                summary.extend(message.message_seq, message.message_seq)
                self._put_summary(part, summary)
        state.view.delete(key)

    def _bridge_gap(self, after: State) -> None:
        """Save the messages that were deleted between the present state and the rows of a later backup."""
        before = self.state
        for channel, part, head in self._trimmed_channels(after):
            lowest_seq, trims = first_seq(before.peek_head(part)), trims_of(after, part)
            if trims == trims_of(before, part) and head.first_seq <= lowest_seq:
                continue
            highest_seq = max(head.first_seq - 1, trims.highest_seq)
            for message in newest_messages(before, part, lowest_seq, highest_seq):
                self._save(channel, message, is_in_gap=True)
            summary = self.summary(part)
            summary.extend(lowest_seq, highest_seq)
            if last_change(before, part) != last_change(after, part):
                summary.verified_from = self._stretch + 1
            self._put_summary(part, summary)

    def _trimmed_channels(self, state: State) -> Iterator[tuple[ChannelId, bytes, Head]]:
        """Yield the selected channels in which retention may have deleted messages since the selected time."""
        start, selection = b"", self._selection
        while True:
            page, start = channel_heads(state, start=start, limit=_PAGE_ROWS)
            for channel, head in page:
                part = channel_part(channel)
                if selection.includes(channel) and may_have_trims_since(state, part, head, selection.since_ms):
                    yield channel, part, head
            if not start:
                return

    def _save(self, channel: ChannelId, message: Message, *, is_in_gap: bool) -> None:
        events = with_stream(self.state, channel, message).events
        # A stream grows without an entry in the channel's feed of changes.
        can_grow = not events[0].stream.finished if events else bool(message.setting & SETTING_STREAM)
        # In older formats, an erasure after the deletion left no record.
        is_verified = self.state.settings.format >= UNDELETE_FORMAT and not (is_in_gap and can_grow)
        row = _SavedRow(encode(message), events, self._stretch, is_verified)
        part, seq = channel_part(channel), message.message_seq
        self._messages.put(part + seq_part(seq), encode(row))
        for file_id in named_files(message.payload):
            if (file := read_file(self.state, file_id)) is not None and (file.part, file.seq) == (part, seq):
                self._files.put(file_id.encode(), encode(SavedFile.from_row(file_id, file)))
        self._overlay.commit_if_large()

    def _put_summary(self, part: bytes, summary: ChannelDeletions) -> None:
        self._summaries.put(part, encode(summary))
        self._overlay.commit_if_large()


def count_holes(state: State, part: bytes) -> int:
    """Count the messages after a channel's oldest stored one that retention has deleted."""
    head = state.peek_head(part)
    first, last = first_seq(head), trims_of(state, part).highest_seq
    # The seqs that an import has skipped never had a message.
    skipped = sum(
        len(range(max(before + 1, first), min(end, last) + 1)) for before, end in read_gaps(state, part, head)
    )
    return len(range(first, last + 1)) - skipped - sum(1 for _ in newest_messages(state, part, first, last))


@contextmanager
def open_deletions(
    history: History, slot: int, selection: Selection, progress: Callable[[int], None]
) -> Iterator[SlotDeletions]:
    """Replay a slot's history, and give the block its deleted messages. Blocks; raises DataError or OSError."""
    # If the time lies in a gap, the messages are in the backup before it.
    times_ms = (at_ms for _, at_ms in history.dated_backups())
    since_ms = max((each for each in times_ms if each <= selection.since_ms), default=0)
    stretches = history.stretches(slot, since_ms, progress)
    if not stretches:
        raise DataError(
            f"no backup has intact data of slot {slot}. Copy an intact full backup into the directory that contains "
            "its incremental backups"
        )
    with temporary_store() as own_store, ExitStack() as newest_store:
        deletions = SlotDeletions(Overlay(own_store), selection)
        for stretch in stretches:
            with newest_store.pop_all():
                store = newest_store.enter_context(temporary_store())
                load_sources(store, [stretch.source], progress)
                deletions.add_stretch(SlotReplay(Overlay(store), stretch.source, progress), stretch.span.from_ms)
        yield deletions
