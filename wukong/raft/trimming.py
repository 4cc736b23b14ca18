"""Trimming of the log: when it happens, and which entries are kept for lagging followers."""

from collections.abc import Collection

from wukong.raft.config import PINNED_GROUPS, RaftConfig
from wukong.raft.rawnode import RawNode
from wukong.raft.wal import Wal

ENTRY_OVERHEAD_BYTES = 144
"""Memory for an entry beside its command: a tuple, an integer, the header of the bytes, and a place in the list."""
STEP_ENTRIES = 10_000
"""Maximum number of entries that are trimmed without a pause for other callbacks."""
RETURN_S = 60.0
"""Entries are kept this long for a member whose link broke."""


class TrimPolicy:
    """Decides when the Raft log is trimmed: each time it has grown by trim_bytes, and on request."""

    def __init__(self, config: RaftConfig) -> None:
        self.config = self._configured = config
        """The settings in force; `set_size_limit` changes them."""
        self._trimmed_at_bytes = 0
        self.requested: list[int] = []
        """For each group, the index up to which the next trim drops entries even if followers need them."""

    def set_size_limit(self, size_bytes: int) -> bool:
        """Set a smaller log size for trimming while disk space is low; 0 restores it. Returns whether it changed."""
        config = self._configured.with_log_size(size_bytes) if size_bytes else self._configured
        if config == self.config:
            return False
        self.config = config
        if size_bytes:
            # Trim at once: on a full disk, no further write may trigger it.
            self._trimmed_at_bytes = -config.trim_bytes
        return True

    def start_if_due(self, wal: Wal) -> bool:
        """Whether to start another trim; if so, counts the log's growth from zero again."""
        grown_bytes = wal.written_bytes + ENTRY_OVERHEAD_BYTES * wal.written_entries
        if grown_bytes - self._trimmed_at_bytes < self.config.trim_bytes and not self.requested:
            return False
        self._trimmed_at_bytes = grown_bytes
        return True


def trim_index(
    raw: RawNode,
    applied: int,
    pinned: int | None,
    config: RaftConfig,
    group_count: int,
    recently_connected: Collection[int],
) -> int:
    """Index up to which a group's log may be trimmed, keeping what lagging followers will need, within limits.

    Such followers are connected but behind, were connected within the last minute, or are receiving a snapshot.
    pinned: index of a running snapshot, or None. recently_connected: nodes with a link in the last RETURN_S.
    """
    if not raw.has_peers:
        return applied
    needed = applied
    if raw.is_leader:
        for member in raw.members:
            if member.node in recently_connected:
                needed = min(needed, max(raw.match_index(member.node), 1))
    if pinned is not None:
        needed = min(needed, pinned)
    log = raw.log
    # All groups share one half of the limit, and the few that have a running snapshot the other.
    half = config.pinned_bytes // 2
    snapshot_bytes = 0 if pinned is None else half // min(group_count, PINNED_GROUPS)
    most_bytes = max(config.retain_bytes, half // group_count + snapshot_bytes)
    end = base = log.base_index
    kept = log.entry_bytes + ENTRY_OVERHEAD_BYTES * len(log)
    # Start at the oldest entry, so that only trimmed entries are visited.
    while end < min(applied, base + STEP_ENTRIES) and (
        kept > most_bytes or (kept > config.retain_bytes and end < needed)
    ):
        end += 1
        kept -= ENTRY_OVERHEAD_BYTES + len(log[end - base][0])
    return end
