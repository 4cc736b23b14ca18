"""Model: who may send, the permissions of users' own commands, and the switches of chats."""

from tests.channel.model_state import (
    AGENT,
    BAN,
    CUSTOMER_SERVICE,
    DENIED,
    DISBANDED,
    EVERYTHING,
    INFO,
    LIVE,
    NOT_ALLOWED,
    NOT_MEMBER,
    OK,
    PERSON,
    REFUSED,
    SEND_BAN,
    TEMP,
    VISITORS,
    Channel,
    ConversationState,
    ModelState,
    Stored,
)
from wukong.channel import commands
from wukong.channel.permissions import ONLY_MODERATORS_POST
from wukong.channel.schema import replies
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import MESSAGE_LOCKED, NOT_A_MEMBER, NOT_FOUND, NOT_THE_AUTHOR, Reply
from wukong.channel.schema.row_keys import channel_part, routed_digest
from wukong.channel.users import preferences
from wukong.constants import LOCKED

MessageCommand = commands.EditMessage | commands.RecallMessage | commands.React | commands.PinMessage
ChatCommand = commands.UpdateConversation | commands.MarkConversation | commands.SetChat


class Calls(ModelState):
    """The part of the model that judges users."""

    def permission(self, channel: Channel, uid: str, *, is_cmd: bool, trusted: bool, was_member: bool = False) -> int:
        if not trusted and self.follows_v3():
            return self.v3_permission(channel, uid, trusted=False, was_member=was_member)
        if not trusted and self._is_muted_everywhere(uid):
            return SEND_BAN
        info = channel.info
        if channel.id.type not in (CUSTOMER_SERVICE, INFO, VISITORS, AGENT) and info is not None and not is_cmd:
            if info.ban:
                return BAN
            if info.disband:
                return DISBANDED
            if info.send_ban and not trusted and not self.is_system(uid):
                return SEND_BAN
        if not trusted and self._is_muted_in(channel, uid):
            return SEND_BAN
        return self.sender_permission(channel, uid, trusted=trusted, was_member=was_member)

    def follows_v3(self) -> bool:
        return self.settings.api_version == 3 and self.settings.format >= 16

    def v3_permission(self, channel: Channel, uid: str, *, trusted: bool, was_member: bool = False) -> int:
        info, kind = channel.info or commands.ChannelInfo(), channel.id.type
        is_ordinary = not trusted and not self.is_system(uid)
        rows = [
            (self._is_muted_everywhere(uid), SEND_BAN),
            (info.disband, DISBANDED),
            (info.send_ban, SEND_BAN),
            (info.ban and is_ordinary and kind not in (CUSTOMER_SERVICE, INFO, VISITORS, AGENT), BAN),
            (self._is_muted_in(channel, uid), SEND_BAN),
            (is_ordinary and kind == 2 and not was_member and channel.info is None and not channel.members(), 5),
        ]
        refusal = next((reason for holds, reason in rows if holds), 0)
        return refusal or self.sender_permission(channel, uid, trusted=trusted, was_member=was_member)

    def _is_muted_everywhere(self, uid: str) -> bool:
        _, flags = self.send_banned.get(uid, (0, b"\0"))
        return bool(flags[0]) and not 0 < int.from_bytes(flags[1:]) <= self.now_ms

    def _is_muted_in(self, channel: Channel, uid: str) -> bool:
        return uid in channel.muted and not self.is_system(uid) and not 0 < channel.muted[uid][1] <= self.now_ms

    def answer_reason(self, channel_id: ChannelId, uid: str) -> int:
        """Judge the next part of a bot's streamed answer."""
        if self.settings.format < 11:
            return OK
        channel = self.home(self.channel(channel_id))
        reason = self.permission(channel, uid, is_cmd=False, trusted=False, was_member=True)
        return (
            reason if reason != OK or self.passes_rule(channel, "only_moderators_post", uid) else ONLY_MODERATORS_POST
        )

    def sender_permission(self, channel: Channel, uid: str, *, trusted: bool, was_member: bool = False) -> int:
        kind = channel.id.type
        rows = [
            (kind in (INFO, CUSTOMER_SERVICE), OK),
            (kind == AGENT and uid in channel.implicit(), OK),
            (kind == VISITORS and uid == channel.id.id, OK),
            (trusted, OK),
            (self.is_system(uid), OK),
        ]
        for holds, result in rows:
            if holds:
                return result
        if kind == PERSON:
            first, second = channel.id.id.split("@", 1)
            if uid not in (first, second):
                return NOT_MEMBER
            return self.person_permission(channel.id.id, uid, second if uid == first else first)
        if uid in channel.deny:
            return DENIED
        if uid not in channel.members() and not was_member:
            return NOT_MEMBER
        if channel.allow and uid not in channel.allow:
            work = self.replacements.get(b"a" + channel_part(channel.id))
            if work is None or work.new_uids is None or (work.new_uids and uid not in work.new_uids):
                return NOT_ALLOWED
        return OK

    def person_permission(self, pair: str, sender: str, receiver: str) -> int:
        _, denied, allowed = self.pairs.get((pair, receiver), (0, False, False))
        if self.is_system(receiver):
            return OK
        if denied:
            return DENIED
        allows_strangers = self.follows_v3() and self.strangers.get(routed_digest(receiver), (0, False))[1]
        if not self.settings.whitelist_off_of_person and not allowed and not allows_strangers:
            return NOT_ALLOWED
        return OK

    def _is_checked(self, command: MessageCommand | ChatCommand) -> bool:
        return command.check != commands.CHECK_NONE and self.settings.format >= 9

    def _is_stranger(self, command: MessageCommand | ChatCommand) -> bool:
        channel = self.home(self.channel(command.channel))
        is_vouched = command.check == commands.CHECK_VOUCHED and channel.id.type not in (PERSON, AGENT)
        return not is_vouched and not channel.has_member(command.uid)

    def change_refusal(self, command: MessageCommand, stored: Stored) -> Reply | None:
        """The refusal of a change that a back end could make."""
        reason = self._change_reason(command, stored) if self._is_checked(command) else OK
        return None if reason == OK else Reply(reason)

    def _change_reason(self, command: MessageCommand, stored: Stored) -> int:
        channel, uid = self.channel(command.channel), command.uid
        if self._is_stranger(command):
            return NOT_A_MEMBER
        is_of_former_holder = command.seq <= channel.forgotten_after.get(uid, 0)
        if command.seq <= self.unseen_upto(channel, uid):
            return NOT_FOUND
        channel = self.home(channel)
        if getattr(command, "as_moderator", False) and self.settings.format >= 10:
            return self._moderator_reason(command, stored)
        needs_author = isinstance(command, commands.EditMessage | commands.RecallMessage)
        if needs_author and (stored.message.from_uid != uid or is_of_former_holder):
            return NOT_THE_AUTHOR
        if needs_author and stored.message.flags & LOCKED:
            return MESSAGE_LOCKED
        if isinstance(command, commands.RecallMessage):
            if self._is_too_late_to_recall(channel, stored):
                return NOT_FOUND
            return OK if stored.message.revoker else self._age_reason(channel, "recall_s", stored)
        if isinstance(command, commands.React):
            is_post = command.emoji and command.is_text and self.settings.format >= 11
            if is_post and not self.passes_rule(channel, "only_moderators_post", uid):
                return replies.NOT_A_MODERATOR
            return self._sending_reason(channel, uid) if command.emoji else OK
        is_edit = isinstance(command, commands.EditMessage)
        if not self.passes_rule(channel, "only_moderators_post" if is_edit else "only_moderators_pin", uid):
            return replies.NOT_A_MODERATOR
        reason = self._sending_reason(channel, uid)
        return self._age_reason(channel, "edit_s", stored) if is_edit and reason == OK else reason

    def stop_reason(self, command: commands.StopAnswer, question: Message) -> int:
        """Judge a user who stops the answer to a question."""
        channel, uid, seq = self.channel(command.channel), command.asker, question.message_seq
        if seq and channel.is_gone(False, seq):
            return NOT_FOUND
        home, unseen_upto = self.home(channel), self.unseen_upto(channel, uid)
        is_vouched = command.check == commands.CHECK_VOUCHED and home.id.type not in (PERSON, AGENT)
        if not is_vouched and not home.has_member(uid):
            return NOT_A_MEMBER
        if 0 < seq <= unseen_upto or unseen_upto == EVERYTHING:
            return NOT_FOUND
        is_of_former_holder = seq <= channel.forgotten_after.get(uid, -1)
        return NOT_THE_AUTHOR if question.from_uid != uid or is_of_former_holder else OK

    def _age_reason(self, channel: Channel, rule: str, stored: Stored) -> int:
        if rule not in channel.rules:
            return OK
        is_in_time = channel.rules[rule] and self.now_ms < (stored.message.timestamp + channel.rules[rule]) * 1000
        return OK if is_in_time else replies.TIME_LIMIT_PASSED

    def role_reason(self, channel: Channel, uid: str) -> int:
        if channel.id.type in (PERSON, AGENT):
            return replies.NOT_ALLOWED
        return OK if uid in channel.moderators else replies.NOT_A_MODERATOR

    def _moderator_reason(self, command: MessageCommand, stored: Stored) -> int:
        channel, uid = self.home(self.channel(command.channel)), command.uid
        if (reason := self.role_reason(channel, uid)) != OK:
            return reason
        if isinstance(command, commands.PinMessage):
            return self._sending_reason(channel, uid)
        if uid in channel.deny:
            return DENIED
        if self._is_too_late_to_recall(channel, stored):
            return NOT_FOUND
        if stored.message.from_uid == uid:
            return MESSAGE_LOCKED if stored.message.flags & LOCKED else OK
        return replies.TARGET_IS_MODERATOR if stored.message.from_uid in channel.moderators else OK

    def _is_too_late_to_recall(self, channel: Channel, stored: Stored) -> bool:
        is_disbanded = channel.info is not None and channel.info.disband
        return is_disbanded and self.settings.format >= 16 and not stored.message.revoker

    def _sending_reason(self, channel: Channel, uid: str) -> int:
        reason = self.permission(channel, uid, is_cmd=False, trusted=False, was_member=True)
        if reason == OK and not self.is_system(uid) and self._is_denied(channel, uid):
            return DENIED
        return NOT_FOUND if reason == DISBANDED else reason

    def _is_denied(self, channel: Channel, uid: str) -> bool:
        if channel.id.type != PERSON:
            return uid in channel.deny
        return self.pairs.get((channel.id.id, self._peer(channel, uid)), (0, False, False))[1]

    def _peer(self, channel: Channel, uid: str) -> str:
        return next((other for other in channel.implicit() if other != uid), uid)

    def is_listed(self, channel: Channel, uid: str) -> bool:
        return self._list_reason(channel, uid) == OK

    def _list_reason(self, channel: Channel, uid: str) -> int:
        kind, is_subscriber = channel.id.type, uid in channel.members()
        conversation = channel.conversations.get(uid, ConversationState(exists=False))
        is_new_holder = uid in channel.forgotten and uid not in channel.conversations
        exists = conversation.exists or (kind in (VISITORS, AGENT) and not is_subscriber and not is_new_holder)
        # Messages give the system account no row.
        exists = exists and (uid != self.settings.system_uid or uid in channel.conversations)
        is_shown = conversation.deleted < len(channel.chat) or (
            not channel.chat and is_subscriber and uid not in channel.deleted_empty_by
        )
        if kind in (TEMP, LIVE) or not (channel.has_member(uid) and exists and is_shown):
            return replies.NOT_ALLOWED
        return DENIED if kind not in (PERSON, AGENT) and uid in channel.deny else OK

    def reader_refusal(self, command: commands.UpdateConversation | commands.MarkConversation) -> Reply | None:
        """The reply to a user's own read mark, if that stores nothing."""
        channel = self.channel(command.channel)
        if not self._is_checked(command):
            return None
        if not channel.has_member(command.uid):
            return Reply(NOT_A_MEMBER if self._is_stranger(command) else OK)
        if self.is_listed(channel, command.uid):
            channel.conversations.setdefault(command.uid, ConversationState()).exists = True
        return None

    def _on_SetChat(self, command: commands.SetChat) -> Reply:
        named = command.switches if self.settings.format >= 10 else []
        if len(named) > preferences.MAX_CHAT_SWITCHES or any(not 1 <= len(name.encode()) <= 32 for name, _ in named):
            return Reply(REFUSED)
        channel, uid = self.channel(command.channel), command.uid
        if self._is_checked(command):
            reason = NOT_A_MEMBER if self._is_stranger(command) else self._list_reason(channel, uid)
            if reason != OK:
                return Reply(reason)
        conversation = channel.conversations.get(uid)
        is_forgotten = conversation is None and uid in channel.forgotten_after and uid not in channel.members()
        has_chat = (channel.has_member(uid) and not is_forgotten) or (conversation is not None and conversation.exists)
        if not has_chat or channel.id.type in (TEMP, LIVE):
            return Reply(NOT_FOUND)
        before = after = channel.switches.get(uid, set())
        for name, is_on in (("muted", command.muted), ("pinned", command.pinned), *named):
            after = after if is_on is None else after | {name} if is_on else after - {name}
        if after == before:
            return Reply(duplicate=True)
        if len(after - {"muted", "pinned"}) > preferences.MAX_CHAT_SWITCHES:
            return Reply(REFUSED)
        channel.switches[uid] = after
        if "muted" in before ^ after:
            channel.mute_toggles.setdefault(uid, []).append(len(self.events))
        last = len(channel.chat) if uid in channel.forgotten else 0
        channel.conversations.setdefault(uid, ConversationState(last, last, exists=False))
        return Reply()
