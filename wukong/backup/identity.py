"""The identity of the cluster in the rows of a backup: the installation id, the parent and the content epoch.

New manifests repeat these facts. Those of earlier versions lack them, so they are read from the rows of slot 0.
"""

from pathlib import Path
from typing import NamedTuple

import msgspec

from wukong.backup.manifest import Fork, SlotPart, find_rows
from wukong.channel.schema import row_keys
from wukong.channel.state import State


class Identity(NamedTuple):
    """Where a cluster comes from."""

    installation: str = ""
    """Empty before log format 11."""
    parent: Fork | None = None
    """None if the cluster was never restored, or by a version before 0.8."""


class _LineageRow(msgspec.Struct):
    cluster: str
    """The restored cluster. Earlier versions copy the row into the next one, for which it is wrong."""
    parent: Fork


def record_parent(state: State, cluster: str, parent: Fork) -> None:
    """Note in slot 0 of a restored cluster which branch it continues."""
    state.put(row_keys.LINEAGE, msgspec.msgpack.encode(_LineageRow(cluster, parent)))


def read_parent(state: State) -> Fork | None:
    """Read from slot 0 of a running cluster which branch it continues."""
    row = state.get(row_keys.LINEAGE)
    return None if row is None else msgspec.msgpack.decode(row, type=_LineageRow).parent


def read_identity(folder: Path, rows: SlotPart, cluster: str) -> Identity:
    """Read a cluster's identity from a backup's rows of slot 0. Raises DataError."""
    found = find_rows(folder / rows.file, rows, (row_keys.INSTALLATION_ID, row_keys.LINEAGE))
    lineage = msgspec.msgpack.decode(found[row_keys.LINEAGE], type=_LineageRow) if row_keys.LINEAGE in found else None
    parent = lineage.parent if lineage and lineage.cluster == cluster else None
    return Identity(found.get(row_keys.INSTALLATION_ID, b"").decode(), parent)


def read_epoch(folder: Path, rows: SlotPart) -> int:
    """Read the content epoch from a backup's rows of slot 0. Raises DataError."""
    found = find_rows(folder / rows.file, rows, (row_keys.CONTENT_EPOCH,))
    return int.from_bytes(found.get(row_keys.CONTENT_EPOCH, b""), "big")
