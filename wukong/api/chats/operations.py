"""The operations of one node that need more than its slots."""

from typing import NamedTuple

from wukong.api.chats.command_pages import CommandPages
from wukong.api.chats.conversation_changes import ConversationChanges
from wukong.api.chats.message_changes import MessageChanges
from wukong.api.data.slots import Slots
from wukong.api.data.text_search import TextSearch


class Chats(NamedTuple):
    """Routes, calls, plugins and the console reach a user's chats through these, and never through each other."""

    slots: Slots
    messages: MessageChanges
    conversations: ConversationChanges
    commands: CommandPages | None
    """None if the synchronization of command messages is off."""
    search: TextSearch
    list_limit_count: int
    """`conversation.userMaxCount`: the chats in a list without pages."""
