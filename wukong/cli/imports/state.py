"""Progress of an import in an SQLite file, so that an interrupted import can be resumed.

A pass covers all channels and users once. After a complete pass, the next run starts another one: it copies only newer
messages, and reads everything else again. An interrupted pass is resumed only if its source cannot change.
"""

import errno
import os
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing
from hashlib import blake2b
from itertools import groupby
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from wukong.channel.messages.imports import DIGEST_BYTES, FIRST_DIGEST
from wukong.channel.schema.ids import ChannelId, sorted_channel
from wukong.cli.imports.old_server import CommandCursor, Conversation, Device
from wukong.constants import AGENT, CMD_SUFFIX, PERSON, THREAD
from wukong.util import paths

FILE = "import.db"
# Channels or users per query.
BATCH = 256

# What a pass has set on the new server, so that a later pass can clear it if the old server has cleared it meanwhile:
# `ban` or `disband`, a user's denylist or allowlist, or a system account. A user is named by their own record.
# The other marks record what a pass could not read or finish.
Mark = Literal[
    "flags",
    "lists",
    "system",
    "unknown_lists",
    "unknown_commands",
    "unknown_deletions",
    "newest_message",
    "unreadable",
    "unfinished",
]

_TABLES = """
CREATE TABLE IF NOT EXISTS facts (name TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS channels (
    type INTEGER, id TEXT, given TEXT, seq INTEGER DEFAULT 0, digest BLOB,
    members INTEGER, members_digest BLOB, error TEXT DEFAULT '', done INTEGER DEFAULT 0, PRIMARY KEY (type, id)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS open_channels ON channels (done);
CREATE TABLE IF NOT EXISTS users (uid TEXT PRIMARY KEY, error TEXT DEFAULT '', done INTEGER DEFAULT 0) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS open_users ON users (done);
CREATE TABLE IF NOT EXISTS chats (
    type INTEGER, id TEXT, uid TEXT, read_seq INTEGER, deleted_seq INTEGER, unread INTEGER, PRIMARY KEY (type, id, uid)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS chats_of_users ON chats (uid);
CREATE TABLE IF NOT EXISTS named (uid TEXT PRIMARY KEY, met INTEGER DEFAULT 0) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS devices (
    uid TEXT, flag INTEGER, level INTEGER, hash BLOB, PRIMARY KEY (uid, flag)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS seats (
    type INTEGER, id TEXT, uid TEXT, read_seq INTEGER, PRIMARY KEY (type, id, uid)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS members (
    type INTEGER, id TEXT, uid TEXT, gone INTEGER, PRIMARY KEY (type, id, uid)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS gone_members ON members (gone);
CREATE TABLE IF NOT EXISTS marks (kind TEXT, type INTEGER, id TEXT, PRIMARY KEY (kind, type, id)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS notes (
    type INTEGER, id TEXT, seq INTEGER, text TEXT, PRIMARY KEY (type, id, seq)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS proofs (type INTEGER, id TEXT, seq INTEGER, PRIMARY KEY (type, id)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS open_streams (type INTEGER, id TEXT, seq INTEGER, PRIMARY KEY (type, id, seq)) WITHOUT ROWID;
"""
_STARTED_LOGS = "SELECT type, id FROM channels WHERE seq > 0 OR done > 0"


class ChannelOverrides(msgspec.Struct, frozen=True, omit_defaults=True):
    """Members and flags of a channel from the --channels file. None leaves a property to the old server."""

    channel_id: str
    channel_type: int
    subscribers: list[str] | None = None
    denylist: list[str] | None = None
    allowlist: list[str] | None = None
    large: bool | None = None
    ban: bool | None = None
    disband: bool | None = None
    send_ban: bool | None = None
    allow_stranger: bool | None = None

    @property
    def channel(self) -> ChannelId:
        if self.channel_id.endswith(CMD_SUFFIX):
            return ChannelId(self.channel_type, self.channel_id)
        return sorted_channel(self.channel_id, self.channel_type)


class CopiedChannel(NamedTuple):
    """A channel as read from the old server, for the comparison with the new one."""

    channel: ChannelId
    seq: int
    digest: bytes
    members: int | None
    """Number of members; None if the old server does not list them."""
    members_digest: bytes
    error: str
    """Why the channel could not be copied; empty if it was."""


class ImportState:
    """SQLite file with the progress of an import: which channels and users are copied, and what was found.

    Creates the directory if necessary. Raises ValueError if it is used by another import, with `advice` if that has
    another source. is_source_fixed: the source is an export, so an interrupted pass can be resumed.
    """

    def __init__(
        self,
        directory: Path,
        *,
        source: str,
        advice: str = "specify another directory with --resume",
        is_source_fixed: bool = False,
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._db = sqlite3.connect(directory / FILE, timeout=1.0, isolation_level=None)
        try:
            # The lock allows one process at a time. SQLite releases it when the process ends, also after a crash.
            self._db.execute("PRAGMA locking_mode = EXCLUSIVE")
            self._db.execute("PRAGMA journal_mode = WAL")
            self._db.execute("PRAGMA synchronous = NORMAL")
            self._db.executescript(_TABLES)
        except sqlite3.DatabaseError as error:
            self._db.close()
            if error.sqlite_errorcode == sqlite3.SQLITE_FULL:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(directory)) from None
            raise ValueError(
                f"cannot open the import's saved progress in {directory}: {error}; is another import using it?"
            ) from None
        # The target may change, for example to another node: the import always checks what it has.
        if (known_source := self._get_or_set("source", source)) != source:
            self._db.close()
            raise ValueError(f"{directory} belongs to an import from {known_source}; {advice}")
        # A state that has progress but lacks this fact was begun before version 0.16.
        has_progress = self.covers_other_channels(())
        self.may_have_published_lanes = self._get_or_set("published_lanes", str(int(has_progress))) == "1"
        self.pass_number = int(self._get_or_set("pass", "0"))
        # What an interrupted pass has read from a running server may be outdated, and must not count as compared.
        if self._get_or_set("ended", "0") == str(self.pass_number) or not is_source_fixed:
            self.pass_number += 1
            self._set_to_pass("pass")
            # Users without a conversation any more may have been members before the last pass read the members.
            self._db.execute(
                "INSERT OR IGNORE INTO members SELECT type, id, uid, 0 FROM chats WHERE type NOT IN (?, ?)",
                (PERSON, AGENT),
            )
            for table in ("chats", "seats", "named", "proofs"):
                self._db.execute(f"DELETE FROM {table}")

    def close(self) -> None:
        self._db.close()

    def finish_pass(self) -> None:
        self._set_to_pass("ended")

    def _get_or_set(self, name: str, default: str) -> str:
        self._db.execute("INSERT OR IGNORE INTO facts VALUES (?, ?)", (name, default))
        value: str = self._db.execute("SELECT value FROM facts WHERE name = ?", (name,)).fetchone()[0]
        return value

    def _set_to_pass(self, name: str) -> None:
        self._db.execute("INSERT OR REPLACE INTO facts VALUES (?, ?)", (name, str(self.pass_number)))

    def add_channels(self, channels: Iterable[ChannelId]) -> None:
        self._execute_many("INSERT OR IGNORE INTO channels (type, id) VALUES (?, ?)", list(map(_key, channels)))

    def add_overrides(self, overrides: Iterable[ChannelOverrides]) -> None:
        self._execute_many(
            "INSERT INTO channels (type, id, given) VALUES (?, ?, ?) "
            "ON CONFLICT (type, id) DO UPDATE SET given = excluded.given",
            [(*_key(each.channel), msgspec.json.encode(each).decode()) for each in overrides],
        )

    def has_channel(self, channel: ChannelId) -> bool:
        return bool(self._db.execute("SELECT 1 FROM channels WHERE type = ? AND id = ?", _key(channel)).fetchone())

    def covers_other_channels(self, channels: Collection[ChannelId]) -> bool:
        """Whether an earlier run with this state has copied a channel that is not in `channels`; checked at the start.

        With no channels, it shows whether the import is resumed.
        """
        rows = self._db.execute(_STARTED_LOGS).fetchall()
        return any(ChannelId(kind, id_.removesuffix(CMD_SUFFIX)) not in channels for kind, id_ in rows)

    def overrides(self, channel: ChannelId) -> ChannelOverrides | None:
        """Return a channel's members and flags from the --channels file, or None if the file does not name it."""
        row = self._db.execute("SELECT given FROM channels WHERE type = ? AND id = ?", _key(channel)).fetchone()
        return msgspec.json.decode(row[0], type=ChannelOverrides) if row and row[0] else None

    def mark(self, kind: Mark, channels: Iterable[ChannelId]) -> None:
        self._execute_many("INSERT OR IGNORE INTO marks VALUES (?, ?, ?)", [(kind, *_key(each)) for each in channels])

    def unmark(self, kind: Mark, channels: Iterable[ChannelId]) -> None:
        rows = [(kind, *_key(each)) for each in channels]
        self._execute_many("DELETE FROM marks WHERE kind = ? AND type = ? AND id = ?", rows)

    def set_mark(self, kind: Mark, channel: ChannelId, *, is_on: bool) -> None:
        (self.mark if is_on else self.unmark)(kind, [channel])

    def is_marked(self, kind: Mark, channel: ChannelId) -> bool:
        query = "SELECT 1 FROM marks WHERE kind = ? AND type = ? AND id = ?"
        return bool(self._db.execute(query, (kind, *_key(channel))).fetchone())

    def marked(self, kind: Mark) -> set[ChannelId]:
        return {ChannelId(*row) for row in self._db.execute("SELECT type, id FROM marks WHERE kind = ?", (kind,))}

    def add_users(self, uids: Iterable[str]) -> None:
        """Queue users for copying, found on the old server or guessed from the files; none is reported as unknown."""
        rows = [(uid,) for uid in uids if uid.strip()]
        self._execute_many("INSERT OR IGNORE INTO users (uid) VALUES (?)", rows)
        self._execute_many("UPDATE named SET met = 1 WHERE uid = ?", rows)

    def add_named_users(self, uids: Iterable[str]) -> None:
        """Queue the users of the --users file for copying; they may be unknown to the old server."""
        rows = [(uid,) for uid in uids]
        self._execute_many("INSERT OR IGNORE INTO named (uid) VALUES (?)", rows)
        self._execute_many("INSERT OR IGNORE INTO users (uid) VALUES (?)", rows)

    def mark_user_found(self, uid: str) -> None:
        """Record that the old server has data of a user, so that the report does not list them as unknown."""
        self._db.execute("UPDATE named SET met = 1 WHERE uid = ?", (uid,))

    def users_not_found(self) -> list[str]:
        """Return users from the operator's file of whom the old server has no data."""
        return [uid for (uid,) in self._db.execute("SELECT uid FROM named WHERE met = 0 ORDER BY uid")]

    def pending_channels(self, *, commands: bool = False, without_threads: bool = False) -> list[ChannelId]:
        """Return the next channels to copy in this pass. With `commands`, logs of command messages instead.

        Such a log is a channel whose id ends with the command suffix, on both servers.
        """
        rows = self._db.execute(
            "SELECT type, id FROM channels WHERE done < ? AND (substr(id, ?) = ?) = ? AND type != ? LIMIT ?",
            (self.pass_number, -len(CMD_SUFFIX), CMD_SUFFIX, commands, THREAD if without_threads else -1, BATCH),
        )
        return [ChannelId(*row) for row in rows]

    def pending_users(self) -> list[str]:
        """Return the next users to copy in this pass."""
        rows = self._db.execute("SELECT uid FROM users WHERE done < ? LIMIT ?", (self.pass_number, BATCH))
        return [uid for (uid,) in rows]

    def count(self, table: str, *, done: bool = False) -> int:
        """Count the rows of a table. With `done`, only those completed in this pass."""
        where = f" WHERE done = {self.pass_number}" if done else ""
        found: int = self._db.execute(f"SELECT count(*) FROM {table}{where}").fetchone()[0]
        return found

    def position(self, channel: ChannelId) -> tuple[int, bytes]:
        """Return the message_seq up to which a channel is copied, and the digest of its messages up to there."""
        row = self._db.execute("SELECT seq, digest FROM channels WHERE type = ? AND id = ?", _key(channel)).fetchone()
        return row[0], row[1] or FIRST_DIGEST

    def set_position(self, channel: ChannelId, seq: int, digest: bytes) -> None:
        self._db.execute(
            "UPDATE channels SET seq = ?, digest = ? WHERE type = ? AND id = ?", (seq, digest, *_key(channel))
        )

    def finish_channel(self, channel: ChannelId, members: Sequence[str] | None, error: str = "") -> None:
        """Mark a channel as done in this pass, and record its members or its error for the final comparison.

        `members` is None if the old server does not list them. Otherwise recorded members who are not among them become
        former members.
        """
        digest = _members_digest(members or ())
        self._db.execute(
            "UPDATE channels SET members = ?, members_digest = ?, error = ?, done = ? WHERE type = ? AND id = ?",
            (None if members is None else len(members), digest, error, self.pass_number, *_key(channel)),
        )
        if members is not None:
            self._db.execute("UPDATE members SET gone = 1 WHERE type = ? AND id = ?", _key(channel))
            self._execute_many(
                "INSERT OR REPLACE INTO members VALUES (?, ?, ?, 0)", [(*_key(channel), uid) for uid in members]
            )

    def fail_channel(self, channel: ChannelId, error: str) -> None:
        """Mark a channel as not copied in this pass, with the reason."""
        self.finish_channel(channel, None, error)

    def has_pending_members(self, channel: ChannelId, members: Sequence[str] | None) -> bool:
        """Whether a channel of this import has failed, or its sorted `members` are not those that were copied."""
        query = "SELECT members, members_digest FROM channels WHERE type = ? AND id = ?"
        row = self._db.execute(query, _key(channel)).fetchone()
        return row is not None and (members is None or row != (len(members), _members_digest(members)))

    def retry_failed_channels(self) -> None:
        """Queue the channels again that an interrupted run could not copy."""
        self._db.execute("UPDATE channels SET done = 0 WHERE error != ''")

    def set_unread_counts(self, channel: ChannelId, counts: dict[str, int]) -> None:
        """Save the source's unread counts of a channel's users, for the final comparison."""
        rows = [(*_key(channel), *each) for each in counts.items()]
        self._execute_many("INSERT OR REPLACE INTO chats VALUES (?, ?, ?, 0, 0, ?)", rows)

    def fail_user(self, uid: str, error: str) -> None:
        self.finish_user(uid, [], f"not copied: {error}")

    def finish_user(self, uid: str, conversations: Sequence[Conversation], error: str = "") -> None:
        """Mark a user as done in this pass, and save their conversations, whose read positions are copied later."""
        rows = [
            (*_key(channel), uid, _limit_to_63_bits(read_seq), _limit_to_63_bits(deleted_seq), unread)
            for channel, read_seq, deleted_seq, unread, _ in conversations
        ]
        self._db.execute("BEGIN")
        self._db.execute("DELETE FROM chats WHERE uid = ?", (uid,))
        self._db.executemany("INSERT OR REPLACE INTO chats VALUES (?, ?, ?, ?, ?, ?)", rows)
        self._db.executemany(
            "INSERT INTO proofs VALUES (?, ?, ?) ON CONFLICT (type, id) DO UPDATE SET seq = max(seq, excluded.seq)",
            [(*_key(each.channel), _limit_to_63_bits(each.last_seq)) for each in conversations],
        )
        self._db.execute("UPDATE users SET done = ?, error = ? WHERE uid = ?", (self.pass_number, error, uid))
        self._db.execute("COMMIT")

    def proven_seq(self, channel: ChannelId) -> int:
        """Return the highest seq of a channel that a user's conversation has shown in this pass."""
        row = self._db.execute("SELECT seq FROM proofs WHERE type = ? AND id = ?", _key(channel)).fetchone()
        return row[0] if row else 0

    def open_streams(self, channel: ChannelId) -> set[int]:
        """Return the seqs of the messages whose streams had not ended when they were last copied."""
        rows = self._db.execute("SELECT seq FROM open_streams WHERE type = ? AND id = ?", _key(channel))
        return {seq for (seq,) in rows}

    def set_stream_open(self, channel: ChannelId, seq: int, is_open: bool) -> None:
        insert = "INSERT OR IGNORE INTO open_streams VALUES (?, ?, ?)"
        delete = "DELETE FROM open_streams WHERE type = ? AND id = ? AND seq = ?"
        self._db.execute(insert if is_open else delete, (*_key(channel), seq))

    def set_devices(self, devices: Iterable[Device]) -> None:
        self._db.execute("DELETE FROM devices")
        self._execute_many("INSERT OR REPLACE INTO devices VALUES (?, ?, ?, ?)", [tuple(device) for device in devices])

    def add_command_cursors(self, uid: str, cursors: Iterable[CommandCursor]) -> None:
        rows = [(cursor.channel.type, cursor.channel.id, uid, _limit_to_63_bits(cursor.read_seq)) for cursor in cursors]
        self._execute_many("INSERT OR REPLACE INTO seats VALUES (?, ?, ?, ?)", rows)

    def add_note(self, channel: ChannelId, seq: int, text: str) -> None:
        self._db.execute("INSERT OR REPLACE INTO notes VALUES (?, ?, ?, ?)", (*_key(channel), seq, text))

    def devices(self, after: tuple[str, int], limit: int) -> list[Device]:
        rows = self._db.execute(
            "SELECT uid, flag, level, hash FROM devices WHERE (uid, flag) > (?, ?) ORDER BY uid, flag LIMIT ?",
            (*after, limit),
        )
        return [Device(*row) for row in rows]

    def command_cursors(self, channel: ChannelId) -> dict[str, int]:
        """Return the read position of each user in a log of command messages."""
        return dict(self._db.execute("SELECT uid, read_seq FROM seats WHERE type = ? AND id = ?", _key(channel)))

    def add_former_members(self, channel: ChannelId, uids: Iterable[str]) -> None:
        """Record users who must be members only while old command messages are copied."""
        self._execute_many("INSERT OR IGNORE INTO members VALUES (?, ?, ?, 1)", [(*_key(channel), uid) for uid in uids])

    def former_members(self) -> list[tuple[ChannelId, list[str]]]:
        """Return by channel the users to remove from the new server once the command messages are copied.

        This import made them members, but they are no members on the old server.
        """
        rows = self._db.execute("SELECT type, id, uid FROM members WHERE gone = 1 ORDER BY type, id").fetchall()
        return [(ChannelId(*key), [uid for *_, uid in some]) for key, some in groupby(rows, lambda row: row[:2])]

    def former_members_of(self, channel: ChannelId) -> set[str]:
        rows = self._db.execute("SELECT uid FROM members WHERE type = ? AND id = ? AND gone = 1", _key(channel))
        return {uid for (uid,) in rows}

    def clear_former_members(self, channel: ChannelId) -> None:
        self._db.execute("DELETE FROM members WHERE type = ? AND id = ? AND gone = 1", _key(channel))

    def notes(self) -> list[tuple[ChannelId, int, str]]:
        """Return the messages that could not be copied unchanged, and what was copied instead."""
        rows = self._db.execute("SELECT type, id, seq, text FROM notes ORDER BY type, id, seq")
        return [(ChannelId(kind, id_), seq, text) for kind, id_, seq, text in rows]

    def conversations(self) -> Iterator[tuple[ChannelId, list[tuple[str, int, int]]]]:
        """Yield each channel with the read positions to copy: (uid, read_seq, deleted_seq) of each user."""
        # Read all rows of a channel at once: an open statement would keep the file locked if the import is interrupted.
        next_channel = "SELECT type, id FROM chats WHERE (type, id) > (?, ?) ORDER BY type, id LIMIT 1"
        positions = "SELECT uid, read_seq, deleted_seq FROM chats WHERE type = ? AND id = ? ORDER BY uid"
        key = (0, "")
        while key := self._db.execute(next_channel, key).fetchone():
            yield ChannelId(*key), self._db.execute(positions, key).fetchall()

    def unread_counts(self, uid: str) -> dict[ChannelId, int]:
        """Return the old server's unread counts of a user's visible conversations, for the final comparison."""
        rows = self._db.execute("SELECT type, id, unread FROM chats WHERE uid = ? AND unread IS NOT NULL", (uid,))
        return {ChannelId(kind, id_): unread for kind, id_, unread in rows}

    def users(self) -> Iterator[tuple[str, str]]:
        """Yield the uid of each user of the import, and why they were not copied completely, or ""."""
        yield from self._db.execute("SELECT uid, error FROM users ORDER BY uid").fetchall()

    def channels(self) -> Iterator[CopiedChannel]:
        rows = self._db.execute(
            "SELECT type, id, seq, digest, members, members_digest, error FROM channels ORDER BY type, id"
        ).fetchall()
        for kind, id_, seq, digest, members, members_digest, error in rows:
            channel = ChannelId(kind, id_)
            yield CopiedChannel(channel, seq, digest or FIRST_DIGEST, members, members_digest or b"", error)

    def _execute_many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        self._db.execute("BEGIN")
        self._db.executemany(statement, rows)
        self._db.execute("COMMIT")


def read_started_logs(directory: Path) -> list[ChannelId]:
    """Return the channels and command logs that earlier runs have started to copy, without starting another pass."""
    if not paths.exists(directory / FILE):
        return []
    try:
        with closing(sqlite3.connect(directory / FILE, timeout=1.0)) as db:
            db.execute("PRAGMA locking_mode = EXCLUSIVE")
            return [ChannelId(*row) for row in db.execute(_STARTED_LOGS)]
    except sqlite3.DatabaseError:
        return []  # ImportState explains why the file is unusable


def _key(channel: ChannelId) -> tuple[int, str]:
    return channel.type, channel.id


def _members_digest(members: Sequence[str]) -> bytes:
    return blake2b(b"".join(uid.encode() + b"\x00" for uid in members), digest_size=DIGEST_BYTES).digest()


def _limit_to_63_bits(number: int) -> int:
    # SQLite integers have 63 bits. The old server uses 2^64 - 1 for an empty channel.
    return min(number, (1 << 63) - 1)
