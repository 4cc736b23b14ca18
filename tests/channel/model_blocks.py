"""Model: a user's own blocks, and the daily limits."""

from tests.channel.model_members import Members
from tests.channel.model_state import ADD, DENY, OK, PERSON, REFUSED, REMOVE
from wukong.channel import commands
from wukong.channel.schema import replies
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.users import blocks, daily_limits
from wukong.channel.users.daily_limits import DailyLimit


class Blocks(Members):
    def recent_uses(self, limit: DailyLimit, uid: str) -> dict[bytes, int]:
        uses = self.daily_uses.get((limit.prefix, uid), {})
        return {digest: at_ms for digest, at_ms in uses.items() if self.now_ms < at_ms + daily_limits.DAY_MS}

    def _count(self, limit: DailyLimit, uid: str, digest: bytes) -> Reply:
        uses = self.recent_uses(limit, uid)
        if digest in uses:
            return Reply(duplicate=True)
        if len(uses) == limit.limit_count:
            return Reply(replies.DAILY_LIMIT, timestamp=min(uses.values()) + daily_limits.DAY_MS - self.now_ms)
        self.daily_uses[limit.prefix, uid] = uses | {digest: self.now_ms}
        return Reply()

    def _on_BlockUser(self, command: commands.BlockUser) -> Reply:
        uid, other, record = command.uid, command.other, ChannelId(PERSON, command.uid)
        if not other.strip():
            return Reply(REFUSED)
        listed = self.channel(record).deny
        if other not in listed and not command.on:
            self._record_change(b"d", record, [other], False)
            return Reply()
        if other not in listed:
            if other == uid or self.is_system(other):
                return Reply(replies.NOT_ALLOWED)
            if len(listed) >= blocks.MAX_BLOCKS_PER_USER:
                return Reply(replies.TOO_MANY_BLOCKS)
            if (reply := self._count(daily_limits.BLOCKS, uid, daily_limits.digest_of(other))).reason != OK:
                return reply
        return self._on_UpdateList(commands.UpdateList(record, DENY, ADD if command.on else REMOVE, [other]))

    def _on_CountReport(self, command: commands.CountReport) -> Reply:
        if command.on:
            return self._count(daily_limits.REPORTS, command.uid, command.digest)
        self.daily_uses.get((daily_limits.REPORTS.prefix, command.uid), {}).pop(command.digest, None)
        return Reply()
