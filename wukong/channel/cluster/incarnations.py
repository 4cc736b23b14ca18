"""A slot's record of its nodes' recent incarnations, and of how many commands it has applied for each.

No rule reads it. Backups save it, because it shows a start from an old copy of the data after the log is gone: the
incarnation that was running at the time of the copy then ends too early.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import PAST_INCARNATIONS_FORMAT
from wukong.channel.schema.rows import OriginRow, encode
from wukong.channel.state import State

INCARNATIONS_LIMIT_COUNT: Final = 32

Incarnation = tuple[int, int, int]
"""The number of an incarnation, its node, and the counter of its last command."""

_decode: Final = msgspec.msgpack.Decoder(list[Incarnation]).decode


def record_past_incarnation(state: State, node: int, origin: OriginRow) -> None:
    """Keep the counter of an incarnation whose row the node's next one replaces."""
    if state.settings.format >= PAST_INCARNATIONS_FORMAT:
        past = list_incarnations({node: origin}, state.get(row_keys.PAST_INCARNATIONS))
        state.put(row_keys.PAST_INCARNATIONS, encode(past))


def list_incarnations(origins: Mapping[int, OriginRow], past_row: bytes | None) -> list[Incarnation]:
    """Return the newest of the present and past incarnations, oldest first. Those of one node have no gap."""
    present = [(origin.incarnation, node, origin.last) for node, origin in origins.items()]
    return sorted(present + (_decode(past_row) if past_row else []))[-INCARNATIONS_LIMIT_COUNT:]


def list_answered(origins: Mapping[int, OriginRow]) -> list[Incarnation]:
    """Return the commands whose replies their nodes have received. They are committed, even if the rows are not."""
    return [(each.incarnation, node, each.acked) for node, each in origins.items() if each.acked and not each.ended]
