"""The incarnations of nodes in a slot of a backup, read from its rows and log entries.

Manifests before version 0.9 lack them, and later ones repeat only a part.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from wukong.backup.manifest import Backup, find_rows
from wukong.backup.replay import read_entries
from wukong.channel.cluster.incarnations import Incarnation, list_incarnations
from wukong.channel.commands import EndIncarnation, Pack
from wukong.channel.rules.validation import is_valid_pack
from wukong.channel.schema import row_keys
from wukong.channel.schema.rows import OriginRow, decode_origin, decode_slot
from wukong.channel.users.last_sessions import decode_incarnation_ends
from wukong.errors import DataError
from wukong.node.node import APPLIED_KEY, read_applied

# No counter is higher, so an incarnation with this one never lacks commands.
_UNKNOWN_COUNTER: Final = 1 << 63


@dataclass
class Origins:
    """The incarnations of a slot at one position of its log."""

    present: dict[int, OriginRow]
    past: dict[tuple[int, int], int]
    """The last counters, by number and node."""
    seen_ms: dict[tuple[int, int], int] = field(default_factory=dict)
    """The slot's time just before the end of incarnations, by number and node."""
    time_ms: int = 0
    """The slot's time is at least this."""

    @property
    def incarnations(self) -> list[Incarnation]:
        """Oldest first. Those of one node have no gap."""
        counters = self.past | {(each.incarnation, node): each.last for node, each in self.present.items()}
        return sorted((*key, counter) for key, counter in counters.items())

    def add_pack(self, pack: Pack) -> None:
        """Advance the counters as `apply_pack` does, which would need all rows of the slot."""
        old = self.present.get(pack.node)
        origin = OriginRow(pack.incarnation) if old is None or pack.incarnation > old.incarnation else old
        is_fenced = origin.ended or origin.incarnation != pack.incarnation
        if is_fenced or not is_valid_pack(pack) or pack.first > origin.last + 1:
            return
        if old is not None and old is not origin:
            self.past[old.incarnation, pack.node] = old.last
        self.present[pack.node] = origin
        self.time_ms = pack.now_ms if pack.first > origin.last else self.time_ms
        for command in pack.commands[origin.last + 1 - pack.first :]:
            origin.last += 1
            if isinstance(command, EndIncarnation):
                target = self.present.get(command.node)
                if target is not None and target.incarnation == command.incarnation:
                    target.ended = True
            if origin.ended:
                break


class OriginReader:
    """Reads the origins of a cluster's backups, each file at most once. by_id: those backups."""

    def __init__(self, by_id: Mapping[str, Backup]) -> None:
        self._by_id = by_id
        self._known: dict[tuple[str, int], Origins | None] = {}

    def list_incarnations(self, backup: Backup, slot: int) -> list[Incarnation]:
        """Return the incarnations at the end of a backup's slot. Empty if a file is damaged or missing."""
        return self.read(backup, slot).incarnations

    def find_stop(self, backup: Backup, slot: int, incarnation: Incarnation) -> int:
        """Return the slot's time just before an incarnation ended. 0 if that is unknown."""
        return self.read(backup, slot).seen_ms.get(incarnation[:2], 0)

    def outlives(self, backup: Backup, slot: int, incarnation: Incarnation, time_ms: int) -> bool:
        """Whether a backup's log has an entry of exactly this time, and later ones while the incarnation still ran."""
        origins = self.read(backup, slot)
        origin = origins.present.get(incarnation[1])
        if not origin or origin.ended or origins.time_ms <= time_ms:
            return False
        with suppress(DataError, OSError):
            for _ in self._by_id:
                if (part := backup.manifest.entries_of(slot)) is None:
                    break
                entries = read_entries(backup.path / part.file, part)
                if any(pack.now_ms == time_ms for entry in entries for pack in entry.packs):
                    return True
                if (parent := self._by_id.get(backup.manifest.base or backup.manifest.previous)) is None:
                    break
                backup = parent
                if (parent.manifest.slots[slot].time_ms or self.read(parent, slot).time_ms) == time_ms:
                    return True
        return False

    def read(self, backup: Backup, slot: int) -> Origins:
        """Return the origins at the end of a backup's slot. Empty if a file is damaged or missing."""
        chain = [backup]
        while (chain[-1].manifest.id, slot) not in self._known and len(chain) <= len(self._by_id):
            manifest = chain[-1].manifest
            if manifest.slots[slot].kind == "rows" or manifest.base not in self._by_id:
                break
            chain.append(self._by_id[manifest.base])
        origins = None
        for each in reversed(chain):
            key = each.manifest.id, slot
            if key not in self._known:
                is_full = each.manifest.slots[slot].kind == "rows"
                self._known[key] = read_origins(each, slot) if is_full else origins and _advance(origins, each, slot)
            origins = self._known[key]
        return origins or Origins({}, {})


def read_origins(backup: Backup, slot: int) -> Origins | None:
    """Read the origins from a backup's rows of a slot. None if the file is damaged or missing."""
    part = backup.manifest.slots[slot]
    prefixes = APPLIED_KEY, row_keys.PAST_INCARNATIONS, row_keys.INCARNATION_ENDS, row_keys.ORIGIN, row_keys.SLOT
    with suppress(DataError, OSError):
        rows = find_rows(backup.path / part.file, part, prefixes)
        if APPLIED_KEY in rows and read_applied(rows[APPLIED_KEY]) == part.position:
            # Before log format 13, only the ends of sessions show which incarnations there were.
            seen_ms = {
                (number, node): end.seen_ms
                for node, row in _by_node(rows, row_keys.INCARNATION_ENDS)
                for number, end in decode_incarnation_ends(row).items()
            }
            past = dict.fromkeys(seen_ms, _UNKNOWN_COUNTER)
            counted = list_incarnations({}, rows.get(row_keys.PAST_INCARNATIONS))
            past |= {(number, node): counter for number, node, counter in counted}
            present = {node: replace(decode_origin(row), replies=[]) for node, row in _by_node(rows, row_keys.ORIGIN)}
            time_ms = decode_slot(rows[row_keys.SLOT]).time_ms if row_keys.SLOT in rows else 0
            return Origins(present, past, seen_ms, time_ms)
    return None


def _by_node(rows: Mapping[bytes, bytes], prefix: bytes) -> Iterable[tuple[int, bytes]]:
    return ((int.from_bytes(key[len(prefix) :], "big"), row) for key, row in rows.items() if key.startswith(prefix))


def _advance(base: Origins, backup: Backup, slot: int) -> Origins | None:
    """Return the origins after the entries of an incremental backup. None if its file is damaged or missing."""
    part = backup.manifest.slots[slot]
    origins = Origins(
        {node: replace(each) for node, each in base.present.items()}, dict(base.past), base.seen_ms, base.time_ms
    )
    with suppress(DataError, OSError):
        for entry in read_entries(backup.path / part.file, part):
            for pack in entry.packs:
                origins.add_pack(pack)
        return origins
    return None
