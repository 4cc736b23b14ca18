"""Prefetch for apply: threads read the rows of an entry from disk, while it is replicated or waits in the apply queue.

The values are dropped. Apply only finds their blocks in the store's cache, so no result depends on a prefetch. Workers
apply an entry after their core, and find the blocks in the system's page cache.
"""

import asyncio
import math
from collections.abc import Sequence
from itertools import batched
from typing import Any, Final

from wukong.channel.commands import decode_entry
from wukong.channel.rule_table import keys_of
from wukong.raft.statemachine import Committed
from wukong.store.disk_reads import APPLY_THREADS
from wukong.store.interface import Reader
from wukong.store.overlay import Overlay, View

READ_LIMIT_KEYS: Final = 16


class ApplyPrefetcher:
    """Reads the keys that the rules of an entry's commands declare, unless they are in memory. views: by slot."""

    def __init__(self, overlay: Overlay, views: Sequence[View]) -> None:
        self._overlay, self._views = overlay, views

    def load_rows(self, entry: Committed) -> asyncio.Future[Any] | None:
        """Start the reads for an entry. Returns a future that is done when they have ended, or None without any.

        A read also ends when it fails or reaches its time limit. Apply then reads the row itself."""
        overlay = self._overlay
        if not overlay.uses_disk() or not entry.data:
            return None
        keys = overlay.uncached(self._declared_keys(entry))
        if not keys:
            return None
        # A thread reads its keys one by one, and all later entries of the slot wait for the last.
        shares = batched(keys, min(math.ceil(len(keys) / APPLY_THREADS), READ_LIMIT_KEYS), strict=False)
        reads = [overlay.timed_reads.start(list(share), Reader.APPLY) for share in shares]
        return asyncio.gather(*reads, return_exceptions=True)

    def _declared_keys(self, entry: Committed) -> list[bytes]:
        view = self._views[entry.group]
        commands = (command for pack in decode_entry(entry.data) for command in pack.commands)
        keys = dict.fromkeys(key for command in commands for key in keys_of(command))
        return [view.prefix + key for key in keys if key not in view.kept]
