"""Reads the channels of a slot by their type and the prefix of their id, without reading the other channels."""

from typing import Final, NamedTuple

from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import HEAD, prefix_end, read_channel_part
from wukong.channel.schema.rows import Head, decode_head
from wukong.channel.state import State, scan_page

# A channel's key begins with its type and the length of its id.
_GROUP_BYTES: Final = 3


class ChannelRange(NamedTuple):
    """The channels of a type whose stored id has a prefix. The defaults include all channels."""

    type: int = 0
    begins: str = ""

    def includes(self, channel: ChannelId) -> bool:
        return self.type in (0, channel.type) and channel.id.startswith(self.begins)

    def read_page(self, state: State, *, start: bytes = b"", limit: int) -> tuple[list[tuple[ChannelId, Head]], bytes]:
        """Page of these channels in a slot, like those of queries.py. It may be empty although more pages follow."""
        of_type = bytes((self.type,)) if self.type else b""
        if self.begins:
            rows, next_start = self._seek_prefix(state, of_type, start or of_type, limit)
        else:
            rows, next_start = scan_page(state, HEAD + of_type, start, limit)
        return [(read_channel_part(key, 1)[0], decode_head(row)) for key, row in rows], next_start

    def _seek_prefix(
        self, state: State, of_type: bytes, start: bytes, limit: int
    ) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """Read matching rows of the next type and length of ids, because keys are sorted by those first."""
        if not (following := state.scan(HEAD + start, prefix_end(HEAD + of_type), limit=1)):
            return [], b""
        group = following[0][0].removeprefix(HEAD)[:_GROUP_BYTES]
        prefix = group + self.begins.encode()
        rows = state.scan(HEAD + max(start, prefix), prefix_end(HEAD + prefix), limit=limit)
        return rows, rows[-1][0].removeprefix(HEAD) + b"\0" if len(rows) == limit else prefix_end(group)
