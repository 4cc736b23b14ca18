"""The newest rows of a slot's webhook queues in memory, because each is read several times soon after it is written."""

from typing import Final

from wukong.limits import KIB

# Of each slot, times its `slot_share`. A busy one adds fewer records until its cursors pass them.
IDS_LIMIT_COUNT: Final = 2_048
VALUES_LIMIT_BYTES: Final = 256 * KIB

QueueRow = tuple[int, int, bytes]
"""A record's id, the number of its queue, and its encoded row."""


class WebhookTail:
    """A copy of all queued webhook records with ids above `after_id`, which rises to keep it within its limits."""

    __slots__ = ("_size_bytes", "after_id", "rows")

    def __init__(self, after_id: int) -> None:
        self.after_id = after_id
        self.rows: Final[dict[int, QueueRow]] = {}
        """By id. Callers only read it."""
        self._size_bytes = 0

    def put(self, record_id: int, queue_number: int, value: bytes, slot_share: int) -> None:
        """Copy a record that was added to the store or changed there."""
        if record_id <= self.after_id:
            return
        if record_id in self.rows:
            self.drop(record_id)
        self.rows[record_id] = record_id, queue_number, value
        self._size_bytes += len(value)
        first_id, limit_bytes = record_id - IDS_LIMIT_COUNT * slot_share, VALUES_LIMIT_BYTES * slot_share
        while self.after_id < first_id or self._size_bytes > limit_bytes:
            self.after_id += 1
            self.drop(self.after_id)

    def drop(self, record_id: int) -> None:
        """Forget a record that was deleted from the store."""
        if record_id in self.rows:
            self._size_bytes -= len(self.rows.pop(record_id)[2])

    def read(self, queues: tuple[int, ...], ids: range, limit: int) -> list[QueueRow]:
        """The first records of these queues among ids that are all above `after_id`."""
        found: list[QueueRow] = []
        # In pieces, so that a reader who is far behind does not pass all ids for each page.
        while ids and len(found) < limit:
            found += [row for row in map(self.rows.get, ids[:limit]) if row is not None and row[1] in queues]
            ids = ids[limit:]
        return found[:limit]
