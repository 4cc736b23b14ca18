"""Index of the channels of users, so that the requests of one app start scan the slots once.

node/chat_lists.py adds an entry when it reads the rows, and apply drops it when it writes one of them. So an entry
always has what the store has.
"""

from wukong.limits import USER_INDEX_BYTES
from wukong.util.sized_cache import SizedCache

# Memory for the objects of an entry, besides the bytes of its key and value.
_OVERHEAD_BYTES = 330
# The same for a key part in a set.
_PART_OVERHEAD_BYTES = 100


class ChatListIndex(SizedCache[bytes | bytearray]):
    """The channels of the users whose lists were read last. The slots of a node share it, and so its limit.

    Maps a uid to the key parts of the user's channels by slot. Encoded, they take a third of the memory. An empty value
    is the placeholder of `reserve`."""

    def __init__(self, limit_bytes: int = USER_INDEX_BYTES) -> None:
        super().__init__(limit_bytes, lambda uid, chats: _OVERHEAD_BYTES + len(uid) + len(chats))
        self.without_commands: set[bytes] = set()
        """The key parts of some channels that have no command messages. They may take half as much as the lists."""
        self._parts_bytes = 0

    def reserve(self, uid: bytes) -> bytes | bytearray:
        """Return a placeholder for a list that is read with pauses. It is the user's entry until the list changes."""
        if (placeholder := self.entries.get(uid)) is None:
            # Unlike empty bytes, each of these is a new object.
            self.put(uid, placeholder := bytearray())
        return placeholder

    def add_without_commands(self, parts: list[bytes]) -> None:
        """Remember channels whose heads have just shown no command messages. At the limit, the others are forgotten."""
        size_bytes = sum(map(len, parts)) + len(parts) * _PART_OVERHEAD_BYTES
        if self._parts_bytes + size_bytes > self.limit_bytes // 2:
            self._clear_parts()
        self._parts_bytes += size_bytes
        self.without_commands.update(parts)

    def clear(self) -> None:
        super().clear()
        self._clear_parts()

    def _clear_parts(self) -> None:
        self.without_commands.clear()
        self._parts_bytes = 0
