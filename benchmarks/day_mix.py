"""The site that several benchmarks share: its users and chats, and the operations of a user's day.

It imports nothing of Wukong, so it also runs beside the code of another commit.
"""

import hashlib
import itertools
import json
import math
import random
from typing import Any, NamedTuple

USERS_COUNT = 20_000
ONLINE_EVERY = 20
GROUP_COUNTS = {20: 600, 200: 60, 2_000: 6, 10_000: 2}
"""Members -> groups of that size."""
OUTDATED_CHATS_COUNT = 3
"""Chats that have changed since an app's last start."""
PHONE, WEB = 0, 1


class Share(NamedTuple):
    """per_day: how often one daily user causes an operation. per_run: how many its own case in day.py has."""

    per_day: float
    per_run: int


# Mobile apps log in and sync whenever they come to the foreground. Names end in a user's chats, or a group's members.
DAY = {
    "start_50": Share(9, 800),
    "start_200": Share(1, 200),
    "first_sync_50": Share(0.18, 100),
    "first_sync_200": Share(0.02, 40),
    "history": Share(20, 3_000),
    "clear_unread": Share(20, 3_000),
    "send_online": Share(4, 3_000),
    "send_offline": Share(10, 3_000),
    "http_send": Share(2, 2_000),
    "group_20": Share(4, 1_200),
    "group_200": Share(1.8, 600),
    "group_2000": Share(0.18, 120),
    "group_10000": Share(0.02, 20),
    "ping": Share(72, 20_000),
    "token": Share(0.2, 2_000),
    "subscriber_add": Share(0.2, 2_000),
}


class AppKind(NamedTuple):
    """Users who start apps and read. groups: members -> how many groups of that size each user is in."""

    users_count: int
    peers_count: int
    groups: dict[int, int]


APP_KINDS = {
    50: AppKind(400, 42, {20: 6, 200: 1, 2_000: 1}),
    200: AppKind(80, 170, {20: 22, 200: 6, 2_000: 1, 10_000: 1}),
}
"""By the number of their chats."""


def make_id(kind: str, number: int) -> str:
    """An id of 32 characters, as most sites have them."""
    return hashlib.sha256(f"{kind} {number}".encode()).hexdigest()[:32]


_WORDS = [make_id("word", number)[: 2 + number % 7] for number in range(2_000)]


def draw_payload(rng: random.Random) -> bytes:
    """A text message of 50 to 260 bytes."""
    return json.dumps({"type": 1, "content": " ".join(rng.choices(_WORDS, k=rng.randint(4, 40)))}).encode()


def draw_operations(user_days: float, seed: int) -> list[str]:
    """The names of the operations of this many daily users, in random order."""
    names = [name for name, share in DAY.items() for _ in range(round(user_days * share.per_day))]
    random.Random(seed).shuffle(names)
    return names


def outdated_sync_fields(chats: list[Any]) -> dict[str, Any]:
    """The fields of /conversation/sync from an app that has stored these chats, and lacks messages of a few."""
    seqs = [chat["last_msg_seq"] for chat in chats]
    seqs[:OUTDATED_CHATS_COUNT] = [max(1, seq - 2) for seq in seqs[:OUTDATED_CHATS_COUNT]]
    known = [f"{chat['channel_id']}:{chat['channel_type']}:{seq}" for chat, seq in zip(chats, seqs, strict=True)]
    return {"last_msg_seqs": "|".join(known), "version": max(chat["version"] for chat in chats)}


class Site:
    """The chats' members, the same in every run. scale: the share of the apps, groups and stored group messages."""

    def __init__(self, scale: float) -> None:
        rng = random.Random(1)
        self.scale = scale
        self.users = [make_id("user", number) for number in range(USERS_COUNT)]
        unused = iter(self.users)
        self.apps = {
            chats: list(itertools.islice(unused, math.ceil(kind.users_count * scale)))
            for chats, kind in APP_KINDS.items()
        }
        others = list(unused)
        self.online = others[::ONLINE_EVERY]
        self.offline = [uid for number, uid in enumerate(others) if number % ONLINE_EVERY]
        self.offline_with_token = self.offline[: round(len(self.offline) * scale)]
        self.groups: dict[int, list[str]] = {}
        # The first member of a group is online, and sends its messages.
        self.members: dict[str, list[str]] = {}
        for size, count in GROUP_COUNTS.items():
            scaled_count = max(math.ceil(count * scale), *(kind.groups.get(size, 0) for kind in APP_KINDS.values()))
            self.groups[size] = [make_id(f"group of {size}", number) for number in range(scaled_count)]
            self.members |= {group: rng.sample(self.online, size // ONLINE_EVERY + 1) for group in self.groups[size]}
        self.peers: dict[str, list[str]] = {}
        self.groups_of: dict[str, list[str]] = {}
        next_groups = {size: itertools.cycle(groups) for size, groups in self.groups.items()}
        for chats, kind in APP_KINDS.items():
            for uid in self.apps[chats]:
                self.peers[uid] = rng.sample(others, kind.peers_count)
                self.groups_of[uid] = [
                    next(next_groups[size]) for size, count in kind.groups.items() for _ in range(count)
                ]
                for group in self.groups_of[uid]:
                    self.members[group].append(uid)
        for size, groups in self.groups.items():
            for group in groups:
                self.members[group] += rng.sample(self.offline, size - len(self.members[group]))

    def check_chats(self, uid: str, chats: list[Any]) -> None:
        """Stop the benchmark unless a server's list has all chats of an app's user."""
        if len(chats) != (expected := len(self.peers[uid]) + len(self.groups_of[uid])):
            raise SystemExit(f"the server lists {len(chats)} of a user's {expected} chats")
