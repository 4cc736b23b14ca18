"""Model: reports of messages, their limits, and their dismissal by the moderators of a chat."""

from tests.channel import model_legacy
from tests.channel.model_calls import Calls
from tests.channel.model_state import DENIED, EVERYTHING, OK, REFUSED, REPORT, Channel
from wukong.channel import commands
from wukong.channel.legacy import shared_limits
from wukong.channel.messages.messages import ERASED
from wukong.channel.schema import replies
from wukong.channel.schema.effects import Message
from wukong.channel.schema.replies import Reply
from wukong.channel.users import reports


def _find(channel: Channel, seq: int) -> Message | None:
    return next((each.message for each in channel.kept(False) if each.message.message_seq == seq), None)


def _reporters(*channels: Channel) -> list[str]:
    return [uid for each in channels for some in each.complaints.values() for uid in some]


class Reports(Calls):
    def _on_ReportMessage(self, command: commands.ReportMessage) -> Reply:
        seq, uid, channel = command.seq, command.uid, self.channel(command.channel)
        if not command.on:
            return self._close_reports(channel, seq)
        if uid in channel.complaints.get(seq, ()):
            return Reply()
        if (reason := self._report_reason(command)) != OK:
            return Reply(reason)
        message = _find(channel, seq)
        message_id = 0 if message is None else message.message_id
        self.add_change_event(channel.id, "report", uid, seq, message_id, command.why, kind=REPORT)
        is_unerased = message and (not message.flags & ERASED or (message.revoker and message.client_msg_no))
        content = command.content if is_unerased and self.settings.format >= 10 else None
        if self.settings.format >= 11:
            copies = () if model_legacy.overlooks_copies(self) else channel.reported.get(seq, ())
            if content not in copies and len(copies) >= reports.MAX_REPORTED_CONTENTS:
                content = None
            if not command.check:
                channel.counted_reports.add((seq, uid))
            if message is not None and message.from_uid not in self.home(channel).moderators:
                channel.undismissed[seq] = channel.undismissed.get(seq, 0) + 1
        channel.complaints.setdefault(seq, {})[uid] = (self.now_ms, command.why, content)
        channel.undismissed.setdefault(seq, 0)
        if content is not None:
            channel.reported.setdefault(seq, set()).add(content)
        return Reply()

    def _report_reason(self, command: commands.ReportMessage) -> int:
        channel, uid = self.channel(command.channel), command.uid
        is_call = command.check and self.settings.format >= 10
        if is_call and self._is_stranger(command):
            return replies.NOT_A_MEMBER
        if is_call and (_find(channel, command.seq) is None or command.seq <= self.unseen_upto(channel, uid)):
            return replies.NOT_FOUND
        if self.settings.format >= 11:
            count = sum(other == uid for each in self.channels.values() for _, other in each.counted_reports)
            return OK if is_call or count < reports.MAX_OPEN_REPORTS_PER_USER else replies.TOO_MANY_REPORTS
        in_slot = _reporters(*self.channels.values())
        scopes = (in_slot, shared_limits.REPORTS_PER_SLOT), (_reporters(channel), shared_limits.REPORTS_PER_CHANNEL)
        for uids, limit in scopes if is_call else ():
            has_many = uids.count(uid) >= shared_limits.REPORTS_WHEN_CROWDED
            if len(uids) >= limit or (has_many and len(uids) >= limit // 2):
                return replies.TOO_MANY_REPORTS
        return REFUSED if len(in_slot) >= shared_limits.REPORTS_PER_SLOT else OK

    def _close_reports(self, channel: Channel, seq: int) -> Reply:
        if not (left := channel.complaints.get(seq)):
            return Reply()
        for uid in sorted(left)[: reports.LIST_SLICE_ROWS if self.settings.format >= 11 else None]:
            del left[uid]
            channel.counted_reports.discard((seq, uid))
        channel.undismissed[seq] = min(channel.undismissed.get(seq, 0), len(left))
        if not left:
            channel.complaints.pop(seq, None)
            self.delete_copies(channel, seq)
        return Reply(message_seq=len(left))

    def delete_copies(self, channel: Channel, seq: int) -> None:
        if not model_legacy.overlooks_copies(self):
            channel.reported.pop(seq, None)

    def _on_DismissReports(self, command: commands.DismissReports) -> Reply:
        channel, uid = self.channel(command.channel), command.moderator
        home, unseen_upto = self.home(channel), self.unseen_upto(channel, uid)
        message, role_reason = _find(channel, command.seq), self.role_reason(home, uid)
        for is_refused, reason in (
            (not home.has_member(uid), replies.NOT_A_MEMBER),
            (unseen_upto == EVERYTHING or (message and command.seq <= unseen_upto), replies.NOT_FOUND),
            (role_reason != OK, role_reason),
            (uid in home.deny, DENIED),
            ("moderators_see_reports" not in home.rules, replies.REPORTS_OFF),
            (message is None, replies.NOT_FOUND),
            (message and message.from_uid in home.moderators, replies.TARGET_IS_MODERATOR),
        ):
            if is_refused:
                return Reply(reason)
        channel.undismissed[command.seq] = 0
        return Reply()
