"""Proposes a channel's flags for a request that keeps some of them.

PutChannel sets all flags, so the kept ones are read at the moment of each proposal. If one changes before the command
is applied, the guard hands the command back, and they are read again. See docs/design/state.md, "Kept flags".
"""

import asyncio
from functools import partial

from msgspec.structs import replace

from wukong.channel.commands import BAN_USER, MUTE_USER, Command, Guarded, PutChannel, RestrictUser
from wukong.channel.permissions import UserRestrictions, restrictions_of
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import PERSON
from wukong.errors import NotProposed
from wukong.node.node import Node
from wukong.node.proposals.guard import Submit, Wrap

Flags = frozenset[str]
"""Names of fields of ChannelInfo."""


class KeptFlags:
    """Adds the flags that a request keeps to its PutChannel."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._submitters: dict[Flags, Submit] = {}

    def submitter(self, channel: ChannelId, kept: Flags, omitted: Flags) -> Submit | None:
        """The function that proposes such a command. Requests share a write only if their functions are equal.

        kept: stay as they are. omitted: stay if /user/ban or /user/mute has set them."""
        if channel.type == PERSON and omitted:
            # Concurrent requests would overtake each other by renewing a restriction. No two partials are equal.
            return partial(self._submit_for_user, channel.id, kept, omitted)
        return self._submitters.setdefault(kept, partial(self._submit, kept)) if kept else None

    async def _submit(self, kept: Flags, slot: int, command: Command, wrap: Wrap | None) -> Reply | None:
        return await self._node.submit(slot, command, partial(self._add_flags, wrap, kept, frozenset()))

    async def _submit_for_user(
        self, uid: str, kept: Flags, omitted: Flags, slot: int, command: Command, wrap: Wrap | None
    ) -> Reply | None:
        """Propose a user's flags, and keep the ends of their ban and mute.

        PutChannel makes a timed restriction permanent, so another command follows it immediately and restores the end.
        They have the same guard, so none is applied after another change of the restriction."""
        terms = restrictions_of(self._node.states[slot], uid)
        renewals = [
            RestrictUser(uid, kind, on=True, until_ms=term.until_ms, by=term.by, why=term.why)
            for flag, kind, term in (("ban", BAN_USER, terms.ban), ("send_ban", MUTE_USER, terms.mute))
            if flag in omitted and term is not None and term.until_ms > self._node.now_ms
        ]
        add_flags = partial(self._add_flags, wrap, kept, omitted)
        if wrap is None or not renewals:
            return await self._node.submit(slot, command, add_flags)
        commands = [add_flags(command), *map(wrap, renewals)]
        if any(isinstance(each, Guarded) and not each.request for each in commands):
            # Without a request number, the first command would overtake the others.
            raise NotProposed("nothing was changed, because this node was delayed; try again")
        reply, *_ = await asyncio.gather(*(self._node.submit(slot, each) for each in commands))
        return reply

    def _add_flags(self, wrap: Wrap | None, kept: Flags, omitted: Flags, command: Command) -> Command:
        if isinstance(command, PutChannel) and command.info is not None:
            channel = command.channel
            state = self._node.state_of(channel.id)
            head = state.peek_head(channel_part(channel))
            flags = {flag for flag in kept if head is not None and getattr(head, flag)}
            terms = restrictions_of(state, channel.id) if channel.type == PERSON else UserRestrictions()
            for flag, term in (("ban", terms.ban), ("send_ban", terms.mute)):
                if term is not None and term.is_expired(self._node.now_ms):
                    flags.discard(flag)
                elif term is not None and term.is_decision and flag in omitted:
                    flags.add(flag)
            command = replace(command, info=replace(command.info, **dict.fromkeys(flags, True)))
        return command if wrap is None else wrap(command)
