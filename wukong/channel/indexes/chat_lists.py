"""Index of the channels of users, so that the requests of one app start scan the slots once.

node/chat_lists.py adds an entry when it reads the rows, and apply drops it when it writes one of them. So an entry
always has what the store has.
"""

from collections import OrderedDict

from wukong.limits import USER_INDEX_BYTES

# Memory for the objects of an entry, besides the bytes of its key and value.
_OVERHEAD_BYTES = 330


class ChatListIndex:
    """The channels of the users whose lists were read last. The slots of a node share it, and so its limit."""

    def __init__(self, limit_bytes: int = USER_INDEX_BYTES) -> None:
        self._limit_bytes = limit_bytes
        self.entries: OrderedDict[bytes, bytes] = OrderedDict()
        """Uid -> slot and key part of each of the user's channels. Encoded, they take a third of the memory."""
        self.size_bytes = 0

    def put(self, uid: bytes, chats: bytes) -> None:
        self.drop(uid)
        self.entries[uid] = chats
        self.size_bytes += _OVERHEAD_BYTES + len(uid) + len(chats)
        while self.size_bytes > self._limit_bytes:
            self.drop(next(iter(self.entries)))

    def drop(self, uid: bytes) -> None:
        if uid in self.entries:
            self.size_bytes -= _OVERHEAD_BYTES + len(uid) + len(self.entries.pop(uid))

    def clear(self) -> None:
        """Drop all entries, because a slot's rows were replaced."""
        self.entries.clear()
        self.size_bytes = 0
