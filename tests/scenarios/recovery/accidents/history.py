"""Histories: what a cluster has confirmed, in order.

A backup or a snapshot has the history of its moment, and a restore goes on from there. So two backups are of one
history exactly if one's events begin with all of the other's.
"""

from dataclasses import dataclass, field

GROUPS = ("red", "green", "blue", "grey")


@dataclass(frozen=True)
class File:
    id: str
    data: bytes = field(repr=False)
    has_checksum: bool = field(repr=False)


@dataclass(frozen=True)
class Message:
    group: str
    uid: str
    text: str
    file: File | None


@dataclass(frozen=True, eq=False)
class Erasure:
    group: str
    uid: str


@dataclass(frozen=True, eq=False)
class Deletion:
    """The operator has given up a file. Its message stays."""

    file: File


class Mark:
    """An empty start, a backup or a snapshot. It stands for the log entries that users don't see."""


Event = Message | Erasure | Deletion | Mark
History = tuple[Event, ...]


def continues(later: History, earlier: History) -> bool:
    return later[: len(earlier)] == earlier


def changes_of(history: History) -> set[Event]:
    """The events that users would miss."""
    return {each for each in history if not isinstance(each, Mark)}


def readable_messages(history: History) -> list[Message]:
    messages: list[Message] = []
    for event in history:
        if isinstance(event, Message):
            messages.append(event)
        elif isinstance(event, Erasure):
            messages = [each for each in messages if (each.group, each.uid) != (event.group, event.uid)]
    return messages


def texts_of(history: History) -> dict[str, list[str]]:
    """The readable texts of each group."""
    return {group: [each.text for each in readable_messages(history) if each.group == group] for group in GROUPS}


def live_files(history: History) -> list[File]:
    deleted = {each.file for each in history if isinstance(each, Deletion)}
    return [each.file for each in readable_messages(history) if each.file and each.file not in deleted]


def erased_files(history: History) -> list[File]:
    live = live_files(history)
    return [each.file for each in history if isinstance(each, Message) and each.file and each.file not in live]
