"""Finds the messages that a session misses between the end of its connection and its end in the log.

In that time, its user still counts as online, so the first msg.offline of a message omits them.
"""

import asyncio
from collections.abc import Callable, Container
from typing import Final

from wukong.channel.schema.effects import FanOut
from wukong.channel.schema.ids import ChannelId
from wukong.dispatch import recipients
from wukong.dispatch.session_registry import LocalSession

OTHER_SLOTS_S: Final = 0.25
"""How much later the leader of another slot may apply a session's end."""


class LeavingSessions:
    """The sessions of this process that have ended here, but not yet in the log."""

    def __init__(self) -> None:
        self.on_missed: Callable[[LocalSession, FanOut], None] | None = None
        """None while nobody needs to know."""
        self.has_other_slots = False
        self.by_uid: dict[str, dict[int, tuple[LocalSession, Container[ChannelId]]]] = {}

    def add(self, session: LocalSession, channels: Container[ChannelId]) -> None:
        """channels: those in whose audiences the session was."""
        if self.on_missed is not None:
            self.by_uid.setdefault(session.uid, {})[session.number] = session, channels

    def remove(self, uid: str, number: int) -> None:
        """Forget a session whose end the log has."""
        if self.has_other_slots:
            asyncio.get_running_loop().call_later(OTHER_SLOTS_S, self._remove, uid, number)
        else:
            self._remove(uid, number)

    def _remove(self, uid: str, number: int) -> None:
        if (sessions := self.by_uid.get(uid)) and sessions.pop(number, None) and not sessions:
            del self.by_uid[uid]

    def report(self, effect: FanOut) -> None:
        """Call `on_missed` for each session that would have received a stored message, or for a reply its chat's."""
        channel = effect.channel if effect.reach is None else effect.reach.parent
        explicit, by_uid = effect.message.recipients, self.by_uid
        if self.on_missed is None or not effect.message.message_seq:
            return
        named = by_uid.keys() & recipients.non_member_recipients(channel, explicit)
        for uid in by_uid if recipients.includes_members(channel, explicit) else named:
            for session, channels in by_uid[uid].values():
                if uid in named or channel in channels:
                    self.on_missed(session, effect)
