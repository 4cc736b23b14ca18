"""Model of edits, recalls, reactions, pins and the content epoch. The feeds follow from the messages."""

import msgspec

from tests.channel.model_state import ERASED, OK, Channel, Stored, as_sent
from tests.channel.model_threads import Threads
from wukong.channel import commands
from wukong.channel.messages import pins, reactions
from wukong.channel.schema.effects import Change, ChangedMessage, Message
from wukong.channel.schema.replies import Reply

NOT_FOUND, NOT_UPDATABLE, REQUEST_CONFLICT, VERSION_CONFLICT = 300, 301, 302, 303
TOO_MANY_REACTIONS, TOO_MANY_PINS = 304, 305
SYNC_ONCE, STREAMED = 4, 2


def _is_disbanded(channel: Channel) -> bool:
    info = (channel.parent or channel).info
    return info is not None and info.disband


class Changes(Threads):
    """The part of the model that changes stored messages."""

    def _change(self, channel: Channel, stored: Stored, content: Message, version: int, revoker: str = "") -> Reply:
        """Give a message new content and the version after this one, as the channel's newest change."""
        if content.flags & ERASED:
            channel.pins.pop(content.message_seq, None)
        self.note_new_payload(channel, stored, content.from_uid)
        channel.note_reply_change(content, self.now_ms)
        self._add_to_feed(channel, stored, content, Change(0, version + 1, self.now_ms, revoker))
        return Reply(OK, content.message_id, content.message_seq, self.now_ms, level=version + 1)

    def _add_to_feed(self, channel: Channel, stored: Stored, content: Message, change: Change) -> None:
        channel.change_count += 1
        channel.removed.discard(content.message_seq)
        if content.flags & ERASED and self.settings.format >= 10:
            channel.removed.add(content.message_seq)
        is_pinned = content.message_seq in channel.pins
        change = msgspec.structs.replace(change, number=channel.change_count, is_pinned=is_pinned)
        stored.message = ChangedMessage(*msgspec.structs.astuple(as_sent(content)), change)
        stored.changed_ms = self.now_ms
        stored.versions.append(stored.message)

    def _target(
        self, command: commands.EditMessage | commands.RecallMessage | commands.React | commands.PinMessage
    ) -> Stored | None:
        wanted = command.seq, command.message_id
        kept = self.channel(command.channel).kept(False)
        return next((each for each in kept if (each.message.message_seq, each.message.message_id) == wanted), None)

    def _on_EditMessage(self, command: commands.EditMessage) -> Reply:
        channel, stored = self.channel(command.channel), self._target(command)
        if stored is None or _is_disbanded(channel):
            return Reply(NOT_FOUND)
        message = stored.message
        if message.flags & (ERASED | SYNC_ONCE) or message.setting & STREAMED:
            return Reply(NOT_UPDATABLE)
        until_ms, digest, first = stored.requests.get(command.request_id, (0, b"", Reply()))
        if self.now_ms < until_ms:
            is_repeat = digest == command.digest
            answer = msgspec.structs.replace(first, message_id=message.message_id, duplicate=True)
            return answer if is_repeat else Reply(REQUEST_CONFLICT)
        if command.expected_version != message.version:
            return Reply(VERSION_CONFLICT)
        if refusal := self.change_refusal(command, stored):
            return refusal
        if command.check and self._edits_too_often(self.home(channel), command.uid):
            return Reply(90)
        content = msgspec.structs.replace(message, payload=command.payload)
        reply = self._change(channel, stored, content, message.version)
        self.note_new_mentions(channel, message, command.payload)
        until_ms = self.now_ms + self.settings.idempotency_retention_ms
        stored.requests[command.request_id] = until_ms, command.digest, reply
        self.add_change_event(channel.id, "edit", "", command.seq, command.message_id)
        self._effects.append(("changed", channel.id, stored.message))
        return reply

    def _edits_too_often(self, channel: Channel, uid: str) -> bool:
        if not channel.slow_mode_s or self.settings.format < 10 or self.is_system(uid) or self.is_bot(uid):
            return False
        edits = channel.last_edits.setdefault(uid, [])
        if edits and self.now_ms >= edits[0][0] + 1_000 * min(edits[0][1], channel.slow_mode_s):
            edits.clear()
        edits.append((self.now_ms, channel.slow_mode_s))
        return len(edits) > 3

    def _on_RecallMessage(self, command: commands.RecallMessage) -> Reply:
        channel, stored = self.channel(command.channel), self._target(command)
        if stored is None:
            return Reply(NOT_FOUND)
        message = stored.message
        if refusal := self.change_refusal(command, stored):
            return refusal
        is_final = self.settings.format >= 8
        if message.flags & ERASED and message.change is not None and (message.revoker or not is_final):
            return Reply(
                OK, message.message_id, command.seq, message.change.at_ms, level=message.version, duplicate=True
            )
        number = message.client_msg_no
        newest = {
            other.message.from_uid: other.message.message_seq
            for other in channel.kept(False)
            if other.message.client_msg_no == number and (False, other.message.message_seq) not in channel.unfindable
        }
        if not is_final and set(newest.values()) <= {command.seq}:
            self.message_streams.pop((channel.id, number), None)
        empty = {"flags": message.flags | ERASED, "setting": 0, "payload": b'{"type":0}', "topic": ""}
        revoker = "" if message.flags & ERASED and not is_final else command.uid
        reply = self._change(channel, stored, msgspec.structs.replace(message, **empty), message.version, revoker)
        self._effects.append(("changed", channel.id, stored.message))
        self.add_change_event(channel.id, "recall", command.uid, command.seq, command.message_id)
        if is_final:
            stored.reactions.clear()
            self.release_stream(channel, message)
        self.announce_ended_pin(channel, message, stored.message, command.uid)
        return reply

    def announce_ended_pin(self, channel: Channel, old: Message, now: Message, uid: str = "") -> None:
        if old.is_pinned and self.settings.format >= 8:
            self._effects.append(("extra", channel.id, "pin", now))
            self.add_change_event(channel.id, "unpin", uid, old.message_seq, old.message_id)

    def is_number_in_use(self, channel: Channel, number: str) -> bool:
        """Whether some sender's newest message with this client_msg_no still has its content."""
        found = [each.message for each in channel.kept(False) if each.message.client_msg_no == number]
        newest = {each.from_uid: each for each in found if (False, each.message_seq) not in channel.unfindable}
        return any(not each.flags & ERASED for each in newest.values())

    def release_stream(self, channel: Channel, message: Message) -> None:
        key = channel.id, message.client_msg_no
        stream = self.message_streams.get(key)
        if stream and (stream.message_id == message.message_id or not self.is_number_in_use(channel, key[1])):
            del self.message_streams[key]

    def _intact_target(self, command: commands.React | commands.PinMessage) -> Stored | Reply:
        stored = self._target(command)
        if stored is None or _is_disbanded(self.channel(command.channel)):
            return Reply(NOT_FOUND)
        return Reply(NOT_UPDATABLE) if stored.message.flags & ERASED else stored

    def _on_React(self, command: commands.React) -> Reply:
        channel, stored, uid = self.channel(command.channel), self._intact_target(command), command.uid
        target = self._target(command)
        if self.settings.format >= 8 and target and target.reactions.get(uid, ("",))[0] and not command.emoji:
            stored = target
        if isinstance(stored, Reply):
            return stored
        if refusal := self.change_refusal(command, stored):
            return refusal
        if command.emoji == stored.reactions.get(uid, ("",))[0]:
            return Reply(duplicate=True)
        removals = sorted((number, other) for other, (emoji, number, _) in stored.reactions.items() if not emoji)
        uncounted = {other for _, other in removals if self.settings.format >= 11}
        if len(stored.reactions.keys() - uncounted | {uid}) > reactions.MAX_REACTIONS_PER_MESSAGE:
            return Reply(TOO_MANY_REACTIONS)
        if len({*stored.reactions, uid}) > reactions.MAX_REACTIONS_PER_MESSAGE + reactions.SPARE_REACTION_ROWS:
            for number, other in removals[: reactions._DROPPED_AT_ONCE]:
                del stored.reactions[other]
                channel.dropped_reaction = max(channel.dropped_reaction, number)
        channel.reaction_count += 1
        stored.reactions[uid] = command.emoji, channel.reaction_count, self.now_ms
        self._effects.append(("extra", channel.id, "reaction", stored.message))
        self.add_change_event(channel.id, "reaction", uid, command.seq, command.message_id, command.emoji)
        return Reply()

    def _on_PinMessage(self, command: commands.PinMessage) -> Reply:
        channel, stored, seq = self.channel(command.channel), self._intact_target(command), command.seq
        if isinstance(stored, Reply):
            return stored
        if refusal := self.change_refusal(command, stored):
            return refusal
        if command.on == (seq in channel.pins):
            return Reply(duplicate=True)
        if command.on and len(channel.pins) >= pins.MAX_PINS_PER_CHANNEL:
            upto, moderators = self.unseen_upto(channel, command.uid), self.home(channel).moderators
            upto = max(upto, self.deleted_upto(channel, command.uid) if command.check else 0)
            protected = () if command.uid in moderators else moderators
            hidden = [each for each, (uid, _) in channel.pins.items() if each <= upto < seq and uid not in protected]
            if not hidden or self.settings.format < 11:
                return Reply(TOO_MANY_PINS)
            self._set_pin(channel, channel.chat[hidden[0] - 1], "", on=False)
        self._set_pin(channel, stored, command.uid, on=command.on)
        return Reply()

    def _set_pin(self, channel: Channel, stored: Stored, uid: str, *, on: bool) -> None:
        seq = stored.message.message_seq
        if on:
            channel.pins[seq] = uid, self.now_ms
        else:
            del channel.pins[seq]
        self._add_to_feed(channel, stored, stored.message, stored.message.change or Change())
        self._effects.append(("extra", channel.id, "pin", stored.message))
        self.add_change_event(channel.id, "pin" if on else "unpin", uid, seq, stored.message.message_id)

    def _on_RaiseContentEpoch(self, command: commands.RaiseContentEpoch) -> Reply:
        if command.previous == self.epoch:
            self.epoch = max(self.epoch + 1, self.now_ms)
        return Reply()
