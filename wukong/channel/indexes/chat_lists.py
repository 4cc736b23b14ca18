"""Index of the channels of users, so that the requests of one app start scan the slots once.

node/chat_lists.py adds an entry when it reads the rows, and apply drops it when it writes one of them. So an entry
always has what the store has.
"""

from wukong.limits import USER_INDEX_BYTES
from wukong.util.sized_cache import SizedCache

# Memory for the objects of an entry, besides the bytes of its key and value.
_OVERHEAD_BYTES = 330


class ChatListIndex(SizedCache[bytes]):
    """The channels of the users whose lists were read last. The slots of a node share it, and so its limit.

    Maps a uid to the slot and key part of each of the user's channels. Encoded, they take a third of the memory."""

    def __init__(self, limit_bytes: int = USER_INDEX_BYTES) -> None:
        super().__init__(limit_bytes, lambda uid, chats: _OVERHEAD_BYTES + len(uid) + len(chats))
