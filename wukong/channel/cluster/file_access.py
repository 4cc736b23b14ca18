"""Who can download files: one row in slot 0, so that all nodes agree. Format 13.

The row is the secret of the files' keys. While it exists, files are private.
"""

from wukong.channel.commands import SetFileAccess
from wukong.channel.guards import subjects
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.state import State


def file_secret(state: State) -> bytes | None:
    """None if a file's URL is enough to download it."""
    return state.get(row_keys.FILE_SECRET)


@rule(SetFileAccess, bound=bounds.only_own_rows, subjects=lambda state, c: [subjects.value("file access")])
def set_file_access(state: State, command: SetFileAccess) -> Reply:
    """Make the files private, or open them. The first secret stays, because several nodes may propose one."""
    is_private = file_secret(state) is not None
    if command.secret and not is_private:
        state.put(row_keys.FILE_SECRET, command.secret)
    elif is_private and not command.secret:
        state.delete(row_keys.FILE_SECRET)
    return DONE
