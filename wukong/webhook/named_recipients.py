"""Remembers whom msg.offline has lately named, because a user can miss one message in several ways."""

from typing import Final

from wukong.limits import MIB
from wukong.util.sized_cache import SizedCache

LIMIT_BYTES: Final = 8 * MIB
_MESSAGE_BYTES: Final = 200
_UID_BYTES: Final = 100

type _Named = tuple[list[str] | None, dict[str, int]]
"""Whom the first event has omitted, or None if that is unknown. And the id of the further event of each user."""


class NamedRecipients:
    """Only in the sender's memory, so a user can be named again after a change of the leader."""

    def __init__(self) -> None:
        self._messages: SizedCache[_Named] = SizedCache(LIMIT_BYTES, _size_of)

    def record_first_event(self, message_id: int, online: list[str]) -> None:
        self._messages.put(b"%d" % message_id, (online, {}))

    def claim(self, message_id: int, event_id: int, uids: list[str]) -> set[str]:
        """Record the users of a further event. Returns those of them whom another event names."""
        online, further = self._messages.entries.get(key := b"%d" % message_id, (None, {}))
        further = dict.fromkeys(uids, event_id) | further
        self._messages.put(key, (online, further))
        in_first = set() if online is None else set(uids).difference(online)
        return in_first.union(uid for uid in uids if further[uid] != event_id)


def _size_of(key: bytes, named: _Named) -> int:
    online, further = named
    return _MESSAGE_BYTES + (_UID_BYTES * (len(online or ()) + len(further)) if online or further else 0)
