"""Finds the channel that has the members, flags and rules of another: a thread's parent, or the channel itself."""

from wukong.channel.schema.formats import THREADS_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread, thread_of
from wukong.channel.schema.row_keys import channel_of_part, channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State


def thread_in(state: State, channel: ChannelId) -> Thread | None:
    """The parts of a thread's id. None for other channels, and in a format without threads."""
    thread = thread_of(channel)
    return thread if thread is not None and state.settings.format >= THREADS_FORMAT else None


def home_in(state: State, channel: ChannelId) -> ChannelId:
    """As `home_of`, for apply: in a format without threads, each channel is its own home."""
    thread = thread_in(state, channel)
    return channel if thread is None else thread.parent


def has_only_foreign_messages(head: Head | None) -> bool:
    """Whether the head under a thread's id is that of an ordinary channel, which a version without threads stored."""
    return head is not None and not head.root_seq and bool(head.last_seq or head.cmd_seq)


def home_head(state: State, part: bytes, head: Head) -> tuple[bytes, Head]:
    """The key part and the head that have a channel's flags and rules: for a thread with replies, its parent's."""
    if not head.root_seq or (thread := thread_of(channel_of_part(part))) is None:
        return part, head
    part = channel_part(thread.parent)
    return part, state.peek_head(part) or Head()
