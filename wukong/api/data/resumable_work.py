"""Work on many channels that takes several requests: the time limit of one, and the cursor for the next."""

import asyncio
from typing import NamedTuple

from wukong.api.http.request import refuse_if

# Maximum duration of the work for one request.
RUN_LIMIT_S = 3.0
BAD_CURSOR = "invalid cursor: use the cursor of the previous response"


class RunPosition(NamedTuple):
    """Where the work continues in the next request; as text, the API's `cursor`."""

    slot: int = 0
    start: bytes = b""
    """Key part of the channel from which to continue."""
    is_cmd: bool = False
    """Whether to continue in the channel's command messages."""
    seq: int = 0
    """Continue after this seq."""
    stage: int = 0
    """Number of the kind of rows that an erasure has reached after the channel's messages; 0 before."""
    row: bytes = b""
    """Start of the next page of those rows."""

    def __str__(self) -> str:
        rows = f".{self.stage}.{self.row.hex()}" if self.stage else ""
        return f"{self.slot}.{self.start.hex()}.{int(self.is_cmd)}.{self.seq}{rows}"


class TimeBudget:
    """Time limit for the work of one request.

    At least one piece of work is always done, so that repeated requests finish eventually. limit_s: None for no limit.
    """

    def __init__(self, limit_s: float | None) -> None:
        self._now = asyncio.get_running_loop().time
        self._end = None if limit_s is None else self._now() + limit_s
        self._has_worked = False

    @property
    def is_limited(self) -> bool:
        return self._end is not None

    def record_progress(self) -> None:
        """Note that a piece of work is finished; only after the first one can the budget be spent."""
        self._has_worked = True

    @property
    def is_spent(self) -> bool:
        return self._has_worked and self._end is not None and self._now() >= self._end


def parse_cursor(cursor: str) -> RunPosition:
    """Parse the `cursor` with which a request continues the work. Raises RequestRefused."""
    if not cursor:
        return RunPosition()
    try:
        slot, start, is_cmd, seq, *rows = cursor.split(".")
        stage, row = rows or ("0", "")
        position = RunPosition(int(slot), bytes.fromhex(start), is_cmd == "1", int(seq), int(stage), bytes.fromhex(row))
    except ValueError:
        position = RunPosition(-1)
    refuse_if(min(position.slot, position.seq, position.stage) < 0, BAD_CURSOR)
    return position
