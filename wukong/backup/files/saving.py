"""Writes the copies of the users' files into a new backup, and their list. All of it blocks.

Files never cost the messages. If the disk has no room for them or fails, the backup lists them as lacking.
"""

import errno
import hashlib
import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from wukong.backup.access import open_regular_file
from wukong.backup.files.saved import FILE_LIST, FILES_FOLDER, FileProgress, SavedFile, find_copies, read_checksum
from wukong.backup.files.selection import last_store_kind, plan_files, required_files
from wukong.backup.manifest import Backup, FilesPart
from wukong.backup.room import server_room_bytes
from wukong.files.store import CHUNK_BYTES, object_name
from wukong.limits import MIB
from wukong.store.disk_usage import read_disk_usage
from wukong.util import paths
from wukong.util.metrics import format_bytes
from wukong.util.process import fsync_directory, sync_file

_RESERVED_BACKUPS_COUNT: Final = 2
"""Files leave room for this many full backups without files."""
_MIN_RESERVE_BYTES: Final = 4 * MIB
"""The hourly backups of a small site take more blocks of the disk than its rows."""
_LINE_BYTES: Final = 400
"""What a file takes in the list and in its folder, also if its copy is a link."""


class FileFaults(NamedTuple):
    """What went wrong with the files of a new backup."""

    damaged_copies_count: int = 0
    """Files of which an earlier backup has a damaged copy."""
    damaged_count: int = 0
    """Files whose bytes in the store differ from those of their upload."""
    problem: str = ""
    """Why files are lacking that the store may have intact. Empty if it has lost all that the backup lacks."""


class FileSource(NamedTuple):
    """What the operator says about the files of stopped nodes, because a data directory does not know their store."""

    directory: Path | None = None
    is_bucket: bool = False
    progress: FileProgress = lambda done, total: None
    are_wanted: bool | None = None


class _NoRoom(OSError):
    """A copy would use the space that is reserved for messages."""


class CopyWriter:
    """Writes one copy into a backup. Call `abort` in the end, which deletes it unless `finish` has succeeded."""

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path, self._file, self._checksum = path, path.open("xb"), hashlib.sha256()
        self._is_finished = False
        self.size_bytes = 0

    def write(self, data: bytes) -> None:
        self._file.write(data)
        self._checksum.update(data)
        self.size_bytes += len(data)

    def finish(self) -> str:
        """Sync the copy, and return its checksum."""
        self._file.flush()
        sync_file(self._file.fileno())
        self._is_finished = True
        return self._checksum.hexdigest()

    def abort(self) -> None:
        if not self._is_finished:
            self._path.unlink()
        self._file.close()


class FileSaver:
    """Collects the files of a new backup in its folder.

    earlier: the other backups of the directory, newest first. wanted: the files that it still needs, by their ids.
    is_server_running: also leave room for a server on the same disk."""

    def __init__(
        self,
        backup: Backup,
        earlier: Sequence[Backup],
        wanted: dict[str, SavedFile],
        progress: FileProgress,
        *,
        is_server_running: bool = False,
    ) -> None:
        self.folder, self.wanted = backup.path, wanted
        self.damaged_ids: set[str] = set()
        """Files whose bytes in the store differ from those of their upload."""
        self.problem = ""
        """Why the disk has not taken a file."""
        self._earlier, self._progress = earlier, progress
        self._is_server_running = is_server_running
        self._saved: list[SavedFile] = []
        self._damaged_copy_ids: set[str] = set()
        self._disk_error: OSError | None = None
        full = next((each for _, each in (backup, *earlier) if not each.base), backup.manifest)
        list_bytes = _LINE_BYTES * (len(wanted) + (full.files.count if full.files else 0))
        self._reserve_bytes = _MIN_RESERVE_BYTES + _RESERVED_BACKUPS_COUNT * (full.size_bytes + list_bytes)

    @property
    def can_write(self) -> bool:
        return self._disk_error is None

    @property
    def faults(self) -> FileFaults:
        return FileFaults(len(self._damaged_copy_ids), len(self.damaged_ids & self.wanted.keys()), self.problem)

    @contextmanager
    def catching_disk_errors(self) -> Iterator[None]:
        """Leave a file lacking if the block cannot write it. All later ones too, unless a smaller one may fit."""
        try:
            yield
        except OSError as error:
            # Without the error's own text, whose path has the id.
            self.problem = f"{self.folder.parent}: {error.strerror}"
            if not isinstance(error, _NoRoom) and error.errno != errno.EFBIG:
                self._disk_error = error

    def require_room(self, size_bytes: int) -> None:
        """Raise OSError unless the disk has room for a copy, besides the messages of the next backups."""
        usage = read_disk_usage(self.folder)
        reserve_bytes = self._reserve_bytes + (server_room_bytes(usage.total_bytes) if self._is_server_running else 0)
        if usage.total_bytes and usage.free_bytes - size_bytes < reserve_bytes:
            reserve = format_bytes(reserve_bytes)
            raise _NoRoom(
                errno.ENOSPC,
                f"the backup disk is too full to copy more files ({reserve} is reserved for messages); free up space",
            )

    def add_copy(self, file: SavedFile, sha256: str) -> None:
        """List a copy that was just written from the store, or delete it if it is damaged. Raises OSError."""
        try:
            if file.accepts(sha256):
                # Copies that are written at the same time fill the disk together.
                self.require_room(0)
                self._add(file, sha256)
            else:
                self.damaged_ids.add(file.id)
        finally:
            if file.id in self.wanted:
                file.path_in(self.folder).unlink()

    def _add(self, file: SavedFile, sha256: str) -> None:
        # `prune` takes a backup in which nothing changes for an interrupted one.
        os.utime(self.folder)
        self._saved.append(replace(self.wanted.pop(file.id), size=file.size, sha256=sha256))
        self._progress(len(self._saved), len(self._saved) + len(self.wanted))

    def link_earlier(self) -> Iterator[None]:
        """Take the intact copies of earlier backups, as hard links if possible. Yields after each file."""
        for backup in self._earlier:
            for source, saved in find_copies(backup, self.wanted):
                with self.catching_disk_errors():
                    self._link(saved, source)
                yield

    def _link(self, saved: SavedFile, source: Path) -> None:
        # Links share their bytes, so damage would otherwise pass into all later backups.
        if read_checksum(source) != saved.sha256:
            self._damaged_copy_ids.add(saved.id)
            return
        path = saved.path_in(self.folder)
        path.parent.mkdir(parents=True, exist_ok=True)
        try:
            os.link(source, path)
        except FileNotFoundError:
            return  # its backup has just been pruned
        except OSError:
            self._copy(replace(saved, digest=saved.sha256), source)
        else:
            self._add(saved, saved.sha256)

    def copy_from(self, store: Path) -> None:
        """Copy the wanted files that the directory of a stopped cluster has whole."""
        for file in list(self.wanted.values()):
            with self.catching_disk_errors():
                self._copy(file, store / object_name(file.id))

    def _copy(self, file: SavedFile, source: Path) -> None:
        if not self.can_write:
            return
        self.require_room(file.size)
        writer = CopyWriter(file.path_in(self.folder))
        try:
            for chunk in self._read_chunks(source):
                writer.write(chunk)
            if writer.size_bytes == file.size:
                self.add_copy(file, writer.finish())
        finally:
            writer.abort()

    def _read_chunks(self, path: Path) -> Iterator[bytes]:
        """Yield as much of a file as can be read. A fault is recorded, and other files are still copied."""
        try:
            with suppress(FileNotFoundError), open_regular_file(path) as file:
                while chunk := file.read(CHUNK_BYTES):
                    yield chunk
        except OSError as error:
            self.problem = f"{path.parent}: {error.strerror}"

    def finish(self, part: FilesPart) -> FilesPart:
        """List the files that are still wanted as lacking, sync all, and complete the entry for the manifest."""
        if not self._saved and not self.wanted:
            return part
        if self._disk_error and self._disk_error.errno in (errno.ENOSPC, errno.EDQUOT):
            self._free_reserve()
        with self.catching_disk_errors():
            size_bytes = sum(each.size for each in self._saved)
            digest = self._write_list()
            return replace(part, count=len(self._saved), bytes=size_bytes, lacking=len(self.wanted), digest=digest)
        # Without their list, the copies are of no use, and the manifest may need their space.
        shutil.rmtree(self.folder / FILES_FOLDER, ignore_errors=True)
        (self.folder / FILE_LIST).unlink(missing_ok=True)
        self.wanted |= {each.id: each for each in self._saved}
        return replace(part, lacking=len(self.wanted))

    def _free_reserve(self) -> None:
        """Delete the last copies of a full disk. Its free space may not have shown that, as with a quota."""
        freed_bytes = 0
        with suppress(OSError):
            while self._saved and freed_bytes < self._reserve_bytes:
                status = (path := self._saved[-1].path_in(self.folder)).stat()
                if status.st_nlink > 1:
                    return
                path.unlink()
                file = self._saved.pop()
                self.wanted[file.id] = replace(file, sha256="")
                freed_bytes += status.st_size

    def _write_list(self) -> str:
        """Returns the list's checksum. Raises OSError."""
        encode = msgspec.json.Encoder().encode
        writer = CopyWriter(self.folder / FILE_LIST)
        try:
            for file in chain(self._saved, self.wanted.values()):
                writer.write(encode(file) + b"\n")
            digest = writer.finish()
        finally:
            writer.abort()
        if paths.exists(copies := self.folder / FILES_FOLDER):
            for folder in (*copies.iterdir(), copies):
                fsync_directory(folder)
        return digest


def save_stopped_files(
    backup: Backup, source: FileSource, earlier: Sequence[Backup]
) -> tuple[FilesPart | None, FileFaults]:
    """Save those files of stopped nodes that earlier backups or their directory have. A bucket is not read."""
    store = last_store_kind(earlier)
    if source.directory or source.is_bucket:
        store = "directory" if source.directory else "bucket"
    if (part := plan_files(store, source.are_wanted, earlier)).is_left_out:
        return part if store else None, FileFaults()
    saver = FileSaver(backup, earlier, required_files(backup.path, backup.manifest.slots), source.progress)
    if not saver.wanted and not store:
        return None, FileFaults()
    for _ in saver.link_earlier():
        pass
    if source.directory:
        saver.copy_from(source.directory)
    return saver.finish(part), saver.faults
