"""Turns the bounds of commands into limits: for packs and entries, for batches, and for what is refused."""

from collections.abc import Callable
from typing import Final

from wukong.channel.commands import (
    CloseSession,
    Command,
    Guarded,
    OpenSession,
    SendMessage,
    UpdateConversation,
)
from wukong.channel.messages.files.ids import FILE_MARKER
from wukong.channel.messages.mentions import MENTION_FIELD
from wukong.channel.messages.message_bounds import (
    message_insertion,
    message_removal,
    message_restoration,
)
from wukong.channel.messages.sending import bot_questions_bound
from wukong.channel.rule_table import bound_of, is_valid
from wukong.channel.rules.bounds import Bound
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.errors import TooMuchToWrite
from wukong.limits import KIB, MAX_BOT_COPIES_BYTES, MIB

ORDINARY: Final = Bound(48, 64 * KIB)
"""Commands within this bound have no load: limiting their number is enough."""
LOAD_LIMIT: Final = 4 * MIB
"""Load of a pack or a batch, unless a single command or item has more. A few milliseconds of work."""
_ROW_LOAD: Final = 4 * KIB
_FEW_BOTS: Final = 6
_FEW_SESSIONS: Final = 8
_SHORT_IDS_CHARS: Final = 160


def load_of(state: State, command: Command) -> int:
    """How far a command's bound exceeds that of an ordinary one, as one number in bytes."""
    if _is_usual(state, command):
        return 0
    bound = bound_of(state, command)
    return max(0, (bound.rows - ORDINARY.rows) * _ROW_LOAD, bound.size_bytes - ORDINARY.size_bytes)


def _is_usual(state: State, command: Command) -> bool:
    """Whether a command is a usual message, login, logout or read mark, which are too frequent to compute bounds."""
    if type(command) is SendMessage:
        # A plain message writes a small multiple of its own size, which packs limit anyway.
        is_indexed = MENTION_FIELD in command.payload or FILE_MARKER in command.payload
        return command.recipients is None and not is_indexed and len(state.bots) <= _FEW_BOTS
    if type(command) is OpenSession or type(command) is CloseSession:
        id_chars = len(command.uid) + (len(command.device_id) if type(command) is OpenSession else 0)
        return id_chars <= _SHORT_IDS_CHARS and state.sessions.counts.get(command.uid, 0) <= _FEW_SESSIONS
    if type(command) is Guarded and type(mark := command.command) is UpdateConversation:
        return len(mark.uid) + len(mark.channel.id) <= _SHORT_IDS_CHARS
    return False


def exceeds_limit(load: int, added: int, limit: int = LOAD_LIMIT) -> bool:
    """Whether a command or pack with the load `added` must wait for the next pack or entry."""
    return load > 0 and added > 0 and load + added > limit


def _first_batch(items: list[Message], bound_of_item: Callable[[Message], Bound]) -> list[Message]:
    """The first items, at least one, that one command can handle."""
    load = 0
    for count, item in enumerate(items):
        bound = bound_of_item(item)
        added = max(bound.rows * _ROW_LOAD, bound.size_bytes)
        if exceeds_limit(load, added):
            return items[:count]
        load += added
    return items


def first_removals(state: State, channel: ChannelId, messages: list[Message]) -> list[Message]:
    """The first stored messages that one command can delete or erase."""
    return _first_batch(messages, lambda message: message_removal(state, channel, message))


def first_imports(channel: ChannelId, messages: list[Message]) -> list[Message]:
    """The first messages of another server that one command can import."""
    return _first_batch(messages, lambda message: message_insertion(channel, message) + _carried(message))


def first_restores(state: State, channel: ChannelId, messages: list[Message]) -> list[Message]:
    """The first messages of a backup that one command can restore."""
    return _first_batch(messages, lambda message: message_restoration(state, channel, message) + _carried(message))


def _carried(message: Message) -> Bound:
    """A message inside a command, weighted so that a batch has at most 256 KiB in the log."""
    return Bound(0, LOAD_LIMIT // (256 * KIB) * len(encode(message)))


def refuse_if_oversized(state: State, command: Command) -> None:
    """Raise TooMuchToWrite for a message whose copies for bots would take too much space."""
    if type(command) is not SendMessage or not is_valid(command):
        return
    if (size := bot_questions_bound(state, command).size_bytes) > MAX_BOT_COPIES_BYTES:
        raise TooMuchToWrite(
            f"the copies of this message for the channel's bots would take {size} bytes; the limit is "
            f"{MAX_BOT_COPIES_BYTES}. Send a smaller payload, or send the message without no_persist"
        )
