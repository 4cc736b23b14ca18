"""Model: the moderators, the rules and the data of chats. model_calls.py judges users by them."""

import msgspec

from tests.channel.model_calls import Calls
from tests.channel.model_state import AGENT, DENIED, LIVE, OK, PERSON, REFUSED, TEMP
from tests.channel.model_users import Users
from wukong.channel import commands
from wukong.channel.schema import replies
from wukong.channel.schema.replies import Reply


class Roles(Calls, Users):
    """The commands of format 10 that the back end and moderators use to govern a chat."""

    def _on_SetModerators(self, command: commands.SetModerators) -> Reply:
        channel = self.channel(command.channel)
        if channel.id.type in (PERSON, AGENT):
            return Reply(REFUSED)
        if not command.on:
            channel.moderators -= set(command.uids)
        elif strangers := [uid for uid in command.uids if uid not in channel.members()]:
            return Reply(replies.TARGET_NOT_A_MEMBER, message_seq=command.uids.index(strangers[0]))
        else:
            channel.moderators |= set(command.uids)
        return Reply()

    def _on_SetChatRules(self, command: commands.SetChatRules) -> Reply:
        channel, named = self.channel(command.channel), msgspec.structs.asdict(command)
        del named["channel"]
        if self.settings.format < 11 or channel.id.type in (PERSON, AGENT):
            del named["moderators_see_reports"]
        if channel.id.type in (PERSON, AGENT) and any(value is True for value in named.values()):
            return Reply(REFUSED)
        if command.history_from_joining not in (None, "history_from_joining" in channel.rules):
            channel.history_rule_version += 1
        for name, value in named.items():
            if value is False or value == -1:
                channel.rules.pop(name, None)
            elif value is not None:
                channel.rules[name] = value
        return Reply()

    def _on_SetChatData(self, command: commands.SetChatData) -> Reply:
        if command.channel.type in (TEMP, LIVE):
            return Reply(REFUSED)
        self.channel(command.channel).set_data(command.data)
        return Reply()

    def _on_MuteAsModerator(self, command: commands.MuteAsModerator) -> Reply:
        channel, uid, end_ms = self.channel(command.channel), command.uid, self.now_ms + 1_000 * command.seconds
        binding_ms = 0
        if uid in channel.muted:
            binding_ms = channel.muted_by_moderators.get(uid, channel.muted[uid][1] or 1 << 63)
        role_reason = self.role_reason(channel, command.moderator)
        for is_refused, reason in (
            (not channel.has_member(command.moderator), replies.NOT_A_MEMBER),
            (role_reason != OK, role_reason),
            (command.moderator in channel.deny, DENIED),
            (uid in channel.moderators, replies.TARGET_IS_MODERATOR),
            (command.seconds and not channel.has_member(uid), replies.TARGET_NOT_A_MEMBER),
            (end_ms < binding_ms, replies.LONGER_RESTRICTION),
        ):
            if is_refused:
                return Reply(reason)
        since_ms, until_ms, *decision = channel.muted.get(uid, (0, 0))
        mute = commands.MuteInChannel(channel.id, uid, command.seconds > 0, end_ms, command.moderator)
        if self._on_MuteInChannel(mute).reason == REFUSED:
            return Reply(replies.TOO_MANY_MUTES)
        if command.seconds:
            if self.settings.format >= 11 and until_ms <= self.now_ms:
                binding_ms = 0
            elif self.settings.format >= 11 and binding_ms:
                channel.muted[uid] = since_ms, end_ms, *decision
            channel.muted_by_moderators[uid] = binding_ms
        return Reply()
