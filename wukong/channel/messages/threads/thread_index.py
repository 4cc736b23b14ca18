"""The index of all threads that a chat has ever had, for work that visits each of them once. Format 16.

The feed can't serve such work: a reply moves its thread there, and a thread may have streams but no stored reply.
"""

from collections.abc import Callable, Iterator
from typing import Final

from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.row_keys import channel_of_part, channel_part
from wukong.channel.state import State, scan_page
from wukong.constants import TYPES_WITH_THREADS

PAGE_THREADS: Final = 128


def index_thread(state: State, thread: Thread) -> None:
    """Add a thread to the index of its chat. Like the thread's head, the entry is never deleted."""
    state.put(_prefix(thread.parent) + channel_part(thread.channel), b"")


def thread_pages(read_state: Callable[[], State], chat: ChannelId, start: bytes = b"") -> Iterator[list[ChannelId]]:
    """Yield a chat's threads in the order of their key parts, from `start` on. The caller may pause after each page.

    read_state: returns the present state of the chat's slot."""
    if chat.type not in TYPES_WITH_THREADS:
        return
    prefix = _prefix(chat)
    while True:
        rows, start = scan_page(read_state(), prefix, start, PAGE_THREADS)
        if rows:
            yield [channel_of_part(key.removeprefix(prefix)) for key, _ in rows]
        if not start:
            return


def _prefix(chat: ChannelId) -> bytes:
    return row_keys.CHANGES + channel_part(chat) + row_keys.THREAD_INDEX
