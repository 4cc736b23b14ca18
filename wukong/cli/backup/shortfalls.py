"""Reasons why a restore leaves messages deleted, each with the operator's next step."""

from enum import Enum
from typing import Final

import msgspec

from wukong.channel.schema.ids import ChannelId
from wukong.cli.common.options import channel_name
from wukong.cli.common.output import format_count

_EXAMPLES_COUNT: Final = 5


class Reason(Enum):
    """Why messages were not restored. The names are part of the JSON output."""

    POLICY = (
        "the retention policy in force would delete them again. If it is wrong, change it (`wukong retention show`) "
        "and repeat this command"
    )
    NEEDS_BACKUP = (
        "retention has deleted messages after the newest backup. Run `wukong backup {directory} --incremental` now, "
        "while the nodes' logs still have them, and repeat this command"
    )
    UNVERIFIED = (
        "they were deleted in a gap between backups or before log format 11, so they may have been edited or erased "
        "since they were saved. `--deleted-since TIME --unverified` restores them as they were saved"
    )
    IN_GAP = (
        "they were sent and deleted in a gap between backups (`wukong backup list {directory}`). If you have further "
        "backups, copy them into that directory and repeat this command"
    )
    BEFORE_BACKUPS = (
        "they were deleted before the oldest usable backup. If you have older backups, copy them into {directory} "
        "and repeat this command. If the cluster was restored with version 0.7 or older, backups from before that "
        "restore only work with `--channel` and without `--deleted-since`"
    )


class Shortfall(msgspec.Struct):
    """The messages that stay deleted for one reason."""

    messages: int = 0
    channels: int = 0
    examples: list[str] = []
    """Names of the first few channels."""
    last_channel: str = ""


class Shortfalls:
    """Counts the messages that stay deleted, by reason. directory: of the backups, for the advice."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self.by_reason: dict[Reason, Shortfall] = {}

    def add(self, reason: Reason, channel: ChannelId, count: int) -> None:
        if count <= 0:
            return
        shortfall, name = self.by_reason.setdefault(reason, Shortfall()), channel_name(channel.type, channel.id)
        shortfall.messages += count
        if name != shortfall.last_channel:
            shortfall.last_channel = name
            shortfall.channels += 1
            shortfall.examples = [*shortfall.examples, name][:_EXAMPLES_COUNT]

    def to_json(self) -> dict[str, object]:
        return {
            reason.name.lower(): {"messages": each.messages, "channels": each.channels, "examples": each.examples}
            for reason, each in self.by_reason.items()
        }

    def lines(self) -> list[str]:
        lines = []
        for reason, each in self.by_reason.items():
            further = each.channels - len(each.examples)
            names = ", ".join(each.examples) + (f" and {further:,} more" if further else "")
            advice = reason.value.format(directory=self._directory)
            lines.append(f"Not restored: {format_count(each.messages, 'message')} of {names}, because {advice}.")
        return lines
