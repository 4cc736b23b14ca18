"""Continues the replacement of a long member list, denylist or allowlist, one slice at a time."""

from wukong.channel import commands
from wukong.channel.access_lists import change_list
from wukong.channel.commands import LIST_ALLOW, LIST_DENY, OP_SET
from wukong.channel.lists.list_replacement import (
    delete_obsolete_rows,
    next_slice,
)
from wukong.channel.members.members import replace_members
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import read_channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.limits import LIST_SLICE_ROWS


def _slice_bound(state: State, c: commands.ContinueReplacement) -> Bound:
    entries = bounds.stored_slice(state, LIST_SLICE_ROWS) * 2 * bounds.USER_ROWS
    return entries + bounds.stored_row(state, row_keys.REPLACEMENT + c.key) * 2


@rule(commands.ContinueReplacement, bound=_slice_bound, subjects=NoSubjects.NOT_FROM_REQUEST)
def continue_replacement(state: State, command: commands.ContinueReplacement) -> Reply:
    """Process the next slice of a long list that is being replaced."""
    key = command.key
    row = state.replacements.get(key)
    if row is None:
        return Reply()
    version = 0
    if row.new_prefix:
        channel, part = read_channel_part(key, 1)[0], key[1:]
        head = state.head(part) or Head(created_ms=state.now_ms)
        rows, uids = next_slice(state, key, row)
        if key[:1] == row_keys.MEMBER:
            replace_members(state, channel, part, head, rows, uids, create_conversations=row.create_conversations)
        else:
            which = LIST_DENY if key[:1] == row_keys.DENYLIST else LIST_ALLOW
            version = change_list(state, channel, part, head, which, OP_SET, uids, rows)
        state.put_head(part, head)
    else:
        delete_obsolete_rows(state, row)
    state.put_replacement(key, row if row.new_prefix or row.obsolete_prefixes else None)
    return Reply(version=version)
