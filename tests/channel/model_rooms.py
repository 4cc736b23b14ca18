"""Model: temporary members, slow mode and forgotten users."""

from tests.channel.model_members import Members
from tests.channel.model_state import (
    LIVE,
    NO_PERSIST,
    PERSON,
    REFUSED,
    Channel,
    ConversationState,
    normalize_uids,
)
from tests.channel.model_users import Users
from wukong.channel import commands
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import LIST_BUSY, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import timestamp_of_id
from wukong.channel.users import forgetting, presence


class Rooms(Members, Users):
    """The commands of format 7."""

    def _refusal(self, channel: ChannelId, kind: bytes = b"m") -> int:
        work = self.replacements.get(kind + channel_part(channel))
        return LIST_BUSY if work and work.new_uids is not None else 0

    def _on_AddTemporaryMembers(self, command: commands.AddTemporaryMembers) -> Reply:
        if reason := self._refusal(command.channel) if command.channel.type == LIVE else REFUSED:
            return Reply(reason)
        channel = self.channel(command.channel)
        before, permanent = dict(channel.temporary), channel.members() - set(channel.temporary)
        uids = [uid for uid in normalize_uids(command.uids) if uid not in permanent]
        self._on_PutChannel(commands.PutChannel(channel.id, None, uids, create_conversations=False))
        channel.temporary |= {uid: max(self.now_ms, before.get(uid, 0) + 1) for uid in uids}
        return Reply()

    def _on_ExpireMembers(self, command: commands.ExpireMembers) -> Reply:
        if reason := self._refusal(command.channel):
            return Reply(reason)
        due = dict(self.channel(command.channel).temporary.items() & set(command.members))
        self._on_RemoveMembers(commands.RemoveMembers(command.channel, list(due)))
        return Reply(message_seq=len(due))

    def _on_SetSlowMode(self, command: commands.SetSlowMode) -> Reply:
        self.channel(command.channel).slow_mode_s = command.seconds
        return Reply()

    def is_too_early(self, channel: Channel, command: commands.SendMessage) -> bool:
        """A sender waits for the shorter of two intervals: the present one, and that of their last message."""
        uid = command.from_uid
        if not channel.slow_mode_s or command.trusted or self.is_system(uid) or self.is_bot(uid):
            return False
        sent_ms, interval_s = channel.last_sent.get((uid, command.flags & NO_PERSIST), (0, 0))
        if self.now_ms < sent_ms + 1_000 * min(interval_s, channel.slow_mode_s):
            return True
        channel.last_sent[uid, command.flags & NO_PERSIST] = self.now_ms, channel.slow_mode_s
        return False

    def _on_ForgetUser(self, command: commands.ForgetUser) -> Reply:
        """Forget the user in all channels at once. The machine also needs ForgetInChannel for that."""
        uid = command.uid
        self._delete_tokens(uid)
        entries, sessions = self._report_ended_sessions(uid), self.sessions_of(uid)
        for device in sessions[: presence.QUIT_SESSIONS]:
            self._end(device, True, "", 2_000, entries)
        self._add_status_event(entries)
        self.session_ends.pop(uid, None)
        self.sync_positions.pop(uid, None)
        self.uploads.pop(uid, None)
        self.daily_uses = {key: uses for key, uses in self.daily_uses.items() if key[1] != uid}
        for channel in sorted(self.channels.values(), key=lambda each: channel_part(each.id)):
            self._on_RemoveMembers(commands.RemoveMembers(channel.id, [uid]))
            old = channel.conversations.pop(uid, None)
            self.delete_reminders(channel, uid)
            channel.mute_toggles.pop(uid, None)
            channel.switches.pop(uid, None)
            channel.follows.pop(uid, None)
            channel.thread_marks.pop(uid, None)
            for reply in channel.chat if channel.parent and uid not in channel.parent.implicit() else ():
                reply.members -= {uid}
            channel.deleted_empty_by.discard(uid)
            had_row = old is not None and (old.exists or old.visible_until is not None or uid in channel.implicit())
            if had_row and self.settings.format >= 8:
                channel.forgotten_after[uid] = len(channel.chat)
            channel.confirmed[uid] = len(channel.commands)
            if uid in channel.implicit() and (channel.chat or channel.commands):
                channel.forgotten.add(uid)
                channel.ever_forgotten[uid] = len(channel.chat)
        for event in self.events:
            if (
                event.message
                and event.message.recipients is None
                and uid not in self.home(self.channel(event.channel)).implicit()
            ):
                event.recipients -= {uid}
        record = self.channel(ChannelId(PERSON, uid))
        if not (record.deny or record.allow or record.ever_send_banned or (record.info and record.info.disband)):
            record.info = None
        return Reply(message_seq=len(sessions[presence.QUIT_SESSIONS :]), version=self.copy_strangers(uid, False))

    def _on_ForgetInChannel(self, command: commands.ForgetInChannel) -> Reply:
        if reason := self._refusal(command.channel, b"d") or self._refusal(command.channel, b"a"):
            return Reply(reason)
        channel, reply = self.channel(command.channel), Reply()
        own_seqs = [each.message.message_seq for each in channel.kept(False) if each.message.from_uid == command.uid]
        if self.settings.format >= 9 and max(own_seqs, default=0) > channel.forgotten_after.get(command.uid, 0):
            channel.forgotten_after[command.uid] = len(channel.chat)
        if command.uid in channel.implicit():
            channel.set_data(b"")
        if channel.allow == {command.uid} and channel.id.type != PERSON:
            channel.allow.add(self.settings.system_uid)
        for which, listed in enumerate((channel.deny, channel.allow)):
            if command.uid in listed:
                reply = self._on_UpdateList(commands.UpdateList(channel.id, which, commands.OP_REMOVE, [command.uid]))
        return reply

    def relist_forgotten(self, channel: Channel) -> None:
        """For an implicit member who was forgotten, the chat begins with the next message."""
        last = len(channel.chat)
        while channel.forgotten:
            uid = channel.forgotten.pop()
            channel.conversations[uid] = ConversationState(last, last, exists=False)
            if self.settings.format >= 8:
                channel.forgotten_after[uid] = last
            else:
                # Without a mark, only the messages from before the millisecond of the new row stay hidden.
                earlier = (timestamp_of_id(each.message.message_id) < self.now_ms for each in channel.chat)
                channel.ever_forgotten[uid] = sum(earlier)

    def _on_ForgetLogins(self, command: commands.ForgetLogins) -> Reply:
        self.forgotten_count += 1
        self.forgotten[self.forgotten_count] = command.uid
        if len(self.forgotten) > forgetting.MAX_FORGOTTEN_USERS:
            self.dropped_forgotten = min(self.forgotten)
            del self.forgotten[self.dropped_forgotten]
        return Reply()

    def _on_ConfirmForgetting(self, command: commands.ConfirmForgetting) -> Reply:
        done = self.confirmations = {node: self.confirmations.get(node, 0) for node in (self.node, *self.nodes)}
        done[self.node] = max(done[self.node], min(command.upto, self.forgotten_count))
        for number in list(self.forgotten)[: forgetting.LIST_SLICE_ROWS]:
            if number <= min(done.values()):
                del self.forgotten[number]
        return Reply()
