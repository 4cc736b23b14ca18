"""Login history of this node in local files: sessions with their times and addresses, and refused logins.

It is not in the replicated log, because that would make logins more expensive. A JSON line is written when a session
starts, and a complete one when it ends. The oldest file is deleted when the files are too large or too old.
"""

import asyncio
import logging
import os
import re
import struct
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple

import msgspec

from wukong.dispatch.gateway import SESSION_NUMBER_STEP
from wukong.dispatch.session_registry import LocalSession
from wukong.limits import DAY_MS, MIB, SECOND_MS
from wukong.store.own_files import LOGIN_FILE
from wukong.util import paths
from wukong.util.aging import Aging
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle
from wukong.util.process import sync_file_data

log = logging.getLogger(__name__)

DIRECTORY: Final = "logins"
TOTAL_LIMIT_BYTES: Final = 256 * MIB
FILE_LIMIT_BYTES: Final = 8 * MIB
BUFFER_LIMIT_BYTES: Final = 8 * MIB
"""Of lines that are not written yet. Further ones are dropped."""
SAVE_INTERVAL_S: Final = 1.0
RESULTS_LIMIT_COUNT: Final = 500
"""For one user. Older records are left out."""
NODE_ENDED: Final = "node_ended"
"""The reason for sessions that were open when the node's process ended."""

_CHUNK_BYTES = MIB // 4
_REFUSED = b'"refused":true}'
_LINE_START = b'{"uid":'
# A line's uid up to the first quote in it. Not anchored, because a line may directly follow an incomplete one.
_find_uids = re.compile(rb'uid":"[^"]*+').findall
# Maps a byte to one of the planes 1 to 16 of Unicode, in which every code point is a valid character.
_PLANES = bytes(range(1, 17)) * 16
# A record may be this much older than its file, because logins and writes take time.
_MAX_DELAY_MS = 10 * 60 * SECOND_MS


class LoginRecord(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """One line of the login history: a session or a refused login. Times are unix ms, 0 if they do not apply."""

    uid: str
    """Must be the first field, because lines are found by their beginning. If empty, all sessions of the node ended,
    or those of the gateway whose number is in `session`."""
    session: int = 0
    device_flag: int = 0
    device_id: str = ""
    address: str = ""
    at_ms: int
    ended_ms: int = 0
    why: str = ""
    text: str = ""
    refused: bool = False


_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(LoginRecord).decode


class _Block(NamedTuple):
    """Whole lines of a file, with an index that shows which users they may belong to."""

    start: int
    end: int
    hashes: str
    """One character for the uid of each line."""


class LoginRecorder:
    """Collects the lines of logins, logouts and refused logins. A worker passes them to its core's `LoginHistory`.

    gateway: the number of a worker's gateway; 0 in the core."""

    def __init__(self, clock: Clock, gateway: int = 0) -> None:
        self._clock = clock
        self._gateway = gateway
        self._lines: list[bytes] = []
        self._buffered_bytes = 0

    def record_login(self, session: LocalSession) -> None:
        self._add(_make_record(session))

    def record_logout(self, session: LocalSession, why: str, text: str) -> None:
        self._add(_make_record(session, ended_ms=self._clock.now_ms(), why=why, text=text))

    def record_all_ended(self, why: str, gateway: int | None = None) -> None:
        """Record in one line that all sessions of a gateway have ended; by default those of this process.

        That is when the process disconnects all clients, when a worker ends, and at every start for the sessions that
        the previous process left open."""
        now_ms, session = self._clock.now_ms(), self._gateway if gateway is None else gateway
        self._add(LoginRecord(uid="", session=session, at_ms=now_ms, ended_ms=now_ms, why=why))

    def record_refusal(self, session: LocalSession, why: str) -> None:
        self._add(_make_record(session, refused=True, why=why))

    def _add(self, record: LoginRecord) -> None:
        if self._buffered_bytes < BUFFER_LIMIT_BYTES:
            line = _encode(record)
            self._lines.append(line)
            self._buffered_bytes += len(line)

    def pop_lines(self) -> list[bytes]:
        lines, self._lines, self._buffered_bytes = self._lines, [], 0
        return lines


class LoginHistory(LoginRecorder):
    """Writes the lines to local files, and finds those of a user for operators."""

    def __init__(self, directory: Path, clock: Clock, retention_ms: int) -> None:
        super().__init__(clock)
        self.collect_from_workers: Callable[[], Awaitable[None]] | None = None
        self._directory = directory
        self._retention_ms = retention_ms
        self.aging = Aging.trusting(clock.now_ms)
        """A node's core replaces it."""
        # Built when the first user is forgotten, so that logins cost nothing more. About 3% of the files' size.
        self._blocks: dict[Path, list[_Block]] = {}
        self._write_lock = asyncio.Lock()
        self._find_lock = asyncio.Lock()
        self._log_throttle = LogThrottle(clock, 60.0)
        # Sessions without an end in the files ended with the previous process.
        self.record_all_ended(NODE_ENDED)

    def add_lines(self, lines: list[bytes]) -> None:
        """Take the lines of a worker."""
        if self._buffered_bytes < BUFFER_LIMIT_BYTES:
            self._lines += lines
            self._buffered_bytes += sum(map(len, lines))

    # -- files --

    async def run(self) -> None:
        """Write buffered login records to disk once a second, until cancelled."""
        while True:
            await asyncio.sleep(SAVE_INTERVAL_S)
            await self.flush()

    async def flush(self) -> None:
        """Write the buffered login records to disk: once a second, before a search, and at shutdown.

        When it begins a new file, it deletes the files that are too old or over the size limit."""
        async with self._write_lock:
            if not (lines := self.pop_lines()):
                return
            try:
                await asyncio.to_thread(self._write, lines, self._clock.now_ms(), self.aging.largest_doubt_ms())
            except OSError as error:
                if self._log_throttle():
                    log.warning("the login history cannot be written to %s: %s", self._directory, error.strerror)

    def _write(self, lines: list[bytes], now_ms: int, doubt_ms: int) -> None:
        files = self._files()
        newest = files[-1] if files else None
        if newest is None or newest.stat().st_size >= FILE_LIMIT_BYTES or now_ms - int(newest.stem) >= DAY_MS:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            newest = self._directory / f"{now_ms:015}.jsonl"
            kept_bytes = FILE_LIMIT_BYTES + sum(each.stat().st_size for each in files)
            for old, following in pairwise([*files, newest]):
                if kept_bytes > TOTAL_LIMIT_BYTES or now_ms - int(following.stem) > self._retention_ms + doubt_ms:
                    kept_bytes -= old.stat().st_size
                    old.unlink()
        handle = os.open(newest, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        with os.fdopen(handle, "ab") as file:
            file.write(b"\n".join([*lines, b""]))

    async def erase(self, uids: set[str] | None) -> None:
        """Delete the records of users who are forgotten, or with None those of all users. Raises OSError."""
        await self.flush()
        async with self._write_lock:
            await asyncio.to_thread(self._erase, uids)

    def _erase(self, uids: set[str] | None) -> None:
        """Overwrite the users' lines with spaces, which needs no free disk space and keeps all other lines in place."""
        by_hash: dict[str, list[bytes]] = {}
        for prefix in map(_line_prefix, uids or ()):
            by_hash.setdefault(_hash_uids(prefix), []).append(prefix)
        self._blocks = {path: self._blocks.get(path, []) for path in self._files()}
        for path, blocks in self._blocks.items():
            with suppress(FileNotFoundError), path.open("r+b") as file:
                _index_new_lines(file, blocks)
                is_changed = False
                for block in blocks:
                    if uids is None:
                        prefixes = {_LINE_START}
                    elif found := [each for each in by_hash if each in block.hashes]:
                        prefixes = {prefix for each in found for prefix in by_hash[each]}
                    else:
                        continue
                    chunk = os.pread(file.fileno(), block.end - block.start, block.start)
                    for start, end in _find_spans(chunk, prefixes):
                        os.pwrite(file.fileno(), b" " * (end - start), block.start + start)
                        is_changed = True
                if is_changed:
                    sync_file_data(file.fileno())

    def _files(self) -> list[Path]:
        """List the files from the oldest to the newest. Each is named by the time of its creation."""
        return [each for each in paths.list_dir(self._directory) if LOGIN_FILE.fullmatch(each.name)]

    # -- read on request --

    async def find(self, uid: str, since_ms: int, until_ms: int, *, include_refused: bool = True) -> list[LoginRecord]:
        """Find a user's sessions, and refused logins, in a period. Returns the newest ones, oldest first."""
        async with self._find_lock:
            if self.collect_from_workers is not None:
                await self.collect_from_workers()
            await self.flush()
            return await asyncio.to_thread(self._find, uid, since_ms, until_ms, include_refused)

    def _find(self, uid: str, since_ms: int, until_ms: int, refused: bool) -> list[LoginRecord]:
        """Search the files for a user's logins in a period, newest first, and merge each login with its logout.

        Stops at RESULTS_LIMIT_COUNT: an app may have tried a wrong token every few seconds for weeks."""
        found: list[LoginRecord] = []
        # Sessions whose last line was read, and not the first one yet.
        unmatched: set[tuple[int, int]] = set()
        # By gateway, or 0 for all: the end of the sessions that started before it.
        ends: dict[int, LoginRecord] = {}
        for record in self._read_records(uid, since_ms, until_ms, refused):
            key = record.session, record.at_ms
            if not record.uid:
                ends = (ends if record.session else {}) | {record.session: record}
            elif key in unmatched:
                unmatched.remove(key)
            else:
                if record.ended_ms:
                    unmatched.add(key)
                elif (end := ends.get(record.session % SESSION_NUMBER_STEP, ends.get(0))) and not record.refused:
                    record.ended_ms, record.why = end.ended_ms, end.why
                if record.at_ms <= until_ms and _last_ms(record) >= since_ms:
                    found.append(record)
                    if len(found) == RESULTS_LIMIT_COUNT:
                        break
        found.reverse()
        return sorted(found, key=lambda each: each.at_ms)

    def _read_records(self, uid: str, since_ms: int, until_ms: int, refused: bool) -> Iterator[LoginRecord]:
        """Read the records of a user and of the node, the newest first. Skips refused logins outside of the period."""
        # No client can fake this in a device id or uid, because quotes are escaped there.
        prefixes = [_line_prefix(""), _line_prefix(uid)]
        next_ms = 1 << 62
        for path in reversed(self._files()):
            begin_ms, end_ms = int(path.stem), next_ms
            next_ms = begin_ms
            include_refused = refused and begin_ms - _MAX_DELAY_MS <= until_ms and end_ms >= since_ms
            # The file may be deleted meanwhile.
            with suppress(FileNotFoundError), path.open("rb") as file:
                for chunk in _read_backwards(file):
                    for start, end in reversed(_find_spans(chunk, prefixes)):
                        line = chunk[start:end]
                        if not include_refused and line.endswith(_REFUSED):
                            continue
                        try:
                            yield _decode(line)
                        except msgspec.DecodeError:
                            # Incomplete, because the disk was full.
                            continue


def _make_record(session: LocalSession, **outcome: Any) -> LoginRecord:  # any: further fields of the record
    return LoginRecord(
        uid=session.uid,
        session=session.number,
        device_flag=session.device_flag,
        device_id=session.device_id,
        address=session.peer[0],
        at_ms=session.opened_ms,
        **outcome,
    )


def _last_ms(record: LoginRecord) -> int:
    return record.at_ms if record.refused else record.ended_ms or 1 << 62


def _line_prefix(uid: str) -> bytes:
    return _LINE_START + msgspec.json.encode(uid) + b","


def _hash_uids(lines: bytes) -> str:
    """Hash the uid of each line to one character, which is valid only in this process.

    Python finds a character 15 times faster than a sequence of four bytes."""
    uids = _find_uids(lines)
    utf32 = bytearray(struct.pack(f"{len(uids)}q", *map(hash, uids))[::2])
    utf32[2::4], utf32[3::4] = utf32[2::4].translate(_PLANES), bytes(len(uids))
    return utf32.decode("utf-32-le")


def _index_new_lines(file: BinaryIO, blocks: list[_Block]) -> None:
    """Extend the blocks of a file to its end."""
    if blocks and blocks[-1].end == file.seek(0, os.SEEK_END):
        return
    # The last block is read again, because it may be small or end within a line.
    start = file.seek(blocks.pop().start if blocks else 0)
    while chunk := file.read(_CHUNK_BYTES) + file.readline():
        blocks.append(_Block(start, start + len(chunk), _hash_uids(chunk)))
        start += len(chunk)


def _read_backwards(file: BinaryIO) -> Iterator[bytes]:
    """Read a file backwards in chunks of whole lines."""
    at, rest = file.seek(0, os.SEEK_END), b""
    while at:
        before = max(0, at - _CHUNK_BYTES)
        file.seek(before)
        chunk, at = file.read(at - before) + rest, before
        # The first line may be incomplete; its beginning is in the next chunk.
        first_end = chunk.find(b"\n") + 1 or len(chunk) if before else 0
        rest = chunk[:first_end]
        yield chunk[first_end:]


def _find_spans(chunk: bytes, prefixes: Iterable[bytes]) -> list[tuple[int, int]]:
    """Find the start and end of a chunk's lines that begin with one of the prefixes, using bytes.find.

    A loop over all lines would hold the GIL for too long."""
    positions = []
    for prefix in prefixes:
        at = chunk.find(prefix)
        while at >= 0:
            positions.append(at)
            at = chunk.find(prefix, at + 1)
    # The last line of a file has no end if the disk was full.
    return [(at, chunk.find(b"\n", at) % (len(chunk) + 1)) for at in sorted(positions)]
