"""A user's blocks: the denylist of the channel of type 1 whose id is their uid. The back end changes it as well."""

from collections.abc import Callable
from typing import Final

from wukong.channel.access_lists import list_subjects, update_list
from wukong.channel.commands import LIST_DENY, OP_ADD, OP_REMOVE, BlockUser, UpdateList
from wukong.channel.guards.subjects import Subject
from wukong.channel.lists.list_replacement import record_change
from wukong.channel.permissions import SUCCESS, is_system
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import IN_APP_MODERATION_FORMAT
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.replies import DONE, NOT_ALLOWED, TOO_MANY_BLOCKS, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.channel.users import daily_limits
from wukong.constants import AGENT, CUSTOMER_SERVICE, PERSON, VISITORS
from wukong.limits import MAX_BLOCKS_PER_USER

TYPES_NAMING_USERS: Final = (CUSTOMER_SERVICE, VISITORS, AGENT)


def has_blocked(state: State, uid: str, other: str) -> bool:
    """Whether a user has blocked another. state: the slot of `uid`."""
    return state.get(_prefix(uid) + other.encode()) is not None


def blocked_uids(state: State, uid: str) -> tuple[str, ...]:
    """The first MAX_BLOCKS_PER_USER users whom a user has blocked. state: the slot of `uid`."""
    head, prefix = state.peek_head(channel_part(ChannelId(PERSON, uid))), _prefix(uid)
    if head is None or not head.denied:
        return ()
    rows = state.scan(prefix, row_keys.prefix_end(prefix), limit=MAX_BLOCKS_PER_USER)
    return tuple(key[len(prefix) :].decode() for key, _ in rows)


def named_recipients(channel: ChannelId) -> tuple[str, ...]:
    """The users whom a channel's id names, but whose blocks are not copied to its slot as for a one-to-one chat."""
    return implicit_members(channel) if channel.type in TYPES_NAMING_USERS else ()


def is_blocked_in(state_of: Callable[[str], State], channel: ChannelId, uid: str) -> bool:
    """Whether one of a channel's `named_recipients` has blocked a user. It reads their slots, so apply cannot ask."""
    owners = [each for each in named_recipients(channel) if has_blocked(state_of(each), each, uid)]
    return any(may_be_blocked(state_of(each), each, uid) for each in owners)


def blocks_version(state: State, uid: str) -> int | None:
    """A number that changes with a user's blocks. None if they have none, or the format has no such number."""
    if state.settings.format < IN_APP_MODERATION_FORMAT:
        return None
    head = state.peek_head(channel_part(ChannelId(PERSON, uid)))
    return head.blocks_version if head is not None and head.denied else None


def may_be_blocked(state: State, uid: str, other: str) -> bool:
    """A block would not stop the messages of a system account."""
    return other != uid and not is_system(state, other)


def _prefix(uid: str) -> bytes:
    return row_keys.DENYLIST + channel_part(ChannelId(PERSON, uid))


def _as_update(c: BlockUser) -> UpdateList:
    return UpdateList(ChannelId(PERSON, c.uid), LIST_DENY, OP_ADD if c.on else OP_REMOVE, [c.other])


def _block_subjects(state: State, c: BlockUser) -> list[Subject]:
    return list_subjects(state, _as_update(c))


@rule(
    BlockUser,
    bound=lambda state, c: bounds.users(ChannelId(PERSON, c.uid), [c.other]),
    subjects=_block_subjects,
    is_valid=lambda c: bool(c.other.strip()),
)
def block_user(state: State, command: BlockUser) -> Reply:
    """Add a user to another's denylist within the limits for users, or remove them."""
    uid, other = command.uid, command.other
    if not has_blocked(state, uid, other):
        if not command.on:
            # Otherwise each made-up uid would leave a row in the slot of its chat, without any limit.
            record_change(state, _prefix(uid), [other], listed=False)
            return DONE
        if (reply := _admit_new_block(state, uid, other)).reason != SUCCESS:
            return reply
    return update_list(state, _as_update(command))


def _admit_new_block(state: State, uid: str, other: str) -> Reply:
    if not may_be_blocked(state, uid, other):
        return Reply(NOT_ALLOWED)
    head = state.head(channel_part(ChannelId(PERSON, uid)))
    if head is not None and head.denied >= MAX_BLOCKS_PER_USER:
        return Reply(TOO_MANY_BLOCKS)
    return daily_limits.count_use(state, daily_limits.BLOCKS, uid, daily_limits.digest_of(other))
