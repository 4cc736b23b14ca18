"""Model of one slot: a simple, slow implementation with plain dicts and lists, against which the state machine is
tested.

It follows WuKongIM's behaviour and the docstrings of the commands, and knows nothing of rows, keys, intervals or
caches. Members at a position are found by replaying the channel's history, and a message's recipients are stored with
it. Where the machine has a choice (message ids), the model checks the rule and then uses the machine's choice.
"""

import json
import re
from dataclasses import replace
from itertools import zip_longest

import msgspec

from tests.channel import model_legacy
from tests.channel.model_blocks import Blocks
from tests.channel.model_changes import Changes
from tests.channel.model_files import Files
from tests.channel.model_reports import Reports
from tests.channel.model_roles import Roles
from tests.channel.model_rooms import Rooms
from tests.channel.model_state import (
    AGENT,
    CUSTOMER_SERVICE,
    ERASED,
    NO_PERSIST,
    NO_SUCH_CHANNEL,
    OK,
    PERSON,
    REFUSED,
    Channel,
    ConversationState,
    EffectTuple,
    Lane,
    MessageStream,
    Remembered,
    Stored,
    _size,
    digest_of,
)
from wukong import limits
from wukong.channel import commands
from wukong.channel.integrations import bot_queue
from wukong.channel.messages import bot_answers
from wukong.channel.messages.deletion import restoring, retention
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.schema.effects import Change, Message
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.channel.schema.replies import PostedEvent, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Replacement


def _is_erased(message: Message) -> bool:
    return bool(message.flags & ERASED) and not message.revoker


class Model(Rooms, Blocks, Changes, Roles, Reports, Files):
    """Model of one slot."""

    # -- the log --

    def take_incarnation(self, node: int, incarnation: int, now_ms: int) -> None:
        """Start a new incarnation of a node, which ends the older ones."""
        before = self.incarnations.get(node)
        if before != incarnation:
            self.incarnations[node] = incarnation
            if before is not None and (node, before) not in self.ended_incarnations:
                self._node_ended(node, before, now_ms)

    def apply(
        self,
        position: int,
        node: int,
        now_ms: int,
        command: commands.Command,
        machine_reply: Reply,
        replacement: Replacement | None = None,
    ) -> tuple[Reply, list[EffectTuple]]:
        """Apply a command, and return the expected reply and effects in order.

        machine_reply: the machine's reply, for its choices. replacement: how far the machine got with a list
        replacement, or None.

        push channel is_cmd message recipients node session | members channel added removed
        started uid node incarnation session flag level | ended uid node incarnation session kicked reason text close_ms
        gone node incarnation | copy version target command
        """
        self.position = position
        self.now_ms = max(self.now_ms, now_ms)
        self.node, self.incarnation = node, self.incarnations[node]
        self._machine_reply, self._replacement = machine_reply, replacement
        self._effects, self._rewritten = [], []
        if model_legacy.is_too_new(self, command):
            return Reply(REFUSED), []
        with self.counting_send_bans(command):
            reply = getattr(self, "_on_" + type(command).__name__)(command)
        self.settle_files(command)
        return reply, self._effects

    # -- messages --

    def _on_SendMessage(
        self, command: commands.SendMessage, *, is_complete: bool = True, was_member: bool = False
    ) -> Reply:
        channel = self.channel(command.channel)
        key = (command.channel, command.is_cmd, command.from_uid, command.client_msg_no)
        first = self.numbers.get(key) if command.client_msg_no else None
        digests = self._digests(command)
        answers = first is not None and (first.reply.message_seq > 0 or bool(command.flags & NO_PERSIST))
        if first is not None and answers and first.digest in digests and not self._is_forgotten(first):
            return msgspec.structs.replace(first.reply, duplicate=True)
        for digest in digests:
            until_ms, reply = channel.tombstones.get(
                (command.is_cmd, command.client_msg_no, command.from_uid, digest), (0, Reply())
            )
            if self.now_ms < until_ms and not self._is_forgotten(Remembered(b"", reply, None)):
                return msgspec.structs.replace(reply, duplicate=True)
        message_id, home = self._new_id(), self.home(channel)
        reason = self.permission(
            home, command.from_uid, is_cmd=command.is_cmd, trusted=command.trusted, was_member=was_member
        )
        if command.trusted and command.obeys_bans and self.settings.format >= 16:
            reason = self.v3_permission(home, command.from_uid, trusted=True)
        if reason != OK:
            return Reply(reason, message_id)
        if self._takes_foreign_stream(command):
            return Reply(28, message_id)
        if home is not channel and not self.takes_reply(channel, command, was_member=was_member):
            return Reply(NO_SUCH_CHANNEL, message_id)
        if not command.trusted and not self.passes_rule(home, "only_moderators_post", command.from_uid):
            return Reply(11, message_id)
        if self.is_too_early(home, command):
            return Reply(90, message_id)
        stored = not command.flags & NO_PERSIST
        log = channel.log(command.is_cmd)
        seq = len(log) + 1 if stored else 0
        is_from_bot = self.settings.format >= 12 and self.is_bot(command.from_uid) and command.session == 0
        message = Message(
            message_id,
            seq,
            command.flags | (0x40 if is_from_bot else 0),
            command.setting,
            command.from_uid,
            command.client_msg_no,
            self._next_timestamp(log),
            command.payload,
            command.expire,
            command.topic,
            command.recipients,
        )
        recipients = self._recipients(channel, command)
        if stored:
            self.relist_forgotten(channel)
            if home is not channel:
                self.note_reply(channel, message)
            log.append(Stored(message, recipients, self.audience(channel)))
            self.note_new_payload(channel, log[-1], command.from_uid)
            if not command.is_cmd and home is channel:
                self._list_channel(channel, command.from_uid)
            if not command.is_cmd:
                self._cover_by_period(command.channel, message)
        reply = Reply(OK, message_id, seq, message.timestamp)
        if command.client_msg_no:
            until_ms = None if stored else self.now_ms + self.settings.no_persist_idempotency_retention_ms
            self.numbers[key] = Remembered(digests[0], reply, until_ms)
        self._effects.append(("push", command.channel, command.is_cmd, message, recipients, self.node, command.session))
        if is_complete:
            self._add_message_event(command, message, recipients)
        self._queue_for_bots(command, message, recipients)
        return reply

    def _digests(self, command: commands.SendMessage) -> list[bytes]:
        """Digests of the payload as the sender wrote it: from format 13 without the ids of files, and whole."""
        if command.digest and self.settings.format >= 3:
            return [command.digest]
        without_ids = re.sub(rb"wkfile[0-9a-f]{36}", b"wkfile", command.payload)
        return [digest_of(without_ids if self.settings.format >= 13 else command.payload), digest_of(command.payload)]

    # -- bots --

    def is_bot(self, uid: str) -> bool:
        return bool(self.bots.get(uid, (0, b""))[1])

    def _queue_for_bots(self, command: commands.SendMessage, message: Message, recipients: frozenset[str]) -> None:
        bots = sorted(uid for uid in recipients if self.is_bot(uid) and uid != command.from_uid)
        is_question = not command.is_cmd and not message.flags & 4 and not message.setting & 2
        if not bots or not is_question or command.channel.type == AGENT:
            return
        if command.from_uid in ("", self.settings.system_uid):
            return
        if self.is_bot(command.from_uid):
            count, at_ms = self.consecutive_bot_messages.get(command.channel, (0, 0))
            count = 1 if self.now_ms - at_ms >= bot_queue.CONSECUTIVE_BOT_RESET_MS else count + 1
            self.consecutive_bot_messages[command.channel] = count, self.now_ms
            if count > bot_queue.MAX_CONSECUTIVE_BOT_MESSAGES:
                return
        else:
            self.consecutive_bot_messages.pop(command.channel, None)
        for uid in bots:
            self.questions.setdefault(uid, {})[message.message_id] = (self.now_ms, command.channel, message)
            self._effects.append(("asked", uid))

    def _on_AnswerQuestion(self, command: commands.AnswerQuestion) -> Reply:
        questions = self.questions.get(command.uid, {})
        if command.id not in questions:
            return Reply(duplicate=True)
        _, channel_id, question = questions[command.id]
        question_key = command.uid, command.id
        if question_key in self.partial_answers:
            partial = self._partial_answer(channel_id, question_key)
            if partial is not None and command.is_partial:
                message = partial.message
                return Reply(OK, message.message_id, message.message_seq, message.timestamp, duplicate=True)
            reason, is_cut_off = self.answer_reason(channel_id, command.uid), command.is_cut_off
            if partial is not None and reason != OK and command.payload is not None and not is_cut_off:
                return Reply(reason)
            is_silent = reason != OK or (is_cut_off and self.settings.format >= 11)
            is_silent |= self.settings.format >= 12 and self._is_question_forgotten(*question_key)
            self._end_question(command.uid, command.id, command.payload, is_silent=is_silent)
            return Reply() if partial is not None else Reply(duplicate=True)
        reply = Reply()
        if command.payload is not None:
            setting = 2 if command.is_partial else 0
            channel, seq = self.channel(channel_id), question.message_seq
            is_there = not seq or not channel.is_gone(False, seq)
            is_intact = is_there and not (seq and channel.chat[seq - 1].message.flags & ERASED)
            if self.settings.format >= 12 and (not is_intact or self._is_question_forgotten(*question_key)):
                del questions[command.id]
                return Reply(duplicate=True)
            reply = self._on_SendMessage(
                commands.SendMessage(
                    channel_id, False, command.uid, command.payload, command.client_msg_no, 2, setting
                ),
                is_complete=not command.is_partial,
                was_member=self.settings.format >= 4 and is_there and question.recipients is None,
            )
        if command.is_partial and reply.reason == OK:
            self.partial_answers[question_key] = reply.message_seq
        else:
            del questions[command.id]
        return reply

    def _is_question_forgotten(self, bot: str, number: int) -> bool:
        _, channel_id, question = self.questions[bot][number]
        channel, seq = self.channel(channel_id), question.message_seq
        uids = {question.from_uid, *channel.implicit()}
        if seq and channel.is_gone(False, seq):
            uids, seq = set(channel.implicit()), 0
        seq = seq or self.partial_answers.get((bot, number), 0)
        return any(0 < seq <= channel.forgotten_after.get(uid, 0) for uid in uids)

    def _partial_answer(self, channel_id: ChannelId, question_key: tuple[str, int]) -> Stored | None:
        seq, channel = self.partial_answers.get(question_key, 0), self.channel(channel_id)
        if not seq or channel.is_gone(False, seq) or channel.chat[seq - 1].message.flags & ERASED:
            return None
        return channel.chat[seq - 1]

    def _end_question(self, uid: str, number: int, payload: bytes | None, *, is_silent: bool) -> None:
        """The answer is complete, so back ends are notified."""
        _, channel_id, _ = self.questions[uid].pop(number)
        partial = self._partial_answer(channel_id, (uid, number))
        self.partial_answers.pop((uid, number), None)
        if partial is None:
            return
        if payload is not None:
            replaced_digest = digest_of(partial.message.payload)
            self.note_new_mentions(self.channel(channel_id), partial.message, payload)
            partial.message = msgspec.structs.replace(partial.message, payload=payload)
            self.note_new_payload(self.channel(channel_id), partial, partial.message.from_uid)
            self._effects.append(("completed", channel_id, partial.message))
            known = self.numbers.get((channel_id, False, uid, partial.message.client_msg_no))
            if known is not None and known.reply.message_seq == partial.message.message_seq:
                # A first part with files is known by a stored digest, which stays.
                known.digest = digest_of(payload) if known.digest == replaced_digest else known.digest
        append = commands.SendMessage(channel_id, False, uid, b"")
        recipients = self._recipients(self.channel(channel_id), append)
        self._add_message_event(append, partial.message, recipients, is_silent=is_silent)

    def _is_open(self, command: commands.StopAnswer | commands.ShowAnswerState) -> bool:
        asked = self.questions.get(command.uid, {}).get(command.id)
        return asked is not None and asked[1] == command.channel

    def _on_ShowAnswerState(self, command: commands.ShowAnswerState) -> Reply:
        if command.state and (not self._is_open(command) or self._is_question_forgotten(command.uid, command.id)):
            return Reply(duplicate=True)
        reason = self.answer_reason(command.channel, command.uid) if command.state else OK
        if reason == OK:
            self._effects.append(("state", *msgspec.structs.astuple(command)))
        return Reply(reason)

    def _on_StopAnswer(self, command: commands.StopAnswer) -> Reply:
        channel_id, bot, number = command.channel, command.uid, command.id
        if not self._is_open(command):
            return Reply(duplicate=True)
        if (reason := self.stop_reason(command, self.questions[bot][number][2])) != OK:
            return Reply(reason)
        if (partial := self._partial_answer(channel_id, (bot, number))) is None:
            self._end_question(bot, number, None, is_silent=True)
        else:
            stream_no = partial.message.client_msg_no
            text = self.message_streams.get((channel_id, stream_no), MessageStream()).lanes.get("main", Lane()).text
            payload = json.dumps({"type": 1, "content": text}, ensure_ascii=False, separators=(",", ":"))
            self._end_question(bot, number, payload.encode(), is_silent=True)
            shown = channel_id.id if channel_id.type == 13 and self.settings.format < 16 else shown_id(channel_id, bot)
            for lane, name, kind in (("main", "stream.cancel", 6), ("__finish__", "stream.finish", 7)):
                event = (stream_no, lane, f"stop.{number}.{lane}", name, kind, shown, bot)
                self._on_PostEvent(commands.PostEvent(channel_id, *event, occurred_at=self.now_ms))
        self._effects.append(("stopped", channel_id, bot, number))
        self._on_ShowAnswerState(commands.ShowAnswerState(channel_id, bot, number, command.asker, 0))
        return Reply()

    def _on_DiscardQuestions(self, command: commands.DiscardQuestions) -> Reply:
        questions = self.questions.get(command.uid, {})
        discarded = [
            question_id
            for question_id in sorted(questions)[: bot_answers.LIST_SLICE_ROWS]
            if question_id <= command.upto
        ]
        discarded = [question_id for question_id in discarded if (command.uid, question_id) not in self.partial_answers]
        for question_id in discarded:
            del questions[question_id]
        return Reply(message_seq=len(discarded))

    def _next_timestamp(self, log: list[Stored]) -> int:
        """Timestamp of the next message: not before any message in the log, and imported ones may be ahead.

        A message still counts after a restore from a log that diverged has replaced it."""
        return max([self.now_ms // 1000, *(stored.versions[0].timestamp for stored in log)])

    def _is_forgotten(self, known: Remembered) -> bool:
        if known.until_ms is None:
            return known.reply.timestamp * 1000 + self.settings.idempotency_retention_ms < self.now_ms
        return known.until_ms <= self.now_ms

    def _new_id(self) -> int:
        """Check the machine's message id: 41 bits of milliseconds since 2010-11-04, 10 of slot, 12 of step, rising."""
        message_id = self._machine_reply.message_id
        assert message_id > self.last_id, f"expected a new message with a rising id, not {self._machine_reply}"
        assert message_id >> 12 & 1023 == self.slot, "the slot is in the id"
        assert message_id >> 22 >= self.now_ms - 1288834974657, "the id is not older than the message"
        self.last_id = message_id
        return message_id

    def _recipients(self, channel: Channel, command: commands.SendMessage) -> frozenset[str]:
        if command.recipients is not None:
            return frozenset(command.recipients)
        return frozenset(uid for uid in self.audience(channel) if not self.is_left_out(channel, uid))

    def _list_channel(self, channel: Channel, sender: str) -> None:
        """Every message puts a chat of two into both lists. Formats before 4 knew that only of the first message."""
        is_first = len(channel.chat) == 1
        is_closed = channel.id.type == PERSON and not self.settings.whitelist_off_of_person
        if self.settings.format < 4 and (not is_first or is_closed):
            return
        if channel.id.type in (PERSON, CUSTOMER_SERVICE):
            for uid in channel.implicit():
                conversation = (
                    channel.conversations.setdefault(uid, ConversationState(exists=False))
                    if uid != self.settings.system_uid
                    else ConversationState()
                )
                if not conversation.exists:
                    conversation.exists, conversation.updated_ms, conversation.read = (
                        True,
                        self.now_ms,
                        1 if uid == sender and is_first else max(conversation.read, channel.imported.get(False, 0)),
                    )

    def _on_ImportMessages(self, command: commands.ImportMessages) -> Reply:
        after_seq = command.messages[0].message_seq - 1
        return self._on_ImportHistory(
            commands.ImportHistory(command.channel, command.is_cmd, command.messages, after_seq), is_from_v2=True
        )

    def _skip_seqs(self, channel: Channel, is_cmd: bool, upto: int) -> None:
        log, members = channel.log(is_cmd), frozenset(channel.members() | set(channel.implicit()))
        seqs = range(len(log) + 1, upto + 1)
        if not log:
            channel.retired[is_cmd] = upto
        elif not is_cmd:
            channel.gaps.update(seqs)
        channel.skipped.update((is_cmd, seq) for seq in seqs)
        log += [Stored(Message(1, seq, 0, 0, "nobody", "", 0, b""), frozenset(), members) for seq in seqs]
        channel.imported[is_cmd] = upto

    def _on_ImportHistory(self, command: commands.ImportHistory, *, is_from_v2: bool = False) -> Reply:
        channel = self.channel(command.channel)
        log = channel.log(command.is_cmd)
        imported = channel.imported.get(command.is_cmd, 0)
        if command.after_seq > len(log):
            return Reply(1001, message_seq=len(log))
        known = [message for message in command.messages if message.message_seq <= len(log)]
        fresh = command.messages[len(known) :]
        for message in known:
            stored = log[message.message_seq - 1].message
            if channel.is_gone(command.is_cmd, message.message_seq) or stored.flags & ERASED or stored.change:
                continue
            if stored != message:
                return Reply(1002, message_seq=message.message_seq)
        if not fresh and command.deleted_seq <= len(log):
            return Reply(message_seq=len(log))
        if imported < len(log):
            return Reply(1002, message_seq=imported + 1)
        if log and (not fresh or len(log) not in (command.after_seq, *(each.message_seq for each in known))):
            return Reply(1002, message_seq=len(log))
        channel.has_exact_joinings |= not is_from_v2 and not command.is_cmd
        if not fresh:
            self._skip_seqs(channel, command.is_cmd, command.deleted_seq)
        for message in fresh:
            self._skip_seqs(channel, command.is_cmd, message.message_seq - 1)
            members = frozenset(channel.members() | set(channel.implicit()))
            log.append(Stored(message, members, members))
            for edit in command.edits:
                if edit.seq == message.message_seq:
                    self._add_to_feed(channel, log[-1], message, Change(0, edit.version, edit.at_ms))
            channel.imported[command.is_cmd] = len(log)
            self.last_id = max(self.last_id, message.message_id)
            if message.client_msg_no:
                key = (command.channel, command.is_cmd, message.from_uid, message.client_msg_no)
                reply = Reply(OK, message.message_id, message.message_seq, message.timestamp)
                sent = next((edit.digest for edit in command.edits if edit.seq == message.message_seq), b"")
                self.numbers[key] = Remembered(sent or digest_of(message.payload), reply, None)
        return Reply(message_seq=len(log))

    def _on_ImportTombstones(self, command: commands.ImportTombstones) -> Reply:
        channel, is_cmd = self.channel(command.channel), command.is_cmd
        for message in command.messages:
            until_ms = message.timestamp * 1000 + self.settings.idempotency_retention_ms + 1
            if message.client_msg_no and 0 < message.message_seq <= channel.retired[is_cmd] and until_ms > self.now_ms:
                reply = Reply(OK, message.message_id, message.message_seq, message.timestamp)
                channel.tombstones[is_cmd, message.client_msg_no, message.from_uid, message.payload] = until_ms, reply
        return Reply(message_seq=len(channel.log(is_cmd)))

    # -- retention --

    def _on_PutRetention(self, command: commands.PutRetention) -> Reply:
        self.policies[command.channel] = command.policy
        return Reply()

    def _on_TrimMessages(self, command: commands.TrimMessages) -> Reply:
        channel, is_cmd = self.channel(command.channel), command.is_cmd
        first, upto = channel.retired[is_cmd], min(command.upto, len(channel.log(is_cmd)))
        if upto <= first:
            return Reply(message_seq=first)
        # The machine decides how many messages one command deletes, but at least one.
        last = self._machine_reply.message_seq
        trimmed = [stored.message for stored in channel.kept(is_cmd) if stored.message.message_seq <= last]
        assert first < last <= upto and len(trimmed) <= retention.MESSAGES_PER_COMMAND
        channel.retired[is_cmd] = last
        channel.trim_count += not is_cmd and self.settings.format >= 11
        for message in trimmed:
            channel.retired[is_cmd] = message.message_seq
            if not is_cmd:
                channel.pins.pop(message.message_seq, None)
                channel.note_reply_change(message, self.now_ms)
                self.delete_copies(channel, message.message_seq)
                channel.chat[message.message_seq - 1].reactions.clear()
                if message.revoker and self.settings.format >= 8:
                    channel.recalled.add(message.message_seq)
            self._forget_number(channel, is_cmd, message)
            self.announce_ended_pin(channel, message, message)
        self._effects.append(("freed", command.channel, is_cmd, first + 1, last, sum(map(_size, trimmed)), False, ()))
        return Reply(message_seq=last)

    def _on_EraseMessages(self, command: commands.EraseMessages) -> Reply:
        channel, is_cmd = self.channel(command.channel), command.is_cmd
        erased, newest = [], None
        for stored in channel.kept(is_cmd):
            message = stored.message
            has_content = not message.flags & ERASED or (message.revoker and message.client_msg_no)
            is_named = message.message_seq in command.seqs and message.from_uid == command.uid
            if is_named and not is_cmd:
                self.delete_copies(channel, message.message_seq)
            if is_named and has_content:
                erased.append(message)
                named = self._messages_with_number(channel, is_cmd, message.client_msg_no, message.from_uid)
                if named and named[-1] == message:
                    channel.unfindable |= {(is_cmd, older.message_seq) for older in named}
                empty = {"setting": 0, "client_msg_no": "", "payload": b'{"type":0}', "topic": ""}
                stored.message = msgspec.structs.replace(message, flags=message.flags | ERASED, **empty)
                if self.settings.format >= 5 and not is_cmd:
                    self._change(channel, stored, stored.message, message.version, message.revoker)
                    self.add_change_event(channel.id, "erase", "", message.message_seq, message.message_id)
                    self.announce_ended_pin(channel, message, stored.message)
                    newest = stored.message
                self._forget_number(channel, is_cmd, message, is_erasure=True)
        if erased:
            seqs = tuple(message.message_seq for message in erased)
            size = sum(map(_size, erased))
            self._effects.append(("freed", command.channel, is_cmd, seqs[0], seqs[-1], size, True, seqs))
        if newest is not None:
            self._effects.append(("changed", command.channel, newest))
        return Reply(message_seq=len(erased))

    def _on_EraseStream(self, command: commands.EraseStream) -> Reply:
        channel, number = self.channel(command.channel), command.client_msg_no
        stream = self.message_streams.get((channel.id, number))
        if stream is None or stream.from_uid != command.uid or self.is_number_in_use(channel, number):
            return Reply(duplicate=True)
        del self.message_streams[channel.id, number]
        until_ms = self.now_ms + self.settings.idempotency_retention_ms + 1
        channel.tombstones[False, number, command.uid, b""] = until_ms, Reply(message_seq=1)
        return Reply()

    def _on_RestoreMessages(self, command: commands.RestoreMessages) -> Reply:
        channel, count, reaction_rows = self.channel(command.channel), 0, 0
        for message, change in zip_longest(command.messages, command.changes):
            seq, begun = message.message_seq, channel.retired[False]
            if seq > len(channel.chat) or reaction_rows >= restoring.REACTION_ROWS_PER_COMMAND:
                continue
            if seq in channel.recalled and not message.flags & ERASED:
                if not channel.is_gone(False, seq):
                    continue
                empty = {"setting": 0, "client_msg_no": "", "payload": b'{"type":0}', "topic": ""}
                message = msgspec.structs.replace(message, flags=message.flags | ERASED, **empty)
                change = Change(0, change.version if change else 0, 0, self.settings.system_uid)
            stored = channel.chat[seq - 1]
            now = stored.message
            is_silent = _is_erased(now) and not message.flags & ERASED and now.message_id == message.message_id
            if not channel.is_gone(False, seq) and not is_silent:
                continue
            count += 1
            if not message.flags & ERASED:
                channel.restored_after[seq] = len(self.erasures)
            was_deleted = channel.is_gone(False, seq)
            named = self._messages_with_number(channel, False, message.client_msg_no, message.from_uid)
            channel.missing |= set(range(seq, begun + 1))
            channel.missing.discard(seq)
            channel.retired[False] = min(begun, seq - 1)
            stored.former_senders = set() if was_deleted else stored.former_senders | {stored.message.from_uid}
            stored.message = message
            self.note_new_payload(channel, stored, message.from_uid)
            was_changed = change is not None and (change.version > 0 or change.revoker or self.settings.format < 6)
            if self.settings.format >= 5 and (was_changed or not was_deleted):
                version, revoker = (change.version, change.revoker) if was_deleted else (now.version, "")
                self._change(channel, stored, message, version, revoker)
                self._effects.append(("changed", channel.id, stored.message))
                if self.settings.format >= 8 and stored.reactions:
                    for uid, (emoji, _, at_ms) in sorted(stored.reactions.items(), key=lambda each: each[1][1]):
                        channel.reaction_count += 1
                        stored.reactions[uid] = emoji, channel.reaction_count, at_ms
                    reaction_rows += 3 * len(stored.reactions)
                    self._effects.append(("extra", channel.id, "reaction", stored.message))
            elif self.settings.format >= 8:
                self._add_to_feed(channel, stored, message, Change())
                channel.note_reply_change(message, self.now_ms)
                self._effects.append(("restored", channel.id, stored.message))
            if message.client_msg_no and (not named or named[-1].message_seq < seq):
                channel.unfindable.discard((False, seq))
                key = (command.channel, False, message.from_uid, message.client_msg_no)
                known = self.numbers.get(key)
                if known is None or known.reply.message_seq or self._is_forgotten(known):
                    reply = Reply(OK, message.message_id, seq, message.timestamp)
                    self.numbers[key] = Remembered(digest_of(message.payload), reply, None)
        return Reply(message_seq=count)

    def _on_RecordBackupCopy(self, command: commands.RecordBackupCopy) -> Reply:
        kept_ms = self.last_copy_ms if self.last_copy_ms <= self.now_ms and command.at_ms else 0
        self.last_copy_ms = max(kept_ms, min(command.at_ms, self.now_ms))
        return Reply()

    def _on_RecordBackup(self, command: commands.RecordBackup) -> Reply:
        kept_ms = self.last_backup_ms if self.last_backup_ms <= self.now_ms else 0
        self.last_backup_ms = max(kept_ms, min(command.at_ms, self.now_ms))
        return Reply()

    def _on_SetInstallationId(self, command: commands.SetInstallationId) -> Reply:
        self.installation_id = self.installation_id or command.installation_id
        return Reply()

    def _on_RecordErasure(self, command: commands.RecordErasure) -> Reply:
        self.erasures.append((command.digest, self.last_id))
        return Reply()

    def _on_UndeleteMessages(self, command: commands.UndeleteMessages) -> Reply:
        channel, restore = self.channel(command.channel), commands.RestoreMessages(command.channel, [], [])
        for message, change in zip_longest(command.messages, command.changes):
            seq, change = message.message_seq, change or Change()
            if command.trim_count != channel.trim_count or not channel.is_gone(False, seq):
                continue
            scopes = b"", channel_part(channel.id), channel_part(self.home(channel).id)
            digests = [erasure_digest(message.from_uid, part) for part in scopes]
            erasures = self.erasures[channel.restored_after.get(seq, 0) :]
            is_recalled = seq in channel.recalled and not message.flags & ERASED
            if is_recalled or any(digest in digests and message.message_id <= upto for digest, upto in erasures):
                message = retention.emptied(message)
                change = Change(0, change.version or 1, 0, self.settings.system_uid if is_recalled else change.revoker)
            restore.messages.append(message)
            restore.changes.append(change)
        return self._on_RestoreMessages(restore)

    def _messages_with_number(self, channel: Channel, is_cmd: bool, number: str, uid: str) -> list[Message]:
        found = [stored.message for stored in channel.kept(is_cmd)]
        return [
            m
            for m in found
            if (m.client_msg_no, m.from_uid) == (number, uid) and (is_cmd, m.message_seq) not in channel.unfindable
        ]

    def _forget_number(self, channel: Channel, is_cmd: bool, message: Message, *, is_erasure: bool = False) -> None:
        number, digest = message.client_msg_no, digest_of(message.payload)
        key = (channel.id, is_cmd, message.from_uid, number)
        if number and key in self.numbers and self.numbers[key].reply.message_seq == message.message_seq:
            digest = self.numbers.pop(key).digest
        if number and self.settings.format >= 8:
            is_streamed = message.setting & 2 or (channel.id, number) in self.message_streams
            may_have_writer = not is_cmd and (is_erasure or message.revoker or is_streamed)
            since_ms = max(message.timestamp * 1000, self.now_ms if may_have_writer else 0)
            if (until_ms := since_ms + self.settings.idempotency_retention_ms + 1) > self.now_ms:
                reply = Reply(OK, message.message_id, message.message_seq, message.timestamp)
                channel.tombstones[is_cmd, number, message.from_uid, digest] = until_ms, reply
            if not is_cmd:
                self.release_stream(channel, message)
        elif number and not is_cmd and self.by_number(channel.id, number, False) is None:
            self.message_streams.pop((channel.id, number), None)

    # -- events --

    def _on_PostEvent(self, command: commands.PostEvent) -> Reply:
        if command.message_seq and self.settings.format >= 3:
            channel, seq = self.channel(command.channel), command.message_seq
            if seq > len(channel.chat) or channel.is_gone(False, seq) or channel.chat[seq - 1].message.flags & ERASED:
                return Reply(256)
        if command.is_checked and (reason := self.answer_reason(command.channel, command.from_uid)) != OK:
            return Reply(reason)
        newest = self._message_of_events(command)
        if (command.channel, command.client_msg_no) not in self.message_streams and self._is_late(command, newest):
            return Reply(256)
        stream = self.message_streams.get((command.channel, command.client_msg_no), MessageStream())
        if command.is_checked and stream.finished and self.settings.format >= 12:
            return Reply(256)
        old_lane = stream.lanes.get(command.event_key)
        lane = old_lane or Lane()
        is_delta = command.kind == 2
        once = command.once and self.settings.format >= 9
        is_exact, is_snapshot = self.settings.format >= 16, command.kind == 3
        has_last_id = not is_delta and lane.seq > 0 and lane.event_id == command.event_id
        is_other_snapshot = is_snapshot and (lane.seq, command.payload) != lane.last_snapshot
        is_other = is_other_snapshot or command.event_type.strip().lower() != lane.event_type
        reuses_id = is_exact and has_last_id and is_other
        if once and (lane.ended or (command.kind < 4 and command.event_id in lane.seen_ids and not reuses_id)):
            author = self._take_author(replace(stream), command)
            return Reply(duplicate=True, event=PostedEvent(lane.seq, lane.status, *author))
        if once and self.settings.format >= 10 and stream.finished and old_lane is None:
            author = self._take_author(replace(stream), command)
            return Reply(duplicate=True, event=PostedEvent(stream.seq, "closed", *author))
        if is_delta and (stream.finished or lane.ended):
            return Reply(256)
        content = command.content or command.payload if command.text is None else command.text.encode()
        if is_exact and is_snapshot and lane.ended and content != (lane.json or lane.text.encode()):
            return Reply(256)
        is_full = len(set(stream.lanes) - {"__finish__"}) >= limits.MAX_EVENT_LANES
        if old_lane is None and command.event_key != "__finish__" and is_full:
            return Reply(258)
        is_repeated = not is_delta and (lane.ended or (has_last_id and not reuses_id))
        if not is_repeated:
            changed = self._with_content(replace(lane), command)
            if len(changed.text.encode()) > limits.MAX_EVENT_LANE_BYTES:
                return Reply(257)
            lane = stream.lanes[command.event_key] = changed
            lane.seen_ids |= {command.event_id} if once else set()
            self._take_event(stream, lane, command)
            if is_exact and is_snapshot:
                lane.last_snapshot = lane.seq, command.payload
        self.message_streams[command.channel, command.client_msg_no] = stream
        author, channel = self._take_author(stream, command), self.channel(command.channel)
        recipients = self.audience(channel)
        facts = (command.client_msg_no, command.event_key, command.event_id, command.event_type, *author)
        as_given = (command.shown_id, command.visibility, command.occurred_at, command.payload)
        if not is_exact or not (command.is_silent or (is_repeated and is_snapshot)):
            self._effects.append(("event", command.channel, recipients, *facts, lane.seq, lane.status, *as_given))
        return Reply(duplicate=is_repeated, event=PostedEvent(lane.seq, lane.status, *author))

    def _take_author(self, stream: MessageStream, command: commands.PostEvent) -> tuple[str, int]:
        stream.from_uid = command.from_uid or stream.from_uid
        channel = self.channel(command.channel)
        forgotten_seq = max((channel.forgotten_after.get(uid, 0) for uid in channel.implicit()), default=0)
        earlier = [each.message for each in channel.kept(False) if each.message.message_seq <= forgotten_seq]
        if (stream.message_id, command.client_msg_no) not in [(m.message_id, m.client_msg_no) for m in earlier]:
            stream.message_id = command.message_id or stream.message_id
        message = self._message_of_events(command)
        uid, message_id = ("", 0) if message is None else (message.from_uid, message.message_id)
        if message is None and self.settings.format >= 2:
            message_id, uid = max(self._unstored(command.channel, command.client_msg_no), default=(0, ""))
        stream.from_uid = stream.from_uid or uid
        stream.message_id = stream.message_id or message_id
        return stream.from_uid or self.settings.system_uid, command.message_id or stream.message_id

    def _streamed(self, channel_id: ChannelId, number: str) -> list[Message]:
        """Each sender's newest message with a number, if it is streamed. Oldest first, and none before format 10."""
        channel = self.channel(channel_id)
        newest = {s.message.from_uid: s.message for s in channel.kept(False) if s.message.client_msg_no == number}
        found = [each for each in newest.values() if (False, each.message_seq) not in channel.unfindable]
        streamed = [each for each in found if each.setting & 2 and number and self.settings.format >= 10]
        return sorted(streamed, key=lambda each: each.message_seq)

    def _message_of_events(self, command: commands.PostEvent) -> Message | None:
        streamed = self._streamed(command.channel, command.client_msg_no)
        return streamed[-1] if streamed else self.by_number(command.channel, command.client_msg_no, False)

    def _takes_foreign_stream(self, command: commands.SendMessage) -> bool:
        number = command.client_msg_no
        if not command.setting & 2 or command.trusted or command.is_cmd or not number or self.settings.format < 10:
            return False
        writers = {each.from_uid for each in self._streamed(command.channel, number)}
        stream = self.message_streams.get((command.channel, number))
        if stream is not None and (stream.from_uid or "history_from_joining" in self.channel(command.channel).rules):
            writers.add(stream.from_uid)
        return bool(writers - {command.from_uid})

    def _is_late(self, command: commands.PostEvent, newest: Message | None) -> bool:
        """Whether the event belongs to a message that was recalled, erased or deleted."""
        seq = newest.message_seq if newest else 0
        return bool(newest and newest.revoker) or any(
            seq < reply.message_seq or (seq > reply.message_seq and command.message_id == reply.message_id != 0)
            for (is_cmd, number, _, _), (until_ms, reply) in self.channel(command.channel).tombstones.items()
            if (is_cmd, number) == (False, command.client_msg_no) and self.now_ms < until_ms
        )

    def _unstored(self, channel: ChannelId, number: str) -> list[tuple[int, str]]:
        return [
            (known.reply.message_id, uid)
            for (where, is_cmd, uid, no), known in self.numbers.items()
            if (where, is_cmd, no) == (channel, False, number) and known.until_ms and known.until_ms > self.now_ms
        ]

    def _with_content(self, lane: Lane, command: commands.PostEvent) -> Lane:
        text, own = command.text, command.content
        ends = command.kind in (4, 5, 6, 7)
        if command.kind == 3 and text is None and lane.text and lane.status == "open" and self.settings.format >= 2:
            return lane
        if command.kind == 2 and text is not None and not (lane.json and not text):
            lane.text, lane.shape, lane.json = ("" if lane.json else lane.text) + text, lane.shape, b""
        elif command.kind == 2 and text is None and not lane.text and command.payload:
            lane.text, lane.shape, lane.json = "", b"", command.payload
        elif command.kind == 3 or (ends and (lane.content is None or (command.once and self.settings.format >= 10))):
            data = own or (b"" if ends else command.payload)
            if text is not None:
                lane.text, lane.shape, lane.json = text, own, b""
            elif data:
                lane.text, lane.shape, lane.json = "", b"", data
        return lane

    def _take_event(self, stream: MessageStream, lane: Lane, command: commands.PostEvent) -> None:
        if command.kind == 2:
            lane.status = "open"
            if command.visibility in ("private", "restricted") and self.settings.format >= 9:
                lane.visibility = command.visibility
            return
        stream.seq += 1
        lane.seq, lane.event_id, lane.event_type = stream.seq, command.event_id, command.event_type.strip().lower()
        stays_hidden = self.settings.format >= 9 and lane.visibility in ("private", "restricted")
        lane.visibility = command.visibility or (lane.visibility if stays_hidden else "")
        lane.occurred_at = command.occurred_at or self.now_ms
        lane.status = {1: "open", 4: "closed", 5: "error", 6: "cancelled", 7: "closed"}.get(command.kind, lane.status)
        if lane.ended:
            lane.end_reason, lane.error = command.end_reason, command.error
        stream.finished = stream.finished or command.kind == 7
