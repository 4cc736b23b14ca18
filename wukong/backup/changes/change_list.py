"""A list of the removals and restrictions that a restore undoes, with a limit for each kind."""

from collections import Counter, defaultdict
from typing import Literal, NamedTuple

from wukong.channel.schema.ids import ChannelId

Kind = Literal[
    "erasure", "erased_message", "deleted_file", "forgotten", "private_files", "file_secret",
    "ban", "revocation", "mute", "moderator_mute", "send_ban", "logout", "token", "system_account",
    "disbanded", "removed_member", "rejoined_member", "expired_member", "replaced_members", "removed_moderator",
    "denied", "replaced_denylist", "disallowed", "replaced_allowlist", "extended_allowlist",
    "rule", "slow_mode", "chat_data", "retention_policy", "bot", "plugin", "settings",
    "recall", "edit", "withdrawn_reaction", "deleted_chat", "retention",
]  # fmt: skip


class Change(NamedTuple):
    """A removal or restriction that the operator has to repeat after a restore."""

    kind: Kind
    uid: str = ""
    """Empty if it is not about a user. For an erased message, its sender."""
    channel: ChannelId | None = None
    """None: in all channels."""
    number: int = 0
    """The seq of a message, or the device flag of a token or a logout, which is -1 for all devices."""
    name: str = ""
    """The id of a file or a device, or the name of a rule or a plugin."""


class Details(NamedTuple):
    at_ms: int
    until_ms: int = 0
    """The end of a ban or mute; 0 if it has none."""


class ChangeList:
    """Keeps each change once, with its latest time. limit_count: of each kind; later ones are only counted."""

    def __init__(self, limit_count: int) -> None:
        self._limit_count = limit_count
        self._changes: defaultdict[Kind, dict[ChannelId | None, dict[Change, Details]]] = defaultdict(dict)
        self.counts = Counter[Kind]()
        self.omitted = Counter[Kind]()
        """The requests beyond the limit, among which are repeats and those that were lifted again."""

    def __contains__(self, change: Change) -> bool:
        return change in self._changes[change.kind].get(change.channel, ())

    def of_kind(self, kind: Kind) -> list[tuple[Change, Details]]:
        """Return the changes of a kind, the oldest first."""
        items = (item for in_channel in self._changes[kind].values() for item in in_channel.items())
        return sorted(items, key=lambda item: item[1].at_ms)

    def add(self, change: Change, details: Details) -> None:
        if change not in self:
            if self.counts[change.kind] >= self._limit_count:
                self.omitted[change.kind] += 1
                return
            self.counts[change.kind] += 1
        self._changes[change.kind].setdefault(change.channel, {})[change] = details

    def lift(self, change: Change) -> bool:
        """Drop a change that a later one has reversed. Returns whether the list had it."""
        if change not in self:
            return False
        by_channel = self._changes[change.kind]
        del by_channel[change.channel][change]
        if not by_channel[change.channel]:
            del by_channel[change.channel]
        self.counts[change.kind] -= 1
        return True

    def lift_all(self, kind: Kind, channel: ChannelId) -> None:
        self.counts[kind] -= len(self._changes[kind].pop(channel, ()))
