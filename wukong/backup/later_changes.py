"""The changes that a restore undoes: erasures, deleted files, forgotten users, bans and logouts after its point.

The saved logs are only read, not applied. So the list can have a change that the cluster had refused or made before.
"""

from collections.abc import Callable
from typing import Literal, NamedTuple

from wukong.backup.branch import Branch, Positions
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup
from wukong.backup.replay import read_entries
from wukong.backup.restore_point import RestorePoint
from wukong.channel import commands
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import PERSON
from wukong.errors import DataError

Kind = Literal["erasure", "erased_message", "deleted_file", "forgotten", "ban", "mute", "send_ban", "logout"]


class Change(NamedTuple):
    """A removal or restriction that the operator has to repeat after a restore."""

    kind: Kind
    uid: str
    """Empty for the ban of a channel. For an erased message, its sender."""
    channel: ChannelId | None = None
    """None: in all channels."""
    number: int = 0
    """The seq of an erased message, or the device flag of a logout, which is -1 for all devices."""
    file: str = ""
    """The id of a deleted file."""


class Details(NamedTuple):
    at_ms: int
    until_ms: int = 0
    """The end of a ban or mute; 0 if it has none."""


class Period(NamedTuple):
    """A period of which the backups lack changes, in unix ms."""

    from_ms: int
    to_ms: int | None
    """None: until now."""


class LaterChanges:
    """Reads all logs that follow a restore point, also those of clusters that were restored later. Blocks.

    progress: gets the bytes read since its previous call.
    """

    def __init__(self, lineage: Lineage, point: RestorePoint, progress: Callable[[int], None]) -> None:
        self._progress = progress
        self._erasure_digests: set[bytes] = set()
        self._named_digests: set[bytes] = set()
        self._covered_ms = min(point.at_ms, point.branch.dates(point.backup).began_ms)
        self.changes: dict[Change, Details] = {}
        """Restrictions that were lifted again are left out."""
        self.erased_channels: dict[str, set[ChannelId]] = {}
        """By uid, where the erasures of a user have found messages."""
        self.uncovered: list[Period] = []
        """Oldest first. The last one has no end."""
        self._read_branch(point.branch, point.positions)
        installation = point.branch.identity.installation
        for branch in lineage.branches[lineage.branches.index(point.branch) + 1 :]:
            is_related = installation in ("", branch.identity.installation) and (branch.restored_ms or branch.rollback)
            if is_related and not branch.is_retired:
                self._read_branch(branch, [(0, 0)] * branch.slot_count)
        self._add_gap(None)

    @property
    def unnamed_erasures(self) -> int:
        """Erasures that found no message. The log has only a digest of their uid."""
        return len(self._erasure_digests - self._named_digests)

    def _read_branch(self, branch: Branch, start: Positions) -> None:
        reached = [index for index, _ in start]
        for backup in branch.backups:
            ahead = [part for part in backup.manifest.slots if part.index > reached[part.slot]]
            if not ahead:
                continue
            has_all = [self._read_log(backup, part.slot, reached[part.slot]) for part in ahead]
            for part in ahead:
                reached[part.slot] = part.index
            began_ms, at_ms = branch.dates(backup)
            if not all(has_all):
                self._add_gap(min(at_ms, backup.manifest.at_ms))
            self._covered_ms = began_ms

    def _add_gap(self, to_ms: int | None) -> None:
        from_ms = self._covered_ms
        if self.uncovered and (previous := self.uncovered[-1]).to_ms and from_ms <= previous.to_ms:
            from_ms = self.uncovered.pop().from_ms
        self.uncovered.append(Period(from_ms, to_ms))

    def _read_log(self, backup: Backup, slot: int, after: int) -> bool:
        """Collect the changes in a backup's entries of a slot after an index. Returns whether it has all of those."""
        part = backup.manifest.entries_of(slot)
        if part is None:
            return False
        try:
            for (index, _), packs, _ in read_entries(backup.path / part.file, part):
                for pack in packs if index > after else ():
                    for command in pack.commands:
                        self._add(command.command if isinstance(command, commands.Guarded) else command, pack.now_ms)
        except DataError:
            # A damaged later backup is often the reason for restoring an earlier one.
            return False
        self._progress(part.bytes)
        return part.from_index <= after

    def _add(self, command: commands.Command, at_ms: int) -> None:
        match command:
            case commands.RecordErasure(digest):
                self._erasure_digests.add(digest)
            case commands.EraseMessages():
                self._add_erasure(command, at_ms)
            case commands.EraseFiles():
                self._add_file_erasure(command, at_ms)
            case commands.DeleteFile(file_id):
                self.changes[Change("deleted_file", "", file=file_id)] = Details(at_ms)
            case commands.ForgetUser(uid):
                self.changes[Change("forgotten", uid)] = Details(at_ms)
            case commands.QuitDevices(uid, device_flags):
                # The route takes one flag, or all of them.
                self.changes[Change("logout", uid, number=device_flags[0] if len(device_flags) == 1 else -1)] = Details(
                    at_ms
                )
            case commands.RestrictUser(uid, kind, is_on, until_ms):
                self._switch(Change("ban" if kind == commands.BAN_USER else "mute", uid), is_on, at_ms, until_ms)
            case commands.MuteInChannel(channel, uid, is_on, until_ms):
                self._switch(Change("mute", uid, channel), is_on, at_ms, until_ms)
            case commands.SetSendBan(channel, is_on):
                self._switch(_flag_change("send_ban", channel), is_on, at_ms)
            case commands.PutChannel(channel, commands.ChannelInfo() as info):
                self._switch(_flag_change("ban", channel), info.ban, at_ms)
                self._switch(_flag_change("send_ban", channel), info.send_ban, at_ms)

    def _switch(self, change: Change, is_on: bool, at_ms: int, until_ms: int = 0) -> None:
        if is_on:
            self.changes[change] = Details(at_ms, until_ms)
        else:
            self.changes.pop(change, None)

    def _add_erasure(self, command: commands.EraseMessages, at_ms: int) -> None:
        """Tell the erasure of a user, which has left a record in the slot before, from a moderator's of one message."""
        channel = command.channel
        # An erasure in all channels that finds no message names the user as its channel.
        uid = command.uid or channel.id
        for scope, digest in ((None, erasure_digest(uid)), (channel, erasure_digest(uid, channel_part(channel)))):
            if digest in self._erasure_digests:
                self._named_digests.add(digest)
                self.changes[Change("erasure", uid, scope)] = Details(at_ms)
                if command.seqs:
                    self.erased_channels.setdefault(uid, set()).add(channel)
                return
        for seq in () if command.is_cmd else command.seqs:
            self.changes[Change("erased_message", uid, channel, seq)] = Details(at_ms)

    def _add_file_erasure(self, command: commands.EraseFiles, at_ms: int) -> None:
        """Name an erasure by its files, which it also finds if their messages are recalled or were never sent."""
        uid, channel = command.uid, command.channel
        if command.seq:
            self.changes.setdefault(Change("erased_message", uid, channel, command.seq), Details(at_ms))
        else:
            self._named_digests.add(erasure_digest(uid, channel_part(channel)) if channel else erasure_digest(uid))
            self.changes.setdefault(Change("erasure", uid, channel), Details(at_ms))


def _flag_change(kind: Kind, channel: ChannelId) -> Change:
    """The change of a channel's flag. Those of a person channel belong to the user with that uid."""
    return Change(kind, "", channel) if channel.type != PERSON else Change(kind, channel.id, channel)
