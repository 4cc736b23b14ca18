"""The context of a running call: its user, and where it came from."""

from collections.abc import Callable, Collection
from dataclasses import dataclass

from wukong.api.chats.actor import Actor, local_access, refuse_if_banned
from wukong.api.chats.operations import Chats
from wukong.api.chats.reader import ChatReader, Needs, open_chat
from wukong.api.data.slots import Slots
from wukong.api.files.files import Files
from wukong.api.user_calls.fields import ChatFields, Fields
from wukong.channel.messages.changes import content_epoch
from wukong.channel.messages.views.access import Access, Action
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.blocks import has_blocked
from wukong.constants import WRITE_GRANTS
from wukong.errors import RequestRefused

ChatFilter = Callable[[str, int], bool]
"""Takes the id and type of a chat, as the user names it."""


def includes_grant(grants: Collection[str], grant: str) -> bool:
    """Whether a list of grants has this one, by its name or as a part of `write`."""
    return grant in grants or (grant in WRITE_GRANTS and "write" in grants)


@dataclass(slots=True)
class Call:
    """One call of a user."""

    chats: Chats
    files: Files
    actor: Actor
    grants: Collection[str]
    action: Action = Action.READ
    """The row of the table of permissions that judges the call."""
    is_searched: ChatFilter | None = None
    """The chats that a search covers; None for all. Filtering its pages instead would reveal the words of others."""

    @property
    def slots(self) -> Slots:
        return self.chats.slots

    @property
    def uid(self) -> str:
        return self.actor.uid

    @property
    def epoch(self) -> int:
        return content_epoch(self.slots.local_slot_state(0))

    def has_blocked(self, other: str) -> bool:
        """Whether the user has blocked another, by this node's state."""
        return has_blocked(self.slots.local_state(self.uid), self.uid, other)

    def has_grant(self, grant: str) -> bool:
        return includes_grant(self.grants, grant)

    def require_grant(self, grant: str, purpose: str) -> None:
        """Raise RequestRefused unless the call has a grant. purpose: what needs it, as the subject of a sentence."""
        if not self.has_grant(grant):
            names = f"{grant} or write" if grant in WRITE_GRANTS else grant
            advice = "; the operator has to add it to wukong.userCalls" if self.actor.is_over_connection else ""
            raise RequestRefused(f"{purpose} needs the grant {names}{advice}", status=403, error_code="not_granted")

    def channel_of(self, fields: ChatFields) -> ChannelId:
        return fields.channel(self.uid, self.slots.settings)

    async def check_user(self) -> None:
        """Raise RequestRefused if the user is banned."""
        await self.slots.catch_up([self.uid])
        refuse_if_banned(self.slots, self.uid)

    async def open_chat(self, fields: Fields, needs: Needs | None = None) -> ChatReader:
        """The reader of the chat that the call names. Raises RequestRefused if the user may not make the call there."""
        channel = fields.channel(self.uid, self.slots.settings)
        assert channel is not None
        return await open_chat(self.slots, channel, self.actor, self.action, needs=needs)

    def local_access(self, channel: ChannelId) -> Access:
        """The user's standing in a chat by this node's state, for calls that have caught up and checked for a ban."""
        return local_access(self.slots, channel, self.actor)
