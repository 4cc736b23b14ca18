"""Hands a guarded command back if a later request may have changed what it sets (docs/design/state.md, "Guards").

Each applied command leaves a record with a key for each item that it has set, even if the item already had that value.
A command is overtaken by a record that has one of its keys or has expired, that is later in the log than `seen_index`,
and that the command's own node does not know to be from an earlier request.
"""

from wukong.channel.commands import Guarded
from wukong.channel.guards.subjects import Keys, Subject, keys_of
from wukong.channel.indexes.change_records import ChangeRecords, Expired, Record
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DEFERRED, OVERTAKEN, Reply
from wukong.channel.schema.row_keys import prefix_end, seq_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.limits import GUARD_RECORD_KEYS, GUARD_RECORD_MS

CLAIM_ENTRIES = 128
"""A claim ends after this many log entries, in case its request has ended."""
_AGED_PER_COMMAND = 4
_LEGACY_ROWS_PER_COMMAND = 4


def admit(state: State, guarded: Guarded, subjects: list[Subject]) -> Reply | None:
    """Record a guarded command as the newest change of its subjects, or return the reply that hands it back."""
    records, keys = state.change_records or _begin_records(state), keys_of(subjects)
    # A deferred command leaves no claim, so claims never wait for each other in a circle.
    if _is_deferred(state, records, guarded, keys):
        return Reply(DEFERRED)
    claimed = [-key for key in keys.checked + keys.checked_lists] if guarded.claims else []
    if _is_overtaken(state, records, guarded, keys):
        if claimed:
            _add(state, records, Record(state.index, state.now_ms, state.node, guarded.request, claimed, is_claim=True))
        return Reply(OVERTAKEN)
    _add(state, records, Record(state.index, state.now_ms, state.node, guarded.request, keys.changed + claimed))
    return None


def _is_overtaken(state: State, records: ChangeRecords, guarded: Guarded, keys: Keys) -> bool:
    seen, expired, newest = guarded.seen_index, records.expired, records.newest
    if expired.other_index > seen or (expired.index > seen and not _is_earlier(expired, state, guarded)):
        return True
    if not records.queue or records.queue[-1].index <= seen:
        return False
    # The newest record of a key is enough. If it is from an earlier request of the same node, it has passed this check
    # with an index that was no higher.
    for key in keys.checked:
        if key in newest and newest[key].index > seen and not _is_earlier(newest[key], state, guarded):
            return True
    # That does not hold for a list, whose items are not checked against each other.
    return any(newest[key].index > seen for key in keys.checked_lists if key in newest)


def _is_earlier(change: Record | Expired, state: State, guarded: Guarded) -> bool:
    """Whether the command's own node had received the request of a change while the command's caller still waited."""
    return change.node == state.node and 0 < change.request <= guarded.request


def _is_deferred(state: State, records: ChangeRecords, guarded: Guarded, keys: Keys) -> bool:
    """Whether the command would overtake one that has a claim. The claims of a node do not defer each other."""
    for key in keys.changed:
        claim = records.newest.get(-key)
        if claim is None or not claim.is_claim or state.index > claim.index + CLAIM_ENTRIES:
            continue
        if not guarded.claims or claim.node != state.node:
            return True
    return False


def _add(state: State, records: ChangeRecords, record: Record) -> None:
    """Store a record, and delete the oldest ones as far as the limits require."""
    expired, queue = records.expired, records.queue
    state.put(row_keys.CHANGE_RECORD + seq_part(expired.count + len(queue)), encode(record))
    records.append(record)
    first, keys_limit = expired.count, GUARD_RECORD_KEYS * state.settings.slot_share
    # A record may also be from the future, after a wrong clock has been corrected.
    while records.weight > keys_limit or (
        abs(state.now_ms - queue[0].at_ms) > GUARD_RECORD_MS and expired.count < first + _AGED_PER_COMMAND
    ):
        state.delete(row_keys.CHANGE_RECORD + seq_part(expired.count))
        records.expire_oldest()
    if expired.legacy_from:
        _delete_legacy_rows(state, expired)
    elif expired.count == first:
        return
    state.put(row_keys.CHANGE_RECORD, encode(expired))


def _begin_records(state: State) -> ChangeRecords:
    """Start the records with the slot's first guarded command in this format. Earlier changes count as expired."""
    expired = Expired()
    if state.scan(row_keys.RECENT_CHANGES, prefix_end(row_keys.RECENT_CHANGES), limit=1):
        expired = Expired(index=state.index, other_index=state.index, legacy_from=row_keys.RECENT_CHANGES)
    state.put(row_keys.CHANGE_RECORD, encode(expired))
    state.change_records = ChangeRecords(expired, [])
    return state.change_records


def _delete_legacy_rows(state: State, expired: Expired) -> None:
    rows = state.scan(expired.legacy_from, prefix_end(row_keys.RECENT_CHANGES), limit=_LEGACY_ROWS_PER_COMMAND)
    for key, _ in rows:
        state.delete(key)
    expired.legacy_from = rows[-1][0] if rows else b""
