"""Stores the JSON object that a backend keeps with a chat, such as its name (docs/moderation.md). Format 10."""

from wukong.channel.commands import SetChatData
from wukong.channel.guards import subjects
from wukong.channel.members.read_positions import announce_chat_change
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import implicit_members
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.constants import TYPES_WITHOUT_CONVERSATIONS


def read_chat_data(state: State, part: bytes) -> bytes:
    """A chat's data as the back end has sent it; empty if it has none."""
    return state.get(row_keys.CHAT_DATA + part) or b""


@rule(
    SetChatData,
    bound=bounds.only_own_rows,
    subjects=lambda state, c: [
        subjects.value("data", c.channel),
        subjects.known_users(list(implicit_members(c.channel))),
    ],
    is_valid=lambda c: c.channel.type not in TYPES_WITHOUT_CONVERSATIONS,
)
def set_chat_data(state: State, command: SetChatData) -> Reply:
    """Replace or delete a chat's data, also before the channel is created."""
    part = channel_part(command.channel)
    if command.data == read_chat_data(state, part):
        return DONE
    if command.data:
        state.put(row_keys.CHAT_DATA + part, command.data)
    else:
        state.delete(row_keys.CHAT_DATA + part)
    head = state.head(part) or Head(created_ms=state.now_ms)
    head.data_version, head.updated_ms = head.data_version + 1, state.now_ms
    state.put_head(part, head)
    announce_chat_change(state, command.channel, None)
    return DONE
