"""Repairs the versioned copies between slots (copies.py) after a restore.

The slots of a backup may be from slightly different moments, so a copy may be older or newer than its original, or
missing. Every wrong copy is written again under a new version. The result is the same on every node that is restored
from the same backup.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from wukong.channel.copies import _create_conversation, datasource_uids, decided_settings, system_uids
from wukong.channel.permissions import PAIR_ALLOWED, PAIR_DENIED, restrictions_of
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId, peer_of, person_id, slot_of
from wukong.channel.schema.row_keys import channel_part, prefix_end, read_channel_part
from wukong.channel.schema.rows import decode_copy, decode_head, encode
from wukong.channel.state import State
from wukong.channel.users.moderation import encode_flags_copy
from wukong.constants import PERSON

_ROWS_PER_PAGE: Final = 1_000
_COPIES: Final = {
    row_keys.USER_FLAGS_COPY: b"\0",
    row_keys.LISTS_COPY: b"\0",
    row_keys.STRANGERS_COPY: b"\0",
    row_keys.BOT_COPY: b"",
    row_keys.SETTINGS_COPY: b"",
    row_keys.SYSTEM_UIDS_COPY: [],
}
"""Prefixes of copies, with the value that means the same as no row."""
_decode: Final = msgspec.msgpack.Decoder(tuple[int, bytes | list[str]]).decode

Copies = dict[bytes, bytes | list[str]]


def repair_copies(states: list[State]) -> int:
    """Correct the copies in all slots of a restored backup. Returns how many were wrong."""
    count = len(states)
    versions = [state.slot_row.version for state in states]
    # A slot may have given versions after the moment of its backup, and must not give them again.
    for state in states:
        for key, row in _copies(state):
            home = states[_home(key, count)].slot_row
            home.version = max(home.version, _decode(row)[0])
    common, pairs = _expected(states)
    repaired = 0
    for state, of_slot in zip(states, pairs, strict=True):
        present = {key: _decode(row)[1] for key, row in _copies(state)}
        expected = common | {key: bytes((bits,)) for key, bits in of_slot.items()}
        for key in sorted(expected.keys() | present.keys()):
            nothing = next(value for prefix, value in _COPIES.items() if key.startswith(prefix))
            old, new = present.get(key, nothing), expected.get(key, nothing)
            if old != new:
                state.put(key, encode((states[_home(key, count)].next_version(), new)))
                if key[:1] == row_keys.LISTS_COPY and new[0] & ~old[0] & PAIR_ALLOWED:  # type: ignore[operator]
                    _restore_conversation(state, key)
                repaired += 1
        # All pending copies are in place now, and have older versions.
        for key, _ in list(_scan(state, row_keys.OUTBOX)):
            state.delete(key)
    for state, version in zip(states, versions, strict=True):
        if state.slot_row.version != version:
            state.put_slot_row()
        state.reload()
    return repaired


def _copies(state: State) -> Iterator[tuple[bytes, bytes]]:
    for prefix in _COPIES:
        yield from _scan(state, prefix)


def _scan(state: State, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    start, end = prefix, prefix_end(prefix)
    while rows := state.scan(start, end, limit=_ROWS_PER_PAGE):
        yield from rows
        start = rows[-1][0] + b"\0"


def _home(key: bytes, slot_count: int) -> int:
    """Number of the slot that owns the original of a copied row, from the copy's key."""
    if key.startswith(row_keys.STRANGERS_COPY):
        return row_keys.slot_of_digest(key.removeprefix(row_keys.STRANGERS_COPY), slot_count)
    match key[:1]:
        case row_keys.USER_FLAGS_COPY:
            return slot_of(key[1:].decode(), slot_count)
        case row_keys.LISTS_COPY:
            return slot_of(key[read_channel_part(key, 1)[1] :].decode(), slot_count)
    return 0


def _expected(states: list[State]) -> tuple[Copies, list[dict[bytes, int]]]:
    """Compute from the originals which copies the slots should have after a restore.

    Returns those that every slot has, and for each slot the denylist and allowlist bits of its person chats."""
    common: Copies = {row_keys.BOT_COPY + key[1:]: row for key, row in _scan(states[0], row_keys.BOT)}
    common[row_keys.SYSTEM_UIDS_COPY] = list(dict.fromkeys([*system_uids(states[0]), *datasource_uids(states[0])]))
    # Settings have no original: the newest copy counts, even if it is still in the outbox.
    rows = [row for state in states if (row := state.get(row_keys.SETTINGS_COPY)) is not None]
    common[row_keys.SETTINGS_COPY] = max([decided_settings(states[0]), *map(decode_copy, rows)])[1]
    pairs: list[dict[bytes, int]] = [{} for _ in states]
    for state in states:
        for key, row in _scan(state, row_keys.HEAD + bytes((PERSON,))):
            if (head := decode_head(row)).flags_version:
                uid = read_channel_part(key, 1)[0].id
                common[row_keys.USER_FLAGS_COPY + uid.encode()] = encode_flags_copy(head, restrictions_of(state, uid))
        for key, row in _scan(state, row_keys.STRANGERS):
            common[row_keys.STRANGERS_COPY + key.removeprefix(row_keys.STRANGERS)] = row
        for letter, bit in ((row_keys.DENYLIST, PAIR_DENIED), (row_keys.ALLOWLIST, PAIR_ALLOWED)):
            for key, _ in _scan(state, letter + bytes((PERSON,))):
                channel, end = read_channel_part(key, 1)
                pair = person_id(channel.id, key[end:].decode())
                copy = row_keys.LISTS_COPY + channel_part(ChannelId(PERSON, pair)) + channel.id.encode()
                of_slot = pairs[slot_of(pair, len(states))]
                of_slot[copy] = of_slot.get(copy, 0) | bit
    return common, pairs


def _restore_conversation(state: State, key: bytes) -> None:
    """Create the conversation that a repaired allowlist entry implies, between the listed user and the owner."""
    pair, end = read_channel_part(key, 1)
    owner = key[end:].decode()
    if (uid := peer_of(pair.id, owner)) != owner:
        # A state has no present time before its first command.
        state.now_ms = state.slot_row.time_ms
        _create_conversation(state, key[1:end], uid)
