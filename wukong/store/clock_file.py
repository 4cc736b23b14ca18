"""clock.json in a data directory: the node's record of its clock, by which data ages across restarts."""

from pathlib import Path
from typing import Final

import msgspec

from wukong.store.datadir import write_durably
from wukong.util.aging import AgingRecord

_NAME: Final = "clock.json"


def read_clock_file(data_dir: Path) -> AgingRecord | None:
    """None if the file is missing or damaged. A node then asks the others, or starts from the time of its log."""
    try:
        return msgspec.json.decode((data_dir / _NAME).read_bytes(), type=AgingRecord)
    except OSError, msgspec.DecodeError:
        return None


def write_clock_file(data_dir: Path, record: AgingRecord) -> None:
    """Blocks for two fsyncs. Raises OSError."""
    write_durably(data_dir / _NAME, msgspec.json.encode(record))


def encode_jumps(record: AgingRecord | None) -> str:
    """The record as a text for a backup's manifest. Empty if the time of the backup's log says as much."""
    return msgspec.json.encode(record).decode() if record and record.periods else ""


def restore_jumps(data_dir: Path, text: str) -> None:
    """Give a restored node the record from `encode_jumps`, because the backup's own time may be wrong."""
    if text:
        write_durably(data_dir / _NAME, text.encode())
