"""Creates backups with given contents, for tests."""

import random
from pathlib import Path

from msgspec.structs import replace

from wukong.backup.framing import Pair, encode_pairs
from wukong.backup.manifest import FORMAT, Backup, Manifest, SlotPart, file_name, read_backup, write_manifest
from wukong.backup.restore_point import RestorePoint, choose_point
from wukong.backup.slot_file import ENTRIES, ROWS, SlotWriter
from wukong.node.node import APPLIED_KEY

CHUNK = 20


def applied(index: int, term: int) -> Pair:
    return APPLIED_KEY, index.to_bytes(8, "big") + term.to_bytes(8, "big")


def write_file(path: Path, slot: int, kind: int, pairs: list[Pair]) -> SlotPart:
    """Write the file of one slot. The caller replaces index and term in the result."""
    writer = SlotWriter(path, slot, kind)
    for start in range(0, len(pairs), CHUNK):
        some = pairs[start : start + CHUNK]
        writer.write_chunk(encode_pairs(some), len(some))
    written = writer.close()
    return SlotPart(
        slot=slot,
        index=0,
        term=0,
        kind="rows" if kind == ROWS else "entries",
        file=path.name,
        pairs=written.pairs,
        bytes=written.bytes,
        size_bytes=written.size_bytes,
        digest=written.digest,
    )


def make(
    folder: Path,
    contents: list[tuple[str, int, int, list[Pair]]],
    base: Backup | None = None,
    *,
    number: str = "",
    cluster: str = "c1",
    at_ms: int = 2,
    **fields: object,
) -> Backup:
    """Create a backup. contents: for each slot its kind ("rows" or "entries"), index, term and pairs.

    fields: further ones of the manifest."""
    folder.mkdir(parents=True)
    parts = []
    for slot, (kind, index, term, pairs) in enumerate(contents):
        code = ROWS if kind == "rows" else ENTRIES
        part = write_file(folder / file_name(slot, code), slot, code, pairs)
        before = base.manifest.slots[slot] if base is not None and kind != "rows" else None
        start = {"from_index": before.index, "from_term": before.term} if before else {}
        parts.append(replace(part, index=index, term=term, **start))
    write_manifest(
        folder,
        Manifest(
            format=FORMAT,
            id=number or folder.name,
            base=base.manifest.id if base is not None else "",
            cluster=cluster,
            node=1,
            version="0",
            entries=1,
            began_ms=at_ms - 1,
            at_ms=at_ms,
            slot_count=len(parts),
            slots=parts,
            **fields,
        ),
    )
    return read_backup(folder)


def point_of(path: Path) -> RestorePoint:
    """The point that `wukong restore` chooses for a backup or a directory."""
    return choose_point(path)[1]


def select_backup(path: Path) -> Backup:
    return point_of(path).backup


def everything_of(folder: Path) -> dict[str, tuple[int, bytes]]:
    """All names below a folder, with modification time and content."""
    found = {str(each): (each.stat().st_mtime_ns, each.read_bytes() if each.is_file() else b"")
             for each in folder.rglob("*")}  # fmt: skip
    return found | {".": (folder.stat().st_mtime_ns, b"")}


def some_rows(rng: random.Random, count: int) -> list[Pair]:
    return sorted(
        {rng.randbytes(rng.randrange(1, 30)): rng.randbytes(rng.randrange(200)) for _ in range(count)}.items()
    )
