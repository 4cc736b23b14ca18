"""Proposes a channel's flags for API version 3, where a channel stays disbanded and an omitted send ban is kept.

PutChannel sets all flags, so the kept ones are read at the moment of each proposal. If one changes before the command
is applied, the guard hands the command back, and they are read again. See docs/design/state.md, "Kept flags".
"""

import asyncio
from functools import partial

from msgspec.structs import replace

from wukong.channel.commands import MUTE_USER, Command, Guarded, PutChannel, RestrictUser
from wukong.channel.permissions import restrictions_of
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.users.send_bans import read_send_ban
from wukong.constants import PERSON
from wukong.errors import NotProposed
from wukong.node.node import Node
from wukong.node.proposals.guard import Submit, Wrap


class KeptFlags:
    """Adds the flags that a request keeps to its PutChannel."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def submitter(self, channel: ChannelId, *, keeps_send_ban: bool) -> Submit:
        """The function that proposes such a command. Requests share a write only if their functions are equal."""
        if not keeps_send_ban:
            return self._keep_disband
        if channel.type == PERSON:
            # Concurrent requests would overtake each other by renewing the mute. No two partials are equal.
            return partial(self._keep_mute, channel.id)
        return self._keep_send_ban

    async def _keep_disband(self, slot: int, command: Command, wrap: Wrap | None) -> Reply | None:
        return await self._node.submit(slot, command, partial(self._add_flags, wrap, False))

    async def _keep_send_ban(self, slot: int, command: Command, wrap: Wrap | None) -> Reply | None:
        return await self._node.submit(slot, command, partial(self._add_flags, wrap, True))

    async def _keep_mute(self, uid: str, slot: int, command: Command, wrap: Wrap | None) -> Reply | None:
        """Propose a user's flags, and keep the end of their mute.

        PutChannel makes a timed mute permanent, so a second command follows it immediately and restores the end. Both
        have the same guard, so neither is applied after another change of the mute."""
        mute = restrictions_of(self._node.states[slot], uid).mute
        if wrap is None or mute is None or not mute.until_ms or mute.is_expired(self._node.now_ms):
            return await self._keep_send_ban(slot, command, wrap)
        flags = self._add_flags(wrap, True, command)
        renewal = wrap(RestrictUser(uid, MUTE_USER, on=True, until_ms=mute.until_ms, by=mute.by, why=mute.why))
        if isinstance(renewal, Guarded) and not renewal.request:
            # Without a request number, the first command would overtake the second.
            raise NotProposed("nothing was changed, because this node was delayed; try again")
        reply, _ = await asyncio.gather(self._node.submit(slot, flags), self._node.submit(slot, renewal))
        return reply

    def _add_flags(self, wrap: Wrap | None, keeps_send_ban: bool, command: Command) -> Command:
        if isinstance(command, PutChannel) and (info := command.info) is not None:
            state = self._node.state_of(command.channel.id)
            head = state.peek_head(channel_part(command.channel))
            if head is not None and head.disband:
                info = replace(info, disband=True)
            if keeps_send_ban:
                info = replace(info, send_ban=read_send_ban(state, command.channel, head, self._node.now_ms).on)
            command = replace(command, info=info)
        return command if wrap is None else wrap(command)
