"""Arguments, output and the progress line that `wukong backup` and `wukong restore` share."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.filesize import decimal

from wukong.backup.times import ParsedTime, parse_time
from wukong.cli.common import options
from wukong.cli.common.progress import progress

if TYPE_CHECKING:
    from wukong.backup.manifest import Backup

BackupPath = Annotated[
    Path,
    typer.Argument(metavar="DIR", help="A backup, or a directory of backups: uses the newest.", parser=options.path),
]


def read_time(option: str, text: str) -> ParsedTime:
    """Parse the value of an option that takes a time. Raises a usage error."""
    try:
        return parse_time(text)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint=option) from None


def backup_json(backup: "Backup") -> dict[str, Any]:
    """Describe a backup for --json."""
    manifest = backup.manifest
    return {
        "name": backup.path.name,
        "path": str(backup.path),
        "id": manifest.id,
        "base": manifest.base,
        "cluster": manifest.cluster,
        "installation": manifest.installation,
        "node": manifest.node,
        "version": manifest.version,
        "at_ms": manifest.at_ms,
        "slots": manifest.slot_count,
        "slots_in_full": sum(part.kind == "rows" for part in manifest.slots),
        "pairs": manifest.pairs,
        "bytes": manifest.bytes,
        "size_bytes": manifest.size_bytes,
    }


@contextmanager
def show_progress(description: str) -> Iterator[Callable[[int, int], None]]:
    """Show the progress of a backup, its verification or a restore; yields the callback that updates it.

    The callback takes the number of finished slots and the bytes of a step.
    """
    total = 0

    def on_progress(slots: int, size: int) -> None:
        nonlocal total
        total += size
        update(f"{description}: {slots} slots, {decimal(total)}")

    with progress(is_verbose=False) as update:
        yield on_progress
