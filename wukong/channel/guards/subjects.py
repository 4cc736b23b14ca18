"""The subjects of commands: the values that a command sets, and that a later command could set differently."""

from collections.abc import Iterable
from hashlib import blake2b
from zlib import crc32

import msgspec

from wukong.channel.schema.formats import CHANGE_RECORDS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import encode
from wukong.channel.state import State

ITEMS_LIMIT_COUNT = 1_024
"""A command with more items counts as a change of the whole list."""

# Values of `Subject.operation`.
ADD, ADD_WITHOUT_CONVERSATION, ADD_TEMPORARILY, REMOVE = range(1, 5)


class Subject(msgspec.Struct, frozen=True, gc=False):
    """A value, such as a pin, or some items of a list, such as members. Ids are hashed, so that its size is bounded."""

    scope: int
    """Hash of the name of the value or list."""
    items: list[int] | None
    """Hashes of the items. None: the whole value or list."""
    is_changed: bool = True
    """False if the command only must not follow a change of the subject."""
    operation: int = 0
    """Not 0 if a node may propose commands with this operation in any order, as for adding members."""


class Keys(msgspec.Struct, frozen=True, gc=False):
    """The keys of some subjects in the guard's records. A value, an item, and "any item of a list" each have one."""

    changed: list[int]
    checked: list[int]
    """The values and items whose changes the command must not follow, and the lists of those items as a whole."""
    checked_lists: list[int]
    """The key "any item" of the lists that the command needs as a whole."""


def keys_of(subjects: list[Subject]) -> Keys:
    """The keys of a command's subjects. Rows contain them, so they never change."""
    keys = Keys([], [], [])
    for subject in subjects:
        whole, any_item, first_item = subject.scope, subject.scope + 1, subject.scope + 2
        keys.checked.append(whole)
        if subject.items is None:
            keys.checked_lists.append(any_item)
            changed = [whole]
        else:
            changed = [first_item + item for item in subject.items]
            keys.checked.extend(changed)
            changed.append(any_item)
        if subject.is_changed:
            keys.changed.extend(changed)
    return keys


def value(*name: object, is_changed: bool = True, operation: int = 0) -> Subject:
    """The subject that is a whole value or list. Rows contain the hash of its name, so a name never changes."""
    return Subject(_scope(name), None, is_changed, operation)


def items(listed: Iterable[str | int], *name: object, is_changed: bool = True, operation: int = 0) -> Subject:
    """The subject that is some items of the list with this name."""
    return Subject(_scope(name), _hashes(listed), is_changed, operation)


def flag(state: State, channel: ChannelId, name: str) -> Subject:
    """The subject that is one flag of a channel or a user. In formats 8 and 9, all flags are one value."""
    if state.settings.format < CHANGE_RECORDS_FORMAT:
        return value("flags", channel)
    return items([name], "flags", channel)


def joining(channel: ChannelId, uids: list[str], operation: int) -> list[Subject]:
    """The subjects of a command that adds members."""
    return [items(uids, "members", channel, operation=operation), known_users(uids)] if uids else []


def forgotten_user(uid: str) -> Subject:
    """The subject of the command that forgets a user."""
    return Subject(_FORGOTTEN_SCOPE, _hashes([uid]))


def known_users(uids: list[str]) -> Subject:
    """The subject of a command that gives users rows: they must not have been forgotten meanwhile."""
    return Subject(_FORGOTTEN_SCOPE, _hashes(uids), is_changed=False)


def any_known_users() -> Subject:
    """The same for a command that replaces a list. Most of its uids may have been staged, so it doesn't name them."""
    return Subject(_FORGOTTEN_SCOPE, None, is_changed=False)


def _scope(name: tuple[object, ...]) -> int:
    return int.from_bytes(blake2b(encode(name), digest_size=7).digest(), "big")


def _hashes(listed: Iterable[str | int]) -> list[int] | None:
    hashes = [crc32(str(item).encode()) for item in listed]
    return hashes if len(hashes) <= ITEMS_LIMIT_COUNT else None


_FORGOTTEN_SCOPE = _scope(("forgotten",))
