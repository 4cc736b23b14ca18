"""The rule of every command. Importing this module fails if a command has none.

Each rule is declared with `@rule` in the module of its subject. That of `Guarded` is here: it runs the others.
"""

from typing import Final

# Importing a module declares its rules.
# ruff: noqa: F401
from wukong.channel import access_lists, copies, list_slices
from wukong.channel.cluster import file_access, file_store, installation, last_backup, nodes
from wukong.channel.commands import Command, Guarded
from wukong.channel.guards import records
from wukong.channel.guards.subjects import Subject
from wukong.channel.integrations import bots, dead_letters, plugins, webhooks
from wukong.channel.legacy import recent_changes
from wukong.channel.lists import list_replacement
from wukong.channel.members import (
    chat_data,
    chat_rules,
    members,
    slow_mode,
    temporary_members,
)
from wukong.channel.messages import (
    answer_control,
    bot_answers,
    changes,
    edits,
    imports,
    pins,
    reactions,
    sending,
    streams,
)
from wukong.channel.messages.deletion import erasure_records, files, restoring, retention
from wukong.channel.messages.files import uploads
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.rules.bounds import NOTHING, Bound, own_rows
from wukong.channel.rules.registry import NoSubjects, rule, rules_of
from wukong.channel.schema.formats import CHANGE_RECORDS_FORMAT
from wukong.channel.schema.replies import Reply
from wukong.channel.state import State
from wukong.channel.users import (
    ack_positions,
    blocks,
    command_messages,
    conversations,
    daily_limits,
    download_keys,
    forgetting,
    moderation,
    moderators,
    preferences,
    presence,
    reminders,
    reports,
    thread_marks,
    upload_quota,
)
from wukong.limits import KIB

REFUSED: Final = Reply(SYSTEM_ERROR)
"""The reply to a command that is invalid, or newer than the slot's format."""

RECORD_BOUND: Final = Bound(2, 32 * KIB)
"""What the guard writes, without the rows that it tidies up: its summary, and a record with up to 3,100 keys."""


def is_valid(command: Command) -> bool:
    """Whether a command's values fit into rows, keys and packets."""
    return RULES[type(command)].is_valid(command)


def subjects_of(state: State, command: Command) -> list[Subject]:
    """The subjects of a command. Empty for messages, and for commands whose order does not matter."""
    subjects = RULES[type(command)].subjects
    return [] if isinstance(subjects, NoSubjects) else subjects(state, command)


def keys_of(command: Command) -> list[bytes]:
    """The keys of the rows to prefetch for a command, which may be invalid."""
    if isinstance(command, Guarded):
        command = command.command
    keys = RULES[type(command)].keys
    return keys(command) if keys is not None and is_valid(command) else []


def bound_of(state: State, command: Command) -> Bound:
    """The most that a command writes if it is applied to this state."""
    if not is_valid(command):
        return NOTHING
    return _guarded_bound(state, command) if isinstance(command, Guarded) else _plain_bound(state, command)


def _plain_bound(state: State, command: Command) -> Bound:
    return own_rows(command) + RULES[type(command)].bound(state, command)


def _guarded_bound(state: State, guarded: Guarded) -> Bound:
    bound = _plain_bound(state, guarded.command)
    if state.settings.format >= CHANGE_RECORDS_FORMAT:
        return bound + RECORD_BOUND
    return bound + recent_changes.bound(subjects_of(state, guarded.command))


@rule(Guarded, bound=_guarded_bound, subjects=NoSubjects.NOT_FROM_REQUEST, is_valid=lambda c: is_valid(c.command))
def _apply_guarded(state: State, guarded: Guarded) -> Reply:
    command = guarded.command
    admit = records.admit if state.settings.format >= CHANGE_RECORDS_FORMAT else recent_changes.admit
    if (handed_back := admit(state, guarded, subjects_of(state, command))) is not None:
        return handed_back
    return RULES[type(command)].apply(state, command) if state.settings.format >= command.since_format else REFUSED


RULES: Final = rules_of(Command.__subclasses__())
