"""Parses `last_msg_seqs`, in which a client lists its newest message of each chat as `channel:type:seq|…`.

The format has no escaping, although ids can contain both separators, as in `team:42` and `auth0|77`.
"""

from collections.abc import Callable
from typing import Final

from wukong.util.work_queue import TimeSlice

_ITEMS_PER_SLICE: Final = 256
# After a malformed item, only ids with fewer `|` than this are recognized.
_BARS_LIMIT_COUNT: Final = 8

ChatExists = Callable[[str, int], bool]
"""Whether the server has the chat that the client calls by this id and type."""


async def parse_last_seqs(text: str, exists: ChatExists = lambda name, kind: False) -> dict[tuple[str, int], int]:
    """Return the client's newest seq by channel id and type.

    Malformed items are ignored unless they have three parts, in which case invalid numbers count as 0.
    """
    seqs: dict[tuple[str, int], int] = {}
    # The pieces since the last item. Each is either a malformed item or a part of the next id.
    pieces: list[str] = []
    malformed: list[str] = []
    time_slice = TimeSlice()
    for number, piece in enumerate(text.split("|")):
        match piece.rsplit(":", 2):
            case name, type_text, seq_text:
                kind, seq = _NUMBERS[type_text], _NUMBERS[seq_text]
                ends_item = kind > 0 and (seq > 0 or seq_text == "0")
            case _:
                ends_item = False
        if not ends_item:
            pieces.append(piece)
        elif not pieces:
            seqs[name, kind] = seq
        else:
            pieces.append(name)
            start = _find_id_start(pieces, kind, exists)
            seqs.setdefault(("|".join(pieces[start:]), kind), seq)
            malformed += pieces[:start]
            pieces.clear()
            await time_slice.yield_if_expired()
        if number % _ITEMS_PER_SLICE == 0:
            await time_slice.yield_if_expired()
    for piece in malformed + pieces:
        match piece.split(":", 3):
            case name, type_text, seq_text:
                seqs.setdefault((name, _NUMBERS[type_text]), _NUMBERS[seq_text])
        await time_slice.yield_if_expired()
    return seqs


def _find_id_start(pieces: list[str], kind: int, exists: ChatExists) -> int:
    """Find the piece with which the longest id of an existing chat begins. Without such a chat, return 0."""
    starts = (0, *range(1, len(pieces))[-_BARS_LIMIT_COUNT:])
    return next((start for start in starts if exists("|".join(pieces[start:]), kind)), 0)


class _Numbers(dict[str, int]):
    """Maps a text to its number, or to 0. Channel types and most seqs are small, and a table halves their cost."""

    def __missing__(self, text: str) -> int:
        return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0


_NUMBERS = _Numbers({str(number): number for number in range(1_000)})
