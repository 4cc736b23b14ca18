"""Finds a thread's root, the message that it answers. Format 16."""

from typing import Final

from wukong.channel.messages.messages import message_by_id
from wukong.channel.messages.threads.thread_index import index_thread
from wukong.channel.schema.ids import Thread
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State

HIDDEN_SEQ: Final = 1 << 52
"""The first seq of a thread for a user for whom its root does not exist."""


def root_seq_of(state: State, thread: Thread, head: Head | None) -> int:
    """The seq of a thread's root in the parent, or 0 if there has been no such message. head: the thread's."""
    if head is not None and head.root_seq:
        return head.root_seq
    root = message_by_id(state, channel_part(thread.parent), thread.root_id)
    return 0 if root is None else root.message_seq


def begin_thread(state: State, thread: Thread, head: Head, root_seq: int) -> None:
    """Make a head that of a thread, before its first reply is stored. Later calls change nothing."""
    if not head.root_seq:
        head.root_seq, head.foreign_seq = root_seq, head.last_seq
        index_thread(state, thread)


def seq_before_replies(head: Head | None) -> int:
    """The last message that a version without threads has stored under a thread's id, or 0."""
    if head is None:
        return 0
    return head.foreign_seq if head.root_seq else head.last_seq
