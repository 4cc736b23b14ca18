"""Messages between a core's `Feed` and the `Follower` of each of its workers. See docs/design/workers.md."""

import msgspec

from wukong.raft.statemachine import Committed


class _Message(msgspec.Struct, array_like=True, tag=True, gc=False):
    pass


class Read(msgspec.Struct, array_like=True, gc=False):
    """A barrier for these slots."""

    number: int
    slots: tuple[int, ...]
    timeout_s: float


class Requests(_Message):
    """To the core: what a worker has collected in one round. packs: each with its slot."""

    packs: list[tuple[int, bytes]]
    reads: list[Read]


class CaughtUp(_Message):
    """To the core: the worker has handled every message before the `Confirm` with this number."""

    number: int


class Confirm(_Message):
    """To a worker: answer with `CaughtUp`."""

    number: int


class Entries(_Message):
    """To a worker: the entries that the core has just applied."""

    entries: list[Committed]


class Written(_Message):
    """To a worker: the store has exactly the entries before this message. applied: index and term by slot."""

    applied: dict[int, tuple[int, int]]


class ReadsDone(_Message):
    """To a worker: these barriers have ended, after the entries that they waited for. error: empty for success.

    complete_before_ms: the entries so far have every command with an earlier time (watermarks.py); 0 if unknown."""

    numbers: list[int]
    complete_before_ms: int = 0
    error: str = ""


class Resend(_Message):
    """To a worker: packs for a slot may be lost, because its leader or the link to it has changed."""

    slot: int


class RoundLength(_Message):
    """To a worker: send `Requests` at most once in this time."""

    seconds: float


ToFeed = Requests | CaughtUp
ToFollower = Confirm | Entries | Written | ReadsDone | Resend | RoundLength
