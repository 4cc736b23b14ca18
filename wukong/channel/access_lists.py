"""Denylists and allowlists of channels and users."""

from wukong.channel import commands
from wukong.channel.commands import LIST_DENY, OP_ADD, OP_CLEAR, OP_REMOVE, OP_SET
from wukong.channel.copies import COPY_PAIR, pending_version, propagate
from wukong.channel.guards import subjects
from wukong.channel.guards.subjects import Subject
from wukong.channel.integrations.webhooks import add_block_event
from wukong.channel.legacy import conversations as legacy
from wukong.channel.lists.list_replacement import (
    is_staging_complete,
    normalize_uids,
    record_change,
    replacement_bound,
    start_replacement,
)
from wukong.channel.members import read_positions
from wukong.channel.members.members import put_or_delete_user
from wukong.channel.permissions import PAIR_ALLOWED, PAIR_DENIED, SYSTEM_ERROR
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import BlocksChanged
from wukong.channel.schema.formats import (
    BLOCKS_FORMAT,
    IN_APP_MODERATION_FORMAT,
    LIST_SLICES_FORMAT,
    READ_POSITIONS_FORMAT,
)
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head, encode
from wukong.channel.state import Rows, State
from wukong.constants import PERSON, TYPES_WITHOUT_CONVERSATIONS


def _update_bound(state: State, c: commands.UpdateList) -> Bound:
    kind = row_keys.DENYLIST if c.list_kind == LIST_DENY else row_keys.ALLOWLIST
    replaced = replacement_bound(state, kind, c.channel) if c.op in (OP_SET, OP_CLEAR) else NOTHING
    return bounds.users(c.channel, c.uids) + replaced


def list_subjects(state: State, c: commands.UpdateList) -> list[Subject]:
    """The subjects of a change of a denylist or allowlist."""
    name = "list", c.channel, c.list_kind
    if c.op == OP_REMOVE:
        return [subjects.items(c.uids, *name, operation=subjects.REMOVE)]
    if c.op != OP_ADD:
        return [subjects.value(*name), subjects.any_known_users()]
    # With channel type 1, the list belongs to the user with that id.
    return [subjects.items(c.uids, *name, operation=subjects.ADD), subjects.known_users([c.channel.id, *c.uids])]


@rule(commands.UpdateList, bound=_update_bound, subjects=list_subjects)
def update_list(state: State, command: commands.UpdateList) -> Reply:
    """Add, remove, replace or clear entries of a denylist or allowlist."""
    channel, which, op = command.channel, command.list_kind, command.op
    part = channel_part(channel)
    staged = command.staged if op == OP_SET and state.settings.format >= LIST_SLICES_FORMAT else 0
    if staged and not is_staging_complete(state, part, staged, command.parts):
        return Reply(SYSTEM_ERROR)
    head = state.head(part)
    if head is None:
        head = Head(created_ms=state.now_ms, updated_ms=state.now_ms)
    uids = normalize_uids(command.uids)
    key = (row_keys.DENYLIST if which == LIST_DENY else row_keys.ALLOWLIST) + part
    rows: Rows = []
    if op in (OP_SET, OP_CLEAR):
        found = start_replacement(state, key, uids, staged=staged)
        if found is None:
            state.put_head(part, head)
            return Reply()
        rows = found
    else:
        record_change(state, key, uids, listed=op == OP_ADD)
    version = change_list(state, channel, part, head, which, op, uids, rows)
    state.put_head(part, head)
    # An earlier, identical request may have made the change while its copies are still on their way. The caller then
    # waits for those.
    return Reply(version=version or (pending_version(state) if channel.type == PERSON else 0))


def change_list(
    state: State, channel: ChannelId, part: bytes, head: Head, which: int, op: int, uids: list[str], rows: Rows
) -> int:
    """Write a change of a denylist or allowlist: add or remove `uids`, or replace `rows` by them.

    Returns the version of the copies for other slots, 0 for none."""
    deny = which == LIST_DENY
    prefix = (row_keys.DENYLIST if deny else row_keys.ALLOWLIST) + part
    lifted = uids if op == OP_REMOVE else []
    listed = set(uids)
    for key, _ in rows:
        state.delete(key)
        if (uid := key[len(prefix) :].decode()) not in listed:
            lifted.append(uid)
    count = (head.denied if deny else head.allowed) - len(rows)
    keys = [prefix + uid.encode() for uid in uids] if op != OP_CLEAR else []
    times = encode((state.now_ms, state.now_ms))
    changed = {key for key, _ in rows}
    for key, row in zip(keys, state.get_many(keys), strict=True):
        if op == OP_REMOVE and row is not None:
            state.delete(key)
            count -= 1
            changed.add(key)
        elif op != OP_REMOVE and row is None:
            state.put(key, times)
            count += 1
            # An entry that a replacement has deleted above and now writes again has not changed.
            changed ^= {key}
    if deny:
        head.denied = count
    else:
        head.allowed = count
    changed_uids = [key[len(prefix) :].decode() for key in sorted(changed)] if deny else []
    if channel.type == PERSON:
        if changed_uids and state.settings.format >= BLOCKS_FORMAT:
            _announce_blocks(state, channel, changed_uids, set(lifted))
        version = _copy_to_pairs(state, channel.id, which, op, part, list(dict.fromkeys([*uids, *lifted])))
        if changed_uids and state.settings.format >= IN_APP_MODERATION_FORMAT:
            head.blocks_version = version if head.denied else 0
        return version
    if deny:
        read_positions.announce_chat_change(state, channel, changed_uids)
        if state.settings.format < READ_POSITIONS_FORMAT:
            legacy.change_denials(state, channel, head, op, uids, lifted, put_or_delete_user)
        elif channel.type not in TYPES_WITHOUT_CONVERSATIONS:
            legacy.restore_conversations(state, channel, head, lifted)
    return 0


def _announce_blocks(state: State, owner: ChannelId, uids: list[str], lifted: set[str]) -> None:
    """Notify a user's devices and the back end of the entries that the user's denylist has gained or lost."""
    state.effects.append(BlocksChanged(owner.id))
    for uid in uids:
        add_block_event(state, owner, uid, on=uid not in lifted)


def _copy_to_pairs(state: State, owner: str, which: int, op: int, part: bytes, uids: list[str]) -> int:
    """After a user's denylist or allowlist changed, copy each affected entry to the slot of that pair's chat.

    Returns the version of the copies."""
    version = 0
    for uid in uids:
        version = version or state.next_version()
        raw = uid.encode()
        denied = state.get(row_keys.DENYLIST + part + raw) is not None
        allowed = state.get(row_keys.ALLOWLIST + part + raw) is not None
        bits = (PAIR_DENIED if denied else 0) | (PAIR_ALLOWED if allowed else 0)
        # Allowing a user also creates the conversation of that user with the owner.
        chat = uid if which != LIST_DENY and op == OP_ADD and uid != owner else ""
        pair = person_id(owner, uid)
        propagate(state, version, pair, commands.PutCopy(COPY_PAIR, version, [pair, owner, chat], bytes((bits,))))
    return version
