"""Decides which of the users' files a new backup needs, and writes their copies and their list. All of it blocks."""

import hashlib
import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from wukong.backup.manifest import Backup, FilesPart, Manifest, SlotPart, StoreKind, read_part
from wukong.backup.replay import read_entries
from wukong.backup.saved_files import FILE_LIST, FILES_FOLDER, FileProgress, SavedFile, read_checksum, read_file_list
from wukong.channel.commands import FinishUpload, Guarded
from wukong.channel.messages.files.rows import FileRow
from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import prefix_end
from wukong.errors import DataError
from wukong.files.store import CHUNK_BYTES, object_name
from wukong.util.process import fsync_directory, sync_file

_decode_row = msgspec.msgpack.Decoder(FileRow).decode


def required_files(folder: Path, slots: Sequence[SlotPart]) -> dict[str, SavedFile]:
    """The files that a full backup's rows need, by their ids. Erased ones are left out. Raises DataError."""
    files = (each for part in slots for each in _files_in_rows(folder / part.file, part))
    return {each.id: each for each in files if each.is_required}


def _files_in_rows(path: Path, part: SlotPart) -> Iterator[SavedFile]:
    # These rows sort before those of messages and members, so only a small part of the slot is read.
    for rows in read_part(path, part):
        for key, row in rows:
            if key.startswith(row_keys.FILE):
                yield SavedFile.from_row(key.removeprefix(row_keys.FILE).decode(), _decode_row(row))
        if rows and rows[-1][0] >= prefix_end(row_keys.FILE):
            return


def uploaded_ids(folder: Path, manifest: Manifest) -> Iterator[str]:
    """Yield the files whose upload has ended in the entries of an incremental backup."""
    for part in manifest.slots:
        # A program can back up a newer server, whose entries it cannot decode.
        with suppress(DataError):
            for pack in (pack for entry in read_entries(folder / part.file, part) for pack in entry.packs):
                commands = (each.command if isinstance(each, Guarded) else each for each in pack.commands)
                yield from (each.id for each in commands if isinstance(each, FinishUpload))


def survey_chain(chain: Sequence[Backup]) -> tuple[set[str], set[str]]:
    """Return the ids that backups list, and those of which they have a copy, judged by its size."""
    listed, present = set(), set()
    for backup in chain:
        for saved in read_file_list(backup):
            listed.add(saved.id)
            with suppress(OSError):
                if saved.sha256 and saved.path_in(backup.path).stat().st_size == saved.size:
                    present.add(saved.id)
    return listed, present


def last_store_kind(earlier: Sequence[Backup]) -> StoreKind | None:
    """The kind of store according to backups that are passed newest first, for when no node can tell."""
    return next((each.manifest.files.store for each in earlier if each.manifest.files), None)


class CopyWriter:
    """Writes one copy into a backup. Call `abort` in the end, which deletes it unless `finish` has succeeded."""

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path, self._file, self._checksum = path, path.open("wb"), hashlib.sha256()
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
    """Collects the files of a new backup in its folder. Methods raise OSError if that cannot be written.

    wanted: the files that it still needs, by their ids."""

    def __init__(self, folder: Path, wanted: dict[str, SavedFile], progress: FileProgress) -> None:
        self.folder, self.wanted = folder, wanted
        self.damaged_ids: set[str] = set()
        """Files of which an earlier backup has a damaged copy."""
        self._progress = progress
        self._count = self._bytes = 0

    def add(self, file: SavedFile, sha256: str) -> None:
        """List a file whose copy is in the folder."""
        self._append([msgspec.structs.replace(self.wanted.pop(file.id), sha256=sha256)])
        self._count += 1
        self._bytes += file.size
        self._progress(self._count, self._count + len(self.wanted))

    def _append(self, files: list[SavedFile]) -> None:
        # Written at once, because `prune` takes a backup in which nothing changes for an interrupted one.
        with (self.folder / FILE_LIST).open("ab") as lines:
            lines.write(msgspec.json.Encoder().encode_lines(files))

    def link_earlier(self, earlier: Sequence[Backup]) -> Iterator[None]:
        """Take the intact copies of earlier backups, as hard links if possible. Yields after each file."""
        for backup in earlier:
            for saved in read_file_list(backup) if self.wanted else ():
                if saved.sha256 and saved.id in self.wanted:
                    self._link(saved, saved.path_in(backup.path))
                    yield

    def _link(self, saved: SavedFile, source: Path) -> None:
        # Links share their bytes, so damage would otherwise pass into all later backups.
        if read_checksum(source) != saved.sha256:
            self.damaged_ids.add(saved.id)
            return
        path = saved.path_in(self.folder)
        path.parent.mkdir(parents=True, exist_ok=True)
        try:
            os.link(source, path)
        except FileNotFoundError:
            return  # its backup has just been pruned
        except OSError:
            shutil.copyfile(source, path)
            with path.open("rb") as copy:
                sync_file(copy.fileno())
        self.add(saved, saved.sha256)

    def copy_from(self, store: Path) -> None:
        """Copy the wanted files that the directory of a stopped cluster has whole."""
        for file in list(self.wanted.values()):
            writer = CopyWriter(file.path_in(self.folder))
            try:
                for chunk in _readable_chunks(store / object_name(file.id)):
                    writer.write(chunk)
                if writer.size_bytes == file.size:
                    self.add(file, writer.finish())
            finally:
                writer.abort()

    def finish(self) -> FilesPart:
        """List the files that are still wanted as lacking, sync all, and return the entry for the manifest."""
        if not self._count and not self.wanted:
            return FilesPart(store="directory")
        self._append(list(self.wanted.values()))
        with (self.folder / FILE_LIST).open("rb") as lines:
            sync_file(lines.fileno())
            digest = hashlib.file_digest(lines, "sha256").hexdigest()
        if (copies := self.folder / FILES_FOLDER).exists():
            for folder in (*copies.iterdir(), copies):
                fsync_directory(folder)
        lacking = len(self.wanted)
        return FilesPart(store="directory", count=self._count, bytes=self._bytes, lacking=lacking, digest=digest)


def _readable_chunks(path: Path) -> Iterator[bytes]:
    with suppress(OSError), path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            yield chunk
