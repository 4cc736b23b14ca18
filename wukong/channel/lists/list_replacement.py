"""Replaces long lists (members, denylist, allowlist) in slices, so that other commands need not wait.

A command that replaces or clears a list only stores the new entries. `ContinueReplacement` then processes the list in
the order of uids. Uids in both the old and the new list stay in it all the time. Uids added or removed meanwhile change
at once, and the replacement keeps that. A newer replacement supersedes the one in progress.
"""

from collections.abc import Iterable

from wukong.channel.commands import OP_CLEAR, OP_SET, PutChannel, RemoveAllMembers, StageMembers, UpdateList
from wukong.channel.lists import member_index
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import LIST_SLICES_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part, prefix_end, seq_part
from wukong.channel.schema.rows import Replacement
from wukong.channel.state import Rows, State, scan_slice
from wukong.limits import HOUR_MS, LIST_SLICE_ROWS

# Obsolete rows deleted at once.
_DELETED_PER_COMMAND = 2 * LIST_SLICE_ROWS
# Staged parts older than this were abandoned.
_STAGED_MS = HOUR_MS


@rule(
    StageMembers,
    bound=lambda state, c: bounds.users(c.channel, c.uids, rows_each=1),
    subjects=NoSubjects.CANNOT_UNDO,
)
def stage_members(state: State, command: StageMembers) -> Reply:
    """Store a part of a long list until a replacement uses it."""
    part = channel_part(command.channel)
    suffix = part + seq_part(command.staged)
    if any(
        _uses(state.replacements.get(kind + part), row_keys.STAGED_ENTRY + suffix)
        for kind in (row_keys.MEMBER, row_keys.DENYLIST, row_keys.ALLOWLIST)
    ):
        return Reply()  # its replacement has started
    for uid in normalize_uids(command.uids):
        state.put(row_keys.STAGED_ENTRY + suffix + uid.encode(), b"")
    if command.part:
        staged_at = seq_part(state.now_ms) if state.settings.format >= LIST_SLICES_FORMAT else b""
        state.put(row_keys.STAGED_PART + suffix + command.part.to_bytes(4, "big"), staged_at)
    return Reply()


def _uses(row: Replacement | None, prefix: bytes) -> bool:
    return row is not None and (row.new_prefix == prefix or prefix in row.obsolete_prefixes)


def normalize_uids(uids: list[str]) -> list[str]:
    """Remove blank and repeated uids, and keep the order."""
    return list(dict.fromkeys(uid for uid in uids if uid.strip()))


def is_staging_complete(state: State, part: bytes, staged: int, parts: int) -> bool:
    """Whether all parts 1 to `parts` of a long list, and no others, were uploaded with StageMembers."""
    prefix = row_keys.STAGED_PART + part + seq_part(staged)
    rows = state.scan(prefix, prefix_end(prefix), limit=parts + 1)
    return 0 < len(rows) == parts == int.from_bytes(rows[-1][0][-4:], "big")


def replacement_bound(state: State, kind: bytes, channel: ChannelId) -> Bound:
    """Starting to replace a list: a short one is replaced at once, and the marks of staged parts are deleted."""
    part = channel_part(channel)
    has_slices = state.settings.format >= LIST_SLICES_FORMAT
    prefix = row_keys.PRESENT_MEMBER if _is_indexed(state, kind + part) else kind
    entries = bounds.stored_keys(state, prefix + part, LIST_SLICE_ROWS if has_slices else None)
    if not has_slices:
        entries += bounds.stored_keys(state, row_keys.STAGED_ENTRY + part)
    progress = bounds.stored_row(state, row_keys.REPLACEMENT + kind + part)
    return entries * bounds.USER_ROWS + bounds.stored_keys(state, row_keys.STAGED_PART + part) * 2 + progress


def start_replacement(
    state: State, key: bytes, uids: list[str], *, staged: int = 0, create_conversations: bool = True
) -> Rows | None:
    """Start replacing or clearing a member list, denylist or allowlist: in slices if long, else left to the caller.

    The new list consists of `uids` and the staged uids. Returns the list's present rows if it is short enough for
    the caller to replace it at once, else None.

    key is the prefix of the list's rows."""
    if state.settings.format < LIST_SLICES_FORMAT:
        return state.scan(key, prefix_end(key))
    running = state.replacements.get(key)
    if not staged and running is None and len(uids) <= LIST_SLICE_ROWS:
        rows, is_long = scan_list(state, key, b"", LIST_SLICE_ROWS + 1)
        if not is_long:
            return rows
    part, number = key[1:], 0
    old: list[bytes] = []
    if running is not None:
        number = running.number + 1
        old = running.obsolete_prefixes + [running.new_prefix] * bool(running.new_prefix)
    new_prefix = (
        row_keys.STAGED_ENTRY + part + seq_part(staged)
        if staged
        else row_keys.REPLACEMENT_ENTRY + key + seq_part(number)
    )
    for uid in uids:
        state.put(new_prefix + uid.encode(), b"")
    marks = state.scan(row_keys.STAGED_PART + part, prefix_end(row_keys.STAGED_PART + part))
    abandoned = {
        mark[1:-4] for mark, staged_at in marks if state.now_ms - int.from_bytes(staged_at, "big") > _STAGED_MS
    }
    for mark, _ in marks:
        used = row_keys.STAGED_ENTRY + mark[1:-4]
        if used == new_prefix or mark[1:-4] in abandoned:
            state.delete(mark)
            if used not in (new_prefix, *old):
                old.append(used)
    state.put_replacement(key, Replacement(new_prefix, number, create_conversations, old))
    return None


def _is_indexed(state: State, key: bytes) -> bool:
    """Whether a list has a complete index. Only members need one, because other lists keep no former entries."""
    return key[:1] == row_keys.MEMBER and member_index.is_complete(state, key[1:])


def scan_list(state: State, key: bytes, start: bytes, limit: int) -> tuple[Rows, bool]:
    """A slice of a list's rows from the uid `start` on, and whether more may follow."""
    if _is_indexed(state, key):
        return member_index.scan_members(state, key[1:], start, limit)
    return scan_slice(state, key + start, prefix_end(key), limit)


def is_being_replaced(state: State, key: bytes) -> bool:
    """Whether the list with this key prefix has slices that a replacement has yet to process."""
    row = state.replacements.get(key)
    return row is not None and bool(row.new_prefix)


def record_change(state: State, key: bytes, uids: Iterable[str], *, listed: bool) -> None:
    """Record single additions or removals during a list's replacement, so that the replacement keeps them."""
    row = state.replacements.get(key)
    if row is not None and row.new_prefix:
        for uid in uids:
            if listed:
                state.put(row.new_prefix + uid.encode(), b"")
            else:
                state.delete(row.new_prefix + uid.encode())


def will_be_allowed(state: State, part: bytes, uid: str) -> bool:
    """Whether a sender who is missing from an allowlist passes because its pending replacement has them or is empty."""
    row = state.replacements.get(row_keys.ALLOWLIST + part)
    return (
        row is not None
        and bool(row.new_prefix)
        and (
            state.get(row.new_prefix + uid.encode()) is not None
            or not state.scan(row.new_prefix, prefix_end(row.new_prefix), limit=1)
        )
    )


def next_slice(state: State, key: bytes, row: Replacement) -> tuple[Rows, list[str]]:
    """Advance a list replacement by one slice: returns the old list's next rows and the new uids in that range."""
    # Entries of a denylist or a person's list cost twice as much: they change conversations or are copied.
    limit = LIST_SLICE_ROWS if key[:1] == row_keys.MEMBER else LIST_SLICE_ROWS // 2
    start = row.cursor + b"\x00" if row.cursor else b""
    rows, has_more = scan_list(state, key, start, limit)
    new_rows, has_more_new = scan_slice(state, row.new_prefix + start, prefix_end(row.new_prefix), limit)
    size, kept_size = len(key), len(row.new_prefix)
    ends = [rows[-1][0][size:]] if has_more else []
    ends += [new_rows[-1][0][kept_size:]] if has_more_new else []
    if ends:
        row.cursor = end = min(ends)
        rows = [each for each in rows if each[0][size:] <= end]
        new_rows = [each for each in new_rows if each[0][kept_size:] <= end]
    else:
        row.obsolete_prefixes.append(row.new_prefix)
        row.new_prefix = row.cursor = b""
    return rows, [uid[kept_size:].decode() for uid, _ in new_rows]


def delete_obsolete_rows(state: State, row: Replacement) -> None:
    """Delete a batch of the temporary rows that a finished or superseded list replacement left behind."""
    remaining = _DELETED_PER_COMMAND
    while row.obsolete_prefixes and remaining:
        prefix = row.obsolete_prefixes[-1]
        rows, has_more = scan_slice(state, prefix + row.cursor, prefix_end(prefix), remaining)
        for key, _ in rows:
            state.delete(key)
        remaining = 0 if has_more else remaining - len(rows)
        if remaining:
            row.obsolete_prefixes.pop()
        row.cursor = rows[-1][0][len(prefix) :] if not remaining else b""


def replaced_list_key(command: object) -> bytes | None:
    """Key prefix of the list that a command replaces or clears, or None. The API waits for its last slice."""
    match command:
        case PutChannel(reset=True) | RemoveAllMembers():
            return row_keys.MEMBER + channel_part(command.channel)
        case UpdateList(op=op) if op in (OP_SET, OP_CLEAR):
            return (row_keys.ALLOWLIST if command.list_kind else row_keys.DENYLIST) + channel_part(command.channel)
    return None
