"""Long member lists in format 1 (version 0.1), where one command replaces the members by all staged parts."""

from wukong.channel.lists.list_replacement import is_staging_complete, normalize_uids
from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import prefix_end, seq_part
from wukong.channel.state import State


def check_parts(state: State, part: bytes, staged: int, parts: int) -> bool:
    """Whether a reset may use its staged parts, and delete them if not. With `parts` 0 they are not counted."""
    if not parts or is_staging_complete(state, part, staged, parts):
        return True
    # Another reset has deleted or used the missing parts, so the others can never be used again.
    for kind in (row_keys.STAGED_ENTRY, row_keys.STAGED_PART):
        prefix = kind + part + seq_part(staged)
        for key, _ in state.scan(prefix, prefix_end(prefix)):
            state.delete(key)
    return False


def merge(state: State, part: bytes, staged: int, uids: list[str]) -> list[str]:
    """The staged uids followed by `uids`. Deletes the staged rows, also those that older resets have left behind."""
    prefix = row_keys.STAGED_ENTRY + part + seq_part(staged)
    found = []
    for key, _ in state.scan(row_keys.STAGED_ENTRY + part, prefix_end(prefix)):
        state.delete(key)
        if key.startswith(prefix):
            found.append(key[len(prefix) :].decode())
    for key, _ in state.scan(row_keys.STAGED_PART + part, prefix_end(row_keys.STAGED_PART + part + seq_part(staged))):
        state.delete(key)
    return normalize_uids([*found, *uids])
