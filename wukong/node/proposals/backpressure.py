"""Flow control for proposals to the log: limits those in flight, and refuses growth while disks are full."""

from collections.abc import Callable

from wukong.channel.commands import Command, DiskUse
from wukong.errors import NotProposed


class Backpressure:
    """Counts this node's proposed and not yet applied commands, and delays or refuses new ones above a limit.

    Above limit_count commands or limit_bytes, messages have to wait; at twice the limit every proposal is refused.
    """

    def __init__(self, limit_count: int, limit_bytes: int) -> None:
        self._limit_count = limit_count
        self.limit_bytes = self._default_limit_bytes = limit_bytes
        self._refusal_reason = ""
        self._refused_disk_use = DiskUse.GROWTH
        """While there is a reason, commands with this disk use or more are refused."""
        self._relief_callbacks: list[Callable[[], None]] = []
        self.count = 0
        """Commands in flight."""
        self._size_bytes = 0
        self.congested = False
        """Whether new messages must wait to be proposed: too many commands are in flight, or disks are full."""

    @property
    def is_over_limit(self) -> bool:
        """Whether too many commands are in flight."""
        return self.count >= self._limit_count or self._size_bytes >= self.limit_bytes

    def _update(self) -> None:
        self.congested = self.is_over_limit or bool(self._refusal_reason)

    def raise_if_refused(self, command: Command) -> None:
        """Check a command before it is proposed: raise NotProposed if disks are full or far too many are in flight.

        Nothing is refused without congestion."""
        if self._refusal_reason and command.present_disk_use() >= self._refused_disk_use:
            raise NotProposed(self._refusal_reason)
        if self.count >= 2 * self._limit_count or self._size_bytes >= 2 * self.limit_bytes:
            raise NotProposed("too many changes are waiting to be stored; try again")

    def add(self, size_bytes: int) -> None:
        """Count a command of size_bytes as in flight, when it is proposed."""
        self.count += 1
        self._size_bytes += size_bytes
        if self.count >= self._limit_count or self._size_bytes >= self.limit_bytes:
            self.congested = True

    def remove(self, count: int, size_bytes: int) -> None:
        """Stop counting commands as in flight, when they have been applied."""
        self.count -= count
        self._size_bytes -= size_bytes
        if self.congested:
            self._update()

    def reset(self) -> None:
        """Forget all commands in flight, at shutdown or after the cluster has declared this node dead.

        Their outcome is unknown."""
        self.count = self._size_bytes = 0
        self._update()

    def refuse_growth(self, reason: str, *, only_deletions: bool = False) -> None:
        """Refuse commands that make the data grow while disks are full, or with an empty reason accept them again.

        only_deletions: accept only commands that free space.
        """
        self._refusal_reason = reason
        self._refused_disk_use = DiskUse.ROW if only_deletions else DiskUse.GROWTH
        self._update()
        self.notify_relieved()

    @property
    def refusal(self) -> tuple[str, bool]:
        """The arguments of the last `refuse_growth`."""
        return self._refusal_reason, self._refused_disk_use == DiskUse.ROW

    def lower_limit(self, size_bytes: int) -> None:
        """Set the limit of bytes in flight to this node's share of the free disk space, whenever that is reassessed.

        The limit may rise again, but never above its default."""
        self.limit_bytes = min(self._default_limit_bytes, size_bytes)
        self._update()

    def call_when_uncongested(self, callback: Callable[[], None]) -> None:
        """Call a function once when the congestion ends, so that a paused sender can propose messages again."""
        self._relief_callbacks.append(callback)

    def notify_relieved(self) -> None:
        """Run the callbacks that wait for the end of congestion, if it has ended. Called after entries are applied."""
        if self._relief_callbacks and not self.congested:
            callbacks, self._relief_callbacks = self._relief_callbacks, []
            for callback in callbacks:
                callback()
