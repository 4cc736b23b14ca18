"""Finds in log commands what takes access or content away, and so what a restore would give back.

Commands are only read, not applied. So a change is also found if the cluster had refused it or made it before.
"""

from typing import Final

from wukong.backup.changes.change_list import Change, ChangeList, Details, Kind
from wukong.channel import commands
from wukong.channel.commands import OP_ADD, OP_CLEAR, OP_REMOVE, OP_SET
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.schema.ids import ChannelId, home_of
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import PERSON
from wukong.limits import SECOND_MS

HARMLESS_COMMANDS: Final[frozenset[type[commands.Command]]] = frozenset((
    # They only add content.
    commands.SendMessage, commands.PostEvent, commands.AnswerQuestion, commands.StopAnswer,
    commands.ImportMessages, commands.ImportHistory, commands.ImportTombstones, commands.ImportConversations,
    commands.RestoreMessages, commands.UndeleteMessages, commands.RestoreEvents,
    commands.ReserveFile, commands.ReviveFile, commands.BeginUpload, commands.FinishUpload,
    # They change how a chat is shown, or what was delivered, but not who may read or send.
    commands.PinMessage, commands.MarkConversation, commands.SetChat, commands.ShowAnswerState,
    commands.MarkThread, commands.AcknowledgeCommands, commands.RememberSync, commands.AcknowledgeSync,
    # They continue a change that another command names.
    commands.ContinueReplacement, commands.PutCopy, commands.DeleteOutboxRecords,
    commands.ForgetInChannel, commands.ForgetLogins, commands.ConfirmForgetting, commands.EndRevokedSessions,
    commands.ExpireFiles, commands.DropFiles,
    # Queues for moderators and for the operator's own programs, and daily limits.
    commands.ReportMessage, commands.DismissReports,
    commands.AdvanceWebhooks, commands.RecordOnlineRecipients, commands.AddOfflineEvent, commands.AddUnreadEvents,
    commands.StartReminder, commands.FinishReminder, commands.SuspendReminders,
    commands.AddDeadLetter, commands.ReleaseDeadLetters, commands.DiscardQuestions, commands.CountDroppedEvents,
    commands.SetFollowers, commands.AdvanceFollower, commands.CountReport, commands.CountUpload,
    # A restore ends all sessions, and forms a new cluster.
    commands.OpenSession, commands.CloseSession, commands.DeleteEndedSessions,
    commands.StartIncarnation, commands.EndIncarnation, commands.QuitSession, commands.RecordAckPosition,
    commands.PutNode, commands.AdmitNode, commands.RecordDuplicateNode,
    commands.StartNodeRemoval, commands.FinishNodeRemoval,
    commands.RaiseFormat, commands.RaiseContentEpoch, commands.SetInstallationId, commands.ClaimFileStore,
    commands.RecordBackup, commands.RecordBackupCopy,
    # A restore ends all download keys.
    commands.EndDownloadKeys,
))  # fmt: skip
"""The commands whose loss gives nobody access and makes nothing readable. `Restrictions` handles all others."""


class Restrictions:
    """Collects the changes of commands, which must come in the order of their slot's log."""

    def __init__(self, limit_count: int) -> None:
        self.changes = ChangeList(limit_count)
        """Restrictions that were lifted again are left out."""
        self.erased_channels: dict[str, set[ChannelId]] = {}
        """By uid, where the erasures of a user have found messages."""
        self._erasure_digests: set[bytes] = set()
        self._named_digests: set[bytes] = set()
        self._at_ms = 0

    @property
    def unnamed_erasures(self) -> int:
        """Erasures that found no message. The log has only a digest of their uid."""
        return len(self._erasure_digests - self._named_digests)

    def read(self, command: commands.Command, at_ms: int) -> bool:
        """Collect a command's changes. Returns False for a type of command that is not classified."""
        if isinstance(command, commands.Guarded):
            command = command.command
        self._at_ms = at_ms
        readers = self._read_erasure, self._read_content, self._read_members, self._read_user, self._read_setting
        return type(command) in HARMLESS_COMMANDS or any(read(command) for read in readers)

    def _switch(self, change: Change, is_on: bool = True, until_ms: int = 0) -> None:
        if is_on:
            self.changes.add(change, Details(self._at_ms, until_ms))
        else:
            self.changes.lift(change)

    def _switch_users(self, kind: Kind, uids: list[str], channel: ChannelId | None, is_on: bool = True) -> None:
        for uid in uids:
            self._switch(Change(kind, uid, channel), is_on)

    # -- content --

    def _read_erasure(self, command: commands.Command) -> bool:
        match command:
            case commands.RecordErasure(digest):
                self._erasure_digests.add(digest)
            case commands.EraseMessages(channel, is_cmd, uid, seqs):
                # An erasure in all channels that finds no message names the user as its channel.
                uid = uid or channel.id
                if not self._name_erasure(uid, channel, has_found=bool(seqs)) and not is_cmd:
                    for seq in seqs:
                        self._switch(Change("erased_message", uid, channel, seq))
            case commands.EraseStream(channel, uid):
                if not self._name_erasure(uid, channel, has_found=True):
                    self._switch(Change("erasure", uid, channel))
            case commands.EraseFiles():
                self._read_file_erasure(command)
            case commands.DeleteFile(file_id):
                self._switch(Change("deleted_file", name=file_id))
            case commands.ForgetUser(uid):
                self._switch(Change("forgotten", uid))
                self.changes.lift(Change("revocation", uid))  # forgetting the user again includes it
            case _:
                return False
        return True

    def _name_erasure(self, uid: str, channel: ChannelId, *, has_found: bool) -> bool:
        """Tell the erasure of a user, which has left a record in the slot before, from a moderator's of one message."""
        for scope in (None, home_of(channel), channel):
            if (digest := erasure_digest(uid, channel_part(scope) if scope else b"")) in self._erasure_digests:
                self._named_digests.add(digest)
                self._switch(Change("erasure", uid, scope))
                if has_found:
                    self.erased_channels.setdefault(uid, set()).add(channel)
                return True
        return False

    def _read_file_erasure(self, command: commands.EraseFiles) -> None:
        """Name an erasure by its files, which it also finds if their messages are recalled or were never sent."""
        uid, channel = command.uid, command.channel
        if not command.seq:
            if channel and erasure_digest(uid, channel_part(home_of(channel))) in self._erasure_digests:
                channel = home_of(channel)
            self._named_digests.add(erasure_digest(uid, channel_part(channel)) if channel else erasure_digest(uid))
        change = Change("erased_message" if command.seq else "erasure", uid, channel, command.seq)
        if change not in self.changes:
            self._switch(change)

    def _read_content(self, command: commands.Command) -> bool:
        match command:
            case commands.UpdateConversation(channel, uid, op):
                if op == commands.CONVERSATION_OP_DELETE:
                    self._switch(Change("deleted_chat", uid, channel))
            case commands.RecallMessage(channel, seq, uid=uid):
                self._switch(Change("recall", uid, channel, seq))
            case commands.EditMessage(channel, seq):
                self._switch(Change("edit", "", channel, seq))
            case commands.React(channel, seq, uid=uid, emoji=emoji):
                self._switch(Change("withdrawn_reaction", uid, channel, seq), not emoji)
            case commands.TrimMessages(channel):
                self._switch(Change("retention", "", channel))
            case commands.SetChatData(channel):
                self._switch(Change("chat_data", "", channel))
            case _:
                return False
        return True

    # -- access --

    def _read_members(self, command: commands.Command) -> bool:
        match command:
            case commands.PutChannel(channel, info, uids, is_reset):
                self._rejoin(channel, uids)
                if is_reset:
                    self._switch(Change("replaced_members", "", channel))
                if info is not None:
                    self._switch(_flag_change("ban", channel), info.ban)
                    self._switch(_flag_change("send_ban", channel), info.send_ban)
                    self._switch(_flag_change("disbanded", channel), info.disband)
            case commands.StageMembers():
                # The part may be for the members or for another list. The command that follows names that list.
                pass
            case commands.AddTemporaryMembers(channel, uids) | commands.ImportMembers(channel, uids):
                self._rejoin(channel, uids)
            case commands.RemoveMembers(channel, uids):
                self._switch_users("rejoined_member", uids, channel, is_on=False)
                self._switch_users("removed_member", uids, channel)
            case commands.ExpireMembers(channel, members):
                self._switch_users("expired_member", [uid for uid, _ in members], channel)
            case commands.RemoveAllMembers(channel):
                self._switch(Change("replaced_members", "", channel))
            case commands.Disband(channel):
                self._switch(_flag_change("disbanded", channel))
            case commands.SetModerators(channel, uids, is_on):
                self._switch_users("removed_moderator", uids, channel, not is_on)
            case commands.UpdateList(channel, commands.LIST_DENY, op, uids):
                self._read_denylist(channel, op, uids)
            case commands.UpdateList(channel, _, op, uids):
                self._read_allowlist(channel, op, uids)
            case commands.BlockUser(uid, other, is_on):
                self._switch(Change("denied", other, ChannelId(PERSON, uid)), is_on)
            case _:
                return False
        return True

    def _rejoin(self, channel: ChannelId, uids: list[str]) -> None:
        """A member who was removed and added again has lost their role, and in some chats the earlier history."""
        for uid in uids:
            self.changes.lift(Change("expired_member", uid, channel))
            if self.changes.lift(Change("removed_member", uid, channel)):
                self._switch(Change("rejoined_member", uid, channel))

    def _read_denylist(self, channel: ChannelId, op: int, uids: list[str]) -> None:
        if op in (OP_SET, OP_CLEAR):
            self.changes.lift_all("denied", channel)
            self._switch(Change("replaced_denylist", "", channel), op == OP_SET)
        else:
            self._switch_users("denied", uids, channel, op == OP_ADD)

    def _read_allowlist(self, channel: ChannelId, op: int, uids: list[str]) -> None:
        # A user's empty allowlist admits nobody, and a channel's admits all members.
        is_open_if_empty = channel.type != PERSON
        if op in (OP_SET, OP_CLEAR):
            self.changes.lift_all("disallowed", channel)
            self.changes.lift_all("extended_allowlist", channel)
            self._switch(Change("replaced_allowlist", "", channel), op == OP_SET or not is_open_if_empty)
            return
        self._switch_users("disallowed", uids, channel, op == OP_REMOVE)
        if op == OP_ADD and is_open_if_empty:
            self._switch(Change("extended_allowlist", "", channel))

    def _read_user(self, command: commands.Command) -> bool:
        match command:
            case commands.SetToken(uid, device_flag) | commands.ImportToken(uid, device_flag):
                self._switch(Change("token", uid, number=device_flag, name=getattr(command, "device_id", "")))
            case commands.QuitDevices(uid, device_flags) | commands.QuitDevice(uid, device_flags):
                # The route takes one flag, or all of them.
                device_flag = device_flags[0] if len(device_flags) == 1 else -1
                self._switch(Change("logout", uid, number=device_flag, name=getattr(command, "device_id", "")))
            case commands.RevokeTokens(uid):
                self._switch(Change("revocation", uid))
            case commands.RestrictUser(uid, kind, is_on, until_ms):
                self._switch(Change("ban" if kind == commands.BAN_USER else "mute", uid), is_on, until_ms)
            case commands.MuteInChannel(channel, uid, is_on, until_ms):
                self.changes.lift(Change("moderator_mute", uid, channel))
                self._switch(Change("mute", uid, channel), is_on, until_ms)
            case commands.MuteAsModerator(channel, uid, seconds=seconds):
                # A kind of its own, because a moderator cannot lift an operator's mute.
                self._switch(Change("moderator_mute", uid, channel), seconds > 0, self._at_ms + seconds * SECOND_MS)
            case commands.SetSendBan(channel, is_on):
                self._switch(_flag_change("send_ban", channel), is_on)
            case commands.UpdateSystemUids(op, uids):
                # The accounts of the datasource, which use OP_SET, are fetched again.
                if op in (OP_ADD, OP_REMOVE):
                    self._switch_users("system_account", uids, None, op == OP_REMOVE)
            case _:
                return False
        return True

    def _read_setting(self, command: commands.Command) -> bool:
        match command:
            case commands.SetChatRules(channel):
                for name, is_strict in _strictness_of(command).items():
                    if is_strict is not None:
                        self._switch(Change("rule", "", channel, name=name), is_strict)
            case commands.SetSlowMode(channel, seconds):
                self._switch(Change("slow_mode", "", channel), seconds > 0)
            case commands.PutRetention(channel):
                self._switch(Change("retention_policy", "", channel))
            case commands.SetFileAccess(secret):
                self._switch(Change("private_files"), bool(secret))
            case commands.ReplaceFileSecret():
                self._switch(Change("file_secret"))
            case commands.BindBot(uid):
                self._switch(Change("bot", uid))
            case commands.PutPlugin(node, name):
                # Nodes write their own entries again when they start.
                if not node:
                    self._switch(Change("plugin", name=name))
            case commands.PutSettings(initial=is_initial):
                if not is_initial:
                    self._switch(Change("settings"))
            case _:
                return False
        return True


def _flag_change(kind: Kind, channel: ChannelId) -> Change:
    """The change of a channel's flag. Those of a person channel belong to the user with that uid."""
    return Change(kind, "", channel) if channel.type != PERSON else Change(kind, channel.id, channel)


def _strictness_of(rules: commands.SetChatRules) -> dict[str, bool | None]:
    """Whether each rule of /channel/rules now restricts somebody; None if it stays as it is."""
    return {
        "history": rules.history_from_joining,
        "post": rules.only_moderators_post,
        "pin": rules.only_moderators_pin,
        "mention_all": rules.only_moderators_mention_all,
        "edit_seconds": None if rules.edit_s is None else rules.edit_s >= 0,
        "recall_seconds": None if rules.recall_s is None else rules.recall_s >= 0,
        "reports": None if rules.moderators_see_reports is None else not rules.moderators_see_reports,
    }
