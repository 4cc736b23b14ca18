"""The cursor of the call `commands`, which a client keeps: the command messages that its program has received."""

from collections.abc import Iterable
from typing import Self

import msgspec

from wukong.constants import MESSAGE_ID_BASE_MS
from wukong.limits import MAX_SLOT_COUNT

_SLOT_SHIFT = 12
_TIME_SHIFT = 22


def id_at(time_ms: int) -> int:
    """The lowest message id of a unix millisecond."""
    return max(0, time_ms - MESSAGE_ID_BASE_MS) << _TIME_SHIFT


def slot_of_id(message_id: int) -> int:
    """The slot that has assigned a message id. Ids rise only within a slot."""
    return (message_id >> _SLOT_SHIFT) % MAX_SLOT_COUNT


class CommandCursor(msgspec.Struct, frozen=True):
    """A program gets the command messages after `since`, and has received those up to `last_ids`."""

    since: int
    """The highest message id at the program's first start."""
    wants_unread: bool = False
    """The program also gets the earlier ones that the user has not acknowledged."""
    last_ids: dict[int, int] = {}
    """By slot: the id of the last one that it has received."""

    def is_wanted(self, message_id: int) -> bool:
        """Whether an unacknowledged command message is for this program."""
        return self.wants_unread or message_id > self.since

    def lacks(self, message_id: int) -> bool:
        """Whether an unacknowledged command message is for this program, which has not received it."""
        return self.is_wanted(message_id) and message_id > self.last_ids.get(slot_of_id(message_id), 0)

    def covers(self, message_id: int) -> bool:
        """Whether the program has received an unacknowledged command message."""
        return self.is_wanted(message_id) and not self.lacks(message_id)

    def after(self, message_ids: Iterable[int]) -> Self:
        """The cursor once the program has received these messages, and all before them in their slots."""
        last_ids = dict(self.last_ids)
        for message_id in message_ids:
            slot = slot_of_id(message_id)
            last_ids[slot] = max(message_id, last_ids.get(slot, 0))
        return msgspec.structs.replace(self, last_ids=last_ids)
