"""Model: commands for channels, members, lists and conversations, and for the copies that other slots have of them."""

import msgspec

from tests.channel import model_legacy
from tests.channel.model_calls import Calls
from tests.channel.model_state import (
    ADD,
    BLOCK,
    CLEAR,
    CLEAR_UNREAD,
    COPY_BOT,
    COPY_PAIR,
    COPY_SETTINGS,
    COPY_STRANGERS,
    COPY_SYSTEM_UIDS,
    COPY_USER,
    CUSTOMER_SERVICE,
    DELETE_CHAT,
    DENY,
    LIVE,
    PERSON,
    REFUSED,
    REMOVE,
    SET,
    TEMP,
    Channel,
    ConversationState,
    ListReplacement,
    Program,
    normalize_uids,
    stored_pair_id,
)
from wukong.channel import commands
from wukong.channel.commands import BAN_USER, MUTE_USER
from wukong.channel.lists import list_replacement
from wukong.channel.members import read_positions
from wukong.channel.messages.views import receipts
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part, read_channel_part, routed_digest
from wukong.channel.schema.rows import Settings, encode


class Members(Calls):
    """Finds members at a position by replaying the channel's history."""

    def _on_PutChannel(self, command: commands.PutChannel) -> Reply:
        channel = self.channel(command.channel)
        number = command.staged if command.reset else 0
        if number and (command.parts or self.settings.format >= 2) and not self._is_staged(command, number):
            if self.settings.format < 2:
                self.staged.get(command.channel, {}).pop(number, None)
            return Reply(REFUSED)
        before = channel.info or commands.ChannelInfo()
        channel.info = command.info or before
        version = 0
        if command.info and (command.info.send_ban or (self.settings.format >= 3 and command.info.ban)):
            channel.ever_send_banned = True
        if self.settings.format < 3 and command.info and (bits := model_legacy.send_ban_copy(channel, command.info)):
            version = self._copy("", COPY_USER, [command.channel.id], bits)
        create_conversations = command.create_conversations and (command.channel.type != LIVE or self.follows_v3())
        listed = normalize_uids(command.add)
        if not command.reset:
            self._replace_members(channel, set(), listed, create_conversations)
            self._record_change(b"m", command.channel, command.add, True)
        elif not self._starts_replacement(b"m", channel, channel.members(), listed, number, create_conversations):
            listed += model_legacy.pop_staged(self, command.channel, number) if number else []
            self._replace_members(
                channel, channel.members() - set(listed), normalize_uids(listed), create_conversations
            )
        if command.channel.type == PERSON and command.info is not None and self.settings.format >= 3:
            for what, on in ((BAN_USER, channel.info.ban), (MUTE_USER, channel.info.send_ban)):
                term = self.terms.pop((command.channel.id, what), None)
                if on:
                    is_endless = term is not None and not term[1]
                    self.terms[command.channel.id, what] = term if is_endless and term else (self.now_ms, 0, "", "")
            if channel.ever_send_banned:
                version = self._restricted(command.channel.id)
            if "@" not in command.channel.id:
                version = self.copy_strangers(command.channel.id, command.info.allow_stranger, version)
        return Reply(version=version)

    def copy_strangers(self, uid: str, on: bool, version: int = 0) -> int:
        if self.settings.format >= 16 and (on or uid in self.ever_allowed_strangers):
            self.ever_allowed_strangers.add(uid)
            version = version or self._next_version()
            self._add_copy(version, "", commands.PutCopy(COPY_STRANGERS, version, [], bytes([on]) + routed_digest(uid)))
        return version

    def _is_staged(self, command: commands.PutChannel | commands.UpdateList, number: int) -> bool:
        stages = self.staged.get(command.channel, {}).get(number, ())
        there = {stage.part for _, stage in stages if stage.part}
        return bool(there) and there == set(range(1, command.parts + 1))

    def _replace_members(
        self, channel: Channel, removed: set[str], listed: list[str], create_conversations: bool
    ) -> None:
        for uid in removed:
            self._leave(channel, uid)
        added = [uid for uid in listed if uid not in channel.members()]
        for uid in listed:
            channel.temporary.pop(uid, None)
            if uid in added:
                self._join(channel, uid, create_conversations=create_conversations)
            elif create_conversations and self.settings.format >= 4:
                conversation = channel.conversations.setdefault(uid, ConversationState(exists=False))
                if not conversation.exists:
                    conversation.move(read=len(channel.chat))
                    conversation.exists, conversation.updated_ms = True, self.now_ms
        if added or removed:
            self._effects.append(("members", channel.id, frozenset(added), frozenset(removed)))

    def _starts_replacement(
        self, kind: bytes, channel: Channel, present: set[str], listed: list[str], number: int, chats: bool = True
    ) -> bool:
        """Whether the machine replaces a list in slices. It also counts rows of former members."""
        key = kind + channel_part(channel.id)
        before, begun = self.replacements.get(key), self._replacement is not None
        long = number > 0 or before is not None or max(len(present), len(listed)) > list_replacement.LIST_SLICE_ROWS
        assert self.settings.format >= 2 or not begun
        assert begun or not long or self.settings.format < 2
        if not begun:
            return False
        stages = self.staged.get(channel.id, {})
        late = [each for each, some in stages.items() if each != number and self._is_abandoned(some)]
        kept = set(listed) | {uid for _, stage in stages.get(number, ()) for uid in normalize_uids(stage.uids)}
        in_use = [*(before.staged if before else ()), *late, *[number] * bool(number)]
        for each in in_use:
            stages.pop(each, None)
        self.replacements[key] = ListReplacement(kept, in_use, chats)
        return True

    def _is_abandoned(self, stages: list[tuple[int, commands.StageMembers]]) -> bool:
        """Whether staged parts were abandoned: one of them is too old."""
        newest = {stage.part: at for at, stage in stages if stage.part}
        return any(self.now_ms - at > list_replacement._STAGED_MS for at in newest.values())

    def _record_change(self, kind: bytes, channel: ChannelId, uids: list[str], listed: bool) -> None:
        work = self.replacements.get(kind + channel_part(channel))
        if work is not None and work.new_uids is not None:
            work.new_uids = work.new_uids | set(normalize_uids(uids)) if listed else work.new_uids - set(uids)

    def _on_ContinueReplacement(self, command: commands.ContinueReplacement) -> Reply:
        work, row = self.replacements.get(command.key), self._replacement
        if work is None:
            return Reply()
        version = 0
        if work.new_uids is not None:
            upto = row.cursor if row is not None and row.new_prefix else None
            assert upto is None or upto > work.cursor, "each slice gets on"

            def is_here(uid: str) -> bool:
                return uid.encode() > work.cursor and (upto is None or uid.encode() <= upto)

            channel = self.channel(read_channel_part(command.key, 1)[0])
            listed = sorted(filter(is_here, work.new_uids))
            if command.key[:1] == b"m":
                gone = set(filter(is_here, channel.members() - work.new_uids))
                self._replace_members(channel, gone, listed, work.chats)
            else:
                which = DENY if command.key[:1] == b"d" else 1
                gone = set(filter(is_here, (channel.allow if which else channel.deny) - work.new_uids))
                version = self._change_list(channel, which, SET, listed, gone)
            work.cursor = upto or b""
            work.new_uids = None if upto is None else work.new_uids
        if row is None:
            del self.replacements[command.key]
        else:
            there = {
                int.from_bytes(each[-8:], "big")
                for each in (row.new_prefix, *row.obsolete_prefixes)
                if each[:1] == b"g"
            }
            work.staged = [number for number in work.staged if number in there]
        return Reply(version=version)

    def _join(self, channel: Channel, uid: str, *, create_conversations: bool) -> None:
        channel.history.append((self.position, uid, True))
        channel.joined_after[uid] = len(channel.chat)
        channel.before_membership[uid] = len(channel.chat), len(channel.commands)
        if self.settings.format < 3:
            model_legacy.join(self, channel, uid, create_conversations=create_conversations)
        else:
            self._rejoin_conversation(channel, uid, create_conversations=create_conversations)

    def _rejoin_conversation(self, channel: Channel, uid: str, *, create_conversations: bool) -> None:
        """A user joins, again or for the first time. Earlier messages count as read."""
        last = len(channel.chat)
        conversation = channel.conversations.setdefault(uid, ConversationState(exists=False))
        if conversation.visible_until is not None:
            conversation.away += (
                [set(range(conversation.visible_until + 1, last + 1))] if last > conversation.visible_until else []
            )
            if len(conversation.away) > read_positions.MAX_ABSENCES:
                channel.inexact.add(uid)
            del conversation.away[: -read_positions.MAX_ABSENCES]
        elif not conversation.exists:
            conversation.read = last
        conversation.move()
        conversation.visible_until, conversation.updated_ms, conversation.exists = (
            None,
            self.now_ms,
            conversation.exists or create_conversations,
        )
        conversation.reports_removal &= not conversation.exists
        conversation.has_joined_id = self.settings.format >= 16

    def _leave_conversation(self, channel: Channel, uid: str) -> None:
        conversation = channel.conversations.setdefault(uid, ConversationState(exists=False))
        is_kept = conversation.exists or conversation.hidden or conversation.reports_removal
        if not is_kept and channel.id.type in (TEMP, LIVE):
            del channel.conversations[uid]
        elif not conversation.exists:
            conversation.move(read=len(channel.chat))
        conversation.visible_until, conversation.updated_ms = len(channel.chat), self.now_ms
        conversation.has_joined_id = False
        if self.settings.format >= 16 and channel.id.type not in (TEMP, LIVE):
            conversation.periods.append(range(channel.before_membership[uid][False] + 1, len(channel.chat) + 1))
            conversation.left_id = self.last_id

    def _leave(self, channel: Channel, uid: str) -> None:
        channel.history.append((self.position, uid, False))
        channel.temporary.pop(uid, None)
        channel.moderators.discard(uid)
        if uid in channel.implicit():
            channel.conversations.get(uid, ConversationState()).updated_ms = self.now_ms
        elif self.settings.format < 3:
            model_legacy.leave(self, channel, uid)
        else:
            self._leave_conversation(channel, uid)

    def _on_StageMembers(self, command: commands.StageMembers) -> Reply:
        of_channel = [self.replacements.get(kind + channel_part(command.channel)) for kind in (b"m", b"d", b"a")]
        if not any(work is not None and command.staged in work.staged for work in of_channel):
            stages = self.staged.setdefault(command.channel, {}).setdefault(command.staged, [])
            stages.append((self.now_ms if self.settings.format >= 2 else 0, command))
        return Reply()

    def _on_RemoveMembers(self, command: commands.RemoveMembers) -> Reply:
        channel = self.channel(command.channel)
        removed = set(command.uids) & channel.members()
        self._record_change(b"m", command.channel, command.uids, False)
        for uid in removed:
            self._leave(channel, uid)
        for uid in set(command.uids) - set(channel.implicit()):
            if self.settings.format >= 3 and uid in channel.conversations:
                conversation = channel.conversations[uid]
                if conversation.exists:
                    conversation.exists, conversation.reports_removal = False, self.follows_v3()
            elif self.settings.format < 3 and command.channel.type != LIVE:
                channel.conversations.pop(uid, None)
        if removed:
            self._effects.append(("members", command.channel, frozenset(), frozenset(removed)))
        return Reply()

    def _on_RemoveAllMembers(self, command: commands.RemoveAllMembers) -> Reply:
        channel = self.channel(command.channel)
        if not self._starts_replacement(b"m", channel, channel.members(), [], 0):
            self._replace_members(channel, channel.members(), [], False)
        return Reply()

    def _on_Disband(self, command: commands.Disband) -> Reply:
        channel = self.channel(command.channel)
        if channel.info is not None:
            channel.info = msgspec.structs.replace(channel.info, disband=True)
        return Reply()

    def _on_ImportMembers(self, command: commands.ImportMembers) -> Reply:
        channel = self.channel(command.channel)
        channel.info = channel.info or commands.ChannelInfo()
        added = [u for u in dict.fromkeys(command.uids) if u.strip() and u not in channel.members()]
        for uid in added:
            had = channel.conversations.get(uid)
            channel.inexact.add(uid)
            channel.joined_after[uid] = len(channel.chat)
            if self.settings.format >= 3 and (had is None or had.visible_until is None):
                channel.history.append((self.position, uid, True))
            else:
                self._join(channel, uid, create_conversations=False)
            # It includes the earlier messages, unless the machine still knows of an earlier membership.
            since = channel.before_membership[uid] = self.imported_since[self.position, channel_part(channel.id), uid]
            if since == (0, 0):
                for reply in (each for thread in channel.threads for each in thread.chat):
                    reply.members |= {uid}
                if had is not None:
                    had.periods, had.left_id = [], 0
            was_member = any(who == uid and not joined for _, who, joined in channel.history)
            assert since == (0, 0) or ((was_member or had) and since == (len(channel.chat), len(channel.commands)))
        self._record_change(b"m", command.channel, command.uids, True)
        channel.temporary = {uid: at_ms for uid, at_ms in channel.temporary.items() if uid not in command.uids}
        for seq in dict.fromkeys(channel.before_membership[uid][0] for uid in added):
            together = frozenset(uid for uid in added if channel.before_membership[uid][0] == seq)
            self._effects.append(("members", command.channel, together, frozenset()))
        return Reply()

    def _on_ImportConversations(self, command: commands.ImportConversations) -> Reply:
        channel = self.channel(command.channel)
        last = len(channel.chat)
        for chat in command.conversations:
            conversation = channel.conversations.get(chat.uid, ConversationState(exists=False))
            if chat.uid.strip():
                channel.conversations[chat.uid] = conversation
                channel.inexact.add(chat.uid)
                conversation.move(read=min(chat.read_seq, last))
                conversation.move(deleted=min(chat.deleted_seq, last))
                if command.hides_deleted and self.settings.format >= 11:
                    conversation.hidden = max(conversation.hidden, min(chat.deleted_seq, last))
                conversation.is_opened = False
                conversation.updated_ms = self.now_ms
                stays = chat.uid in channel.members() or chat.uid in channel.implicit()
                conversation.exists |= stays or not command.are_removed or self.settings.format < 11
                if not stays:
                    conversation.visible_until = last
        return Reply()

    # -- lists --

    def _on_UpdateList(self, command: commands.UpdateList) -> Reply:
        channel, which, op = self.channel(command.channel), command.list_kind, command.op
        number = command.staged if op == SET and self.settings.format >= 2 else 0
        if number and not self._is_staged(command, number):
            return Reply(REFUSED)
        kind, listed, uids = (
            (b"a" if which else b"d"),
            (channel.allow if which else channel.deny),
            normalize_uids(command.uids),
        )
        if op in (SET, CLEAR):
            if self._starts_replacement(kind, channel, set(listed), uids, number):
                return Reply()
        else:
            self._record_change(kind, command.channel, uids, op == ADD)
        version = self._change_list(channel, which, op, uids, listed - set(uids) if op in (SET, CLEAR) else set())
        owed = self.version if self.pending_copies and command.channel.type == PERSON else 0
        return Reply(version=version or owed)

    def _change_list(self, channel: Channel, which: int, op: int, uids: list[str], gone: set[str]) -> int:
        listed = channel.allow if which else channel.deny
        before = set(listed)
        if op == REMOVE:
            listed.difference_update(uids)
        else:
            listed.difference_update(gone)
            listed.update(uids)
        touched = [*uids, *sorted(gone, key=str.encode)]
        if channel.id.type == PERSON:
            if which == DENY and before != listed and self.settings.format >= 10:
                self._effects.append(("blocks", channel.id.id))
                for uid in sorted(before ^ listed, key=str.encode):
                    self.add_change_event(channel.id, "block" if uid in listed else "unblock", uid, 0, kind=BLOCK)
            return self._copy_lists(channel, which, op, touched)
        if which == DENY and channel.id.type not in ((TEMP, LIVE) if self.settings.format >= 3 else (LIVE,)):
            for uid in touched:
                if uid not in listed:
                    self._restore_conversation(channel, uid)
                elif self.settings.format < 3:
                    channel.conversations.pop(uid, None)
        return 0

    def _restore_conversation(self, channel: Channel, uid: str) -> None:
        by_message = channel.id.type == CUSTOMER_SERVICE and uid in channel.implicit() and channel.chat
        conversation = channel.conversations.get(uid, ConversationState(exists=False))
        if not conversation.exists and (uid in channel.members() or (by_message and uid != self.settings.system_uid)):
            conversation.read, conversation.updated_ms, conversation.exists = len(channel.chat), self.now_ms, True
            channel.conversations[uid] = conversation

    def _copy_lists(self, owner: Channel, which: int, op: int, touched: list[str]) -> int:
        version = 0
        for uid in touched:
            version = version or self._next_version()
            pair = stored_pair_id(owner.id.id, uid)
            new_conversation_uid = which != DENY and op == ADD and uid != owner.id.id
            bits = (1 if uid in owner.deny else 0) + (2 if uid in owner.allow else 0)
            key = [pair, owner.id.id, uid if new_conversation_uid else ""]
            self._add_copy(version, pair, commands.PutCopy(COPY_PAIR, version, key, bytes([bits])))
        return version

    # -- conversations and commands --

    def _on_UpdateConversation(self, command: commands.UpdateConversation) -> Reply:
        if refusal := self.reader_refusal(command):
            return refusal
        channel = self.channel(command.channel)
        last = len(channel.chat)
        conversation = channel.conversations.get(command.uid)
        if self.settings.format < 3:
            model_legacy.update_conversation(self, channel, command)
        else:
            self._user_moves(channel, command, last, conversation)
        return Reply()

    def _user_moves(
        self, channel: Channel, command: commands.UpdateConversation, last: int, conversation: ConversationState | None
    ) -> None:
        stays = command.uid in channel.members() or command.uid in channel.implicit()
        left = 0 if command.op == CLEAR_UNREAD else command.unread
        upto = last if command.upto is None or self.settings.format < 8 else command.upto
        if conversation is not None and (command.op == DELETE_CHAT or left == 0):
            conversation.is_marked_unread = False
        if conversation is not None and (conversation.exists or conversation.visible_until is not None):
            end = last if conversation.visible_until is None else conversation.visible_until
            if command.op == DELETE_CHAT:
                conversation.move(deleted=min(last, upto))
                reply_id = min(command.upto_reply_id, channel.last_reply_id())
                conversation.is_opened, conversation.deleted_id = False, max(conversation.deleted_id, reply_id)
                if not last and self.settings.format >= 9:
                    channel.deleted_empty_by.add(command.uid)
            elif left >= 0:
                # Read up to where this many remain.
                read = max(
                    (seq for seq in range(end + 1) if conversation.unread(seq, end, channel.gaps) >= left), default=0
                )
                read = min(read, upto)
                self._add_receipts(channel, command, read)
                conversation.move(read=read)
        elif command.op != DELETE_CHAT and left >= 0:
            read = min(last - left if stays else last, upto)
            has_list = channel.id.type not in (TEMP, LIVE)
            is_forgotten = conversation is None and not stays and command.uid in channel.forgotten_after
            if read > 0 and (stays or has_list) and not is_forgotten:
                conversation = channel.conversations.setdefault(command.uid, ConversationState())
                conversation.exists = has_list or self.settings.format < 8
                conversation.visible_until = None if stays else read
                if stays:
                    self._add_receipts(channel, command, read)
                # A new conversation's position does not skip an absence that follows it.
                conversation.read = max(conversation.read, read)

    def _add_receipts(self, channel: Channel, command: commands.UpdateConversation, upto: int) -> None:
        """The read position passes messages that were stored while the user was a member."""
        uid, conversation = command.uid, channel.conversations[command.uid]
        passed = set(range(max(conversation.read, conversation.deleted) + 1, upto + 1))
        if uid in channel.inexact:
            passed = passed.difference(*conversation.away)
        else:
            passed = {seq for seq in passed if uid in channel.chat[seq - 1].members}
        if self.settings.format < 6 or passed <= conversation.receipts:
            return
        seqs = conversation.receipts | passed
        starts = sorted(seq for seq in seqs if seq - 1 not in seqs)[-receipts.MAX_READ_RANGES :]
        conversation.receipts = {seq for seq in seqs if seq >= starts[0]}
        self.add_change_event(channel.id, "read", uid, upto)
        if command.notify and not channel.is_gone(False, upto):
            self._effects.append(("extra", channel.id, "read", channel.chat[upto - 1].message))

    def _on_MarkConversation(self, command: commands.MarkConversation) -> Reply:
        if refusal := self.reader_refusal(command):
            return refusal
        conversation = self.channel(command.channel).conversations.get(command.uid, ConversationState(exists=False))
        if conversation.exists and command.mark == commands.MARK_ACTIVE:
            conversation.active_ms, conversation.is_opened = self.now_ms, self.settings.format >= 9
        elif conversation.exists and not conversation.is_marked_unread:
            conversation.is_marked_unread = True
            self.add_change_event(command.channel, "mark_unread", command.uid, 0)
        return Reply()

    def _on_AcknowledgeCommands(self, command: commands.AcknowledgeCommands) -> Reply:
        channel = self.channel(command.channel)
        seq = min(command.seq, len(channel.commands))
        if command.contiguous and not self._is_next(channel, command.uid, seq):
            return Reply()
        channel.confirmed[command.uid] = max(seq, channel.confirmed.get(command.uid, 0))
        return Reply()

    def _is_next(self, channel: Channel, uid: str, seq: int) -> bool:
        """Whether the user has acknowledged every earlier command message. False if more than 64 are between."""
        before = [s for s in channel.kept(True) if channel.confirmed.get(uid, 0) < s.message.message_seq < seq]
        hidden_upto = channel.hidden_upto(uid, is_cmd=True) if uid in channel.members() else 0
        count = sum(uid in s.members and s.message.message_seq > hidden_upto for s in before)
        return not any(channel.is_command_for(s, uid) for s in before) and count <= 64

    def _on_RememberSync(self, command: commands.RememberSync) -> Reply:
        self.sync_positions[command.uid] = command.positions
        return Reply()

    def _on_AcknowledgeSync(self, command: commands.AcknowledgeSync) -> Reply:
        return Reply(positions=self.sync_positions.pop(command.uid, []))

    # -- copies --

    def _next_version(self) -> int:
        self.version += 1
        return self.version

    def _add_copy(self, version: int, target: str, command: commands.Command) -> None:
        self.outbox += 1
        self.pending_copies[self.outbox] = (version, target, command)
        self._effects.append(("copy", version, target, command))

    def _copy(self, target: str, kind: int, key: list[str], value: bytes) -> int:
        version = self._next_version()
        self._add_copy(version, target, commands.PutCopy(kind, version, key, value))
        return version

    def _on_DeleteOutboxRecords(self, command: commands.DeleteOutboxRecords) -> Reply:
        for outbox_id in command.ids:
            self.pending_copies.pop(outbox_id, None)
        return Reply()

    def _on_PutSettings(self, command: commands.PutSettings) -> Reply:
        version, decided = self._decided_settings()
        if command.initial and version > 0:
            return Reply(version=version, duplicate=True)
        settings = msgspec.msgpack.decode(command.settings, type=Settings)
        return self._decide(_in_format(settings, decided.format) if decided.format > settings.format else settings)

    def _on_RaiseFormat(self, command: commands.RaiseFormat) -> Reply:
        _, decided = self._decided_settings()
        if command.format <= decided.format:
            return Reply()
        decided = msgspec.structs.replace(decided, slot_count=command.slot_count or decided.slot_count)
        return self._decide(_in_format(decided, command.format))

    def _decided_settings(self) -> tuple[int, Settings]:
        """Settings that are still being copied are newer than those in use."""
        found = [(self.settings_version, self.settings)]
        for version, _, copy in self.pending_copies.values():
            if isinstance(copy, commands.PutCopy) and copy.kind == COPY_SETTINGS:
                found.append((version, msgspec.msgpack.decode(copy.value, type=Settings)))
        return max(found, key=lambda each: each[0])

    def _decide(self, settings: Settings) -> Reply:
        return Reply(version=self._copy("", COPY_SETTINGS, [], msgspec.msgpack.encode(settings)))

    def _on_UpdateSystemUids(self, command: commands.UpdateSystemUids) -> Reply:
        if command.op == SET:
            self.datasource_uids = sorted(set(command.uids), key=command.uids.index)
        for uid in command.uids:
            if command.op == REMOVE and command.from_datasource and uid in self.datasource_uids:
                self.datasource_uids.remove(uid)
            if command.op == REMOVE and uid in self.added_uids:
                self.added_uids.remove(uid)
            if command.op == ADD and uid not in self.added_uids:
                self.added_uids.append(uid)
        more = [uid for uid in self.datasource_uids if uid not in self.added_uids]
        value = msgspec.msgpack.encode(self.added_uids + more)
        return Reply(version=self._copy("", COPY_SYSTEM_UIDS, [], value))

    def _on_BindBot(self, command: commands.BindBot) -> Reply:
        uid, plugin, now_ms = command.uid, command.plugin, self.now_ms
        program = self.programs.pop(uid, Program(since_ms=now_ms))
        before = dict(program.plugins)
        if command.op == SET:
            program.url, program.plugins = command.url, {}
        elif command.op == ADD:
            program.url = ""
            program.plugins[plugin] = (program.plugins.pop(plugin, (now_ms, 0))[0], now_ms)
        else:
            program.plugins.pop(plugin, None)
        if command.op in (SET, ADD):
            program.is_whole = command.is_whole
        if command.op in (SET, ADD) or before != program.plugins:
            program.changed_ms = now_ms
        value = b""
        if command.op != CLEAR and (program.url or program.plugins):
            self.programs[uid] = program
            plugins = [(number, *times) for number, times in program.plugins.items()]
            value = encode((program.url, program.is_whole, plugins, program.since_ms, program.changed_ms))
        return Reply(version=self._copy("", COPY_BOT, [uid], value))

    def _on_PutCopy(self, command: commands.PutCopy) -> Reply:
        version, value = command.version, command.value
        if command.kind == COPY_SETTINGS and version > self.settings_version:
            self.settings_version = version
            self.settings = msgspec.msgpack.decode(value, type=Settings)
        if command.kind == COPY_SYSTEM_UIDS and version > self.system_uids_version:
            self.system_uids_version = version
            self.system_uids = msgspec.msgpack.decode(value)
        if command.kind == COPY_USER:
            (uid,) = command.key
            if version > self.send_banned.get(uid, (-1, b""))[0]:
                self.send_banned[uid] = (version, value)
        if command.kind == COPY_STRANGERS and version > self.strangers.get(value[1:], (-1, False))[0]:
            self.strangers[value[1:]] = (version, value[0] == 1)
        if command.kind == COPY_BOT and version > self.bots.get(command.key[0], (-1, b""))[0]:
            self.bots[command.key[0]] = (version, value)
        if command.kind == COPY_PAIR:
            pair, owner, new_conversation_uid = command.key
            if version > self.pairs.get((pair, owner), (-1, False, False))[0]:
                self.pairs[pair, owner] = (version, bool(value[0] & 1), bool(value[0] & 2))
            if new_conversation_uid:
                conversations = self.channel(ChannelId(PERSON, pair)).conversations
                conversations.setdefault(new_conversation_uid, ConversationState(updated_ms=self.now_ms)).exists = True
        return Reply()


def _in_format(settings: Settings, log_format: int) -> Settings:
    """Nodes of formats before 9 lose `api_version` when they write the settings anew, and later fields likewise."""
    kept = {} if log_format >= 9 else {"api_version": msgspec.UNSET}
    kept |= {} if log_format >= 13 else {"unread_after_s": msgspec.UNSET}
    kept |= {} if log_format >= 16 else {"slot_count": msgspec.UNSET}
    return msgspec.structs.replace(settings, format=log_format, **kept)
