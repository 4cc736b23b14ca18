"""The expected state of each file (docs/design/files.md), and the checks against it.

The ledger knows what clients have requested, and follows the messages in a replica of its own. It reads a file's row
only to recognise the design's accidents.
"""

from collections import defaultdict
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from tests.simulation.files.cluster import ERASURE_DELAY_MS, KEEP_DELETED_MS, SLOT_COUNT, UNSENT_MS, Cluster
from tests.support.memory_store import MemoryStore
from wukong.channel import commands
from wukong.channel.machine import apply_pack
from wukong.channel.messages.deletion.report_copies import count_copies
from wukong.channel.messages.files.ids import slot_of_file
from wukong.channel.messages.files.rows import FileState, read_file
from wukong.channel.messages.messages import stored_message
from wukong.channel.permissions import SUCCESS
from wukong.channel.queries import log_key
from wukong.channel.schema.ids import ChannelId, slot_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.raft.statemachine import Committed
from wukong.store.overlay import Overlay

SLACK_MS = 30_000
"""The time that a healthy cluster gets to delete a file that is due."""


@dataclass(eq=False)
class File:
    id: str
    uid: str
    channel: ChannelId
    data: bytes
    keep_until_ms: float
    """While no message names it, it must stay until then, unless it is purged."""
    due_ms: float
    """The time by which the file must be deleted."""
    seq: int = 0
    """Of its uploader's first message in its chat that has named it."""
    is_named: bool = False
    is_reported: bool = False
    is_held: bool = False
    """Whether a report came before the file could be deleted."""
    is_intact: bool = True
    """False once it has been named after a time at which its deletion was allowed."""
    released_ms: float = inf
    erased_ms: float = inf
    """The first time at which an erasure may have reached it."""
    is_erased: bool = False
    """An erasure that covers it has been confirmed."""
    is_doomed: bool = False
    """An operator has asked for its deletion."""
    is_deleted: bool = False
    """That deletion has been confirmed."""
    revived_ms: float = -inf
    binding_count: int = 0
    change_count: int = 0


class Scope(NamedTuple):
    """The files that an erasure covers."""

    uid: str
    channel: ChannelId | None = None
    seq: int = 0

    def covers(self, file: File) -> bool:
        return file.uid == self.uid and self.channel in (None, file.channel) and self.seq in (0, file.seq)


class Ledger:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._states = [State(slot, Overlay(MemoryStore()).view(b"slot")) for slot in range(SLOT_COUNT)]
        self.files: dict[str, File] = {}
        self.versions: defaultdict[tuple[ChannelId, int], list[bytes]] = defaultdict(list)
        """The rows that each message had when it was sent and edited, as backups have them."""
        self.erasures: list[Scope] = []
        """Those whose commands may still be applied."""
        self.extra: set[str] = set()
        """Accidents: files whose bytes arrived after their deletion had begun, and whose node or store then failed."""
        self.lost: set[str] = set()
        """Accidents: files that a late request of their earlier deletion has deleted after their revival."""
        self._purged_ms = self._purged_all_ms = -inf
        cluster.on_commit, cluster.on_purge = self._apply, self._note_purge
        cluster.store.on_put, cluster.store.on_delete = self._note_put, self._check_deletion

    def state_of(self, channel: ChannelId) -> State:
        return self._states[slot_of(channel.id, SLOT_COUNT)]

    # -- the promises --

    def must_stay(self, file: File) -> bool:
        if not file.is_intact or file.is_doomed or file.id in self.lost:
            return False
        is_purged = file.erased_ms <= self._purged_ms or file.released_ms <= self._purged_all_ms
        return file.is_named or file.is_held or (self._cluster.now_ms < file.keep_until_ms and not is_purged)

    def allowed_statuses(self, file: File) -> set[int]:
        """The answers to a download, apart from 503."""
        if not file.is_named or file.is_erased or file.is_deleted:
            return {404}
        return {200} if self.must_stay(file) else {200, 404}

    def _check_deletion(self, file_id: str) -> None:
        file = self.files[file_id]
        self.extra.discard(file_id)
        self._cluster.counts["erased file deleted" if file.is_erased else "file deleted"] += 1
        if self._cluster.now_ms < file.revived_ms + SLACK_MS and not self._is_being_deleted(file_id):
            self.lost.add(file_id)
        elif self.must_stay(file):
            self._cluster.report(f"deleted too early: {file}")

    def check_deadlines(self, healthy_since_ms: float) -> None:
        for file in (self.files[file_id] for file_id in self._cluster.store.files if file_id not in self.extra):
            is_due = file.is_erased or not (file.is_named or file.is_reported)
            if is_due and max(file.due_ms, healthy_since_ms) + SLACK_MS < self._cluster.now_ms:
                self._cluster.report(f"not deleted in time: {file}")

    # -- events --

    def confirm_erasure(self, file: File) -> None:
        if not file.is_erased:
            file.is_erased, file.due_ms = True, self._cluster.now_ms + ERASURE_DELAY_MS
            file.change_count += 1

    def _note_purge(self, of_all_rows: bool) -> None:
        self._purged_ms = self._cluster.now_ms
        if of_all_rows:
            self._purged_all_ms = self._cluster.now_ms

    def _note_put(self, file_id: str) -> None:
        if file_id in self._cluster.store.files:
            self.lost.discard(file_id)
            if self._is_being_deleted(file_id):
                self.extra.add(file_id)

    def _is_being_deleted(self, file_id: str) -> bool:
        row = read_file(self._states[slot_of_file(file_id)], file_id)
        return row is None or row.state is FileState.DELETING

    def _apply(self, entry: Committed) -> None:
        state = self._states[entry.group]
        for pack in commands.decode_entry(entry.data):
            for counter, command in enumerate(pack.commands, pack.first):
                origin = state.origins.get(pack.node)
                is_repeat = origin is not None and origin.incarnation == pack.incarnation and counter <= origin.last
                replies = apply_pack(state, entry.index, replace(pack, first=counter, commands=[command])).replies
                state.effects.clear()
                if replies and replies[0].reason == SUCCESS and not is_repeat:
                    command = getattr(command, "command", command)
                    self._observe(state, command, replies[0].message_seq)
                    if isinstance(command, _STEPS):
                        self._cluster.on_step(pack.node)

    def _observe(self, state: State, command: commands.Command, reply_seq: int) -> None:
        channel = getattr(command, "channel", None)
        written_seq = reply_seq if isinstance(command, commands.SendMessage | commands.EditMessage) else 0
        if written_seq and (row := state.get(log_key(channel, written_seq, is_cmd=False))) is not None:
            self.versions[channel, written_seq].append(row)
        is_erasure = isinstance(command, commands.EraseMessages | commands.EraseFiles)
        is_restore = isinstance(command, commands.RestoreMessages | commands.UndeleteMessages)
        if isinstance(command, commands.ReviveFile | commands.FinishUpload) and self.files[command.id].seq:
            self._observe_revival(state, self.files[command.id], is_over=channel is None)
        for file in self.files.values():
            if file.channel == channel and (seq := file.seq or written_seq):
                self._observe_message(state, file, seq, is_restore=is_restore)
            if is_erasure and file.uid == command.uid and any(scope.covers(file) for scope in self.erasures):
                self._observe_erasure(state, file)

    def _observe_message(self, state: State, file: File, seq: int, *, is_restore: bool) -> None:
        part = channel_part(file.channel)
        message = stored_message(state, part, False, seq)
        is_named = message is not None and message.from_uid == file.uid and file.id.encode() in message.payload
        if is_named and not file.is_named:
            may_return = file.erased_ms == inf or (is_restore and file.seq > 0)
            file.is_intact = self.must_stay(file) and may_return
            self._cluster.counts["file restored" if is_restore else "file bound"] += file.is_intact
            file.seq, file.released_ms, file.binding_count = seq, inf, file.binding_count + 1
            if is_restore:
                file.erased_ms, file.is_erased = inf, False
        elif file.is_named and not is_named:
            self._release(state, file)
        file.change_count += is_named != file.is_named
        file.is_named, was_reported = is_named, file.is_reported
        file.is_reported = count_copies(state, part, file.seq) > 0
        file.is_held = file.is_reported and file.erased_ms == inf and self.must_stay(file)
        if was_reported and not file.is_reported and not file.is_erased:
            file.due_ms = max(file.due_ms, self._cluster.now_ms + KEEP_DELETED_MS)

    def _release(self, state: State, file: File) -> None:
        file.released_ms, file.keep_until_ms = state.now_ms, state.now_ms + KEEP_DELETED_MS
        if not file.is_erased:
            file.due_ms = max(self._cluster.now_ms + KEEP_DELETED_MS, file.revived_ms + UNSENT_MS)

    def _observe_erasure(self, state: State, file: File) -> None:
        if not file.is_named:
            file.erased_ms, file.is_held = min(file.erased_ms, state.now_ms), False
            file.keep_until_ms = min(file.keep_until_ms, file.erased_ms + ERASURE_DELAY_MS)

    def _observe_revival(self, state: State, file: File, *, is_over: bool) -> None:
        file.is_intact, file.is_erased, file.is_deleted, file.erased_ms = is_over, False, False, inf
        file.binding_count += 1
        file.change_count += 1
        file.revived_ms = self._cluster.now_ms
        self.extra.discard(file.id)
        self._cluster.counts["file revived"] += is_over
        if not file.is_named:
            self._release(state, file)


_STEPS = (commands.BeginUpload, commands.FinishUpload, commands.ExpireFiles, commands.DropFiles, commands.EraseMessages)
