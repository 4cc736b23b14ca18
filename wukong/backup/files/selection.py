"""Decides which of the users' files a new backup needs. All of it blocks."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from wukong.backup.files.saved import FILE_LIST, SavedFile, read_checksum, read_file_list
from wukong.backup.manifest import Backup, FilesPart, Manifest, SlotPart, StoreKind, read_part
from wukong.backup.replay import read_entries
from wukong.channel.commands import FinishUpload, Guarded
from wukong.channel.messages.files.rows import FileRow
from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import prefix_end
from wukong.errors import DataError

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


def survey_chain(chain: Sequence[Backup]) -> tuple[set[str], dict[str, str]]:
    """Return the ids that backups list, and the checksum of each file's last copy that has its size."""
    listed, checksums = set(), {}
    for backup in chain:
        for saved in read_file_list(backup):
            listed.add(saved.id)
            with suppress(OSError):
                # Without pathlib, which would take most of the time of an hourly backup.
                if saved.sha256 and os.stat(f"{backup.path}/{saved.copy_name}").st_size == saved.size:
                    checksums[saved.id] = saved.sha256
    return listed, checksums


def files_without_copy(backups: Sequence[Backup]) -> set[str]:
    """The ids that backups need, and of which none has a copy. One that leaves its files out needs none."""
    needed, checksums = survey_chain(backups)
    for path, manifest in backups:
        digest = manifest.files.digest if manifest.files and not manifest.base else ""
        if digest and read_checksum(path / FILE_LIST) != digest:
            with suppress(DataError, OSError):
                needed.update(required_files(path, manifest.slots))
    return needed - checksums.keys()


def last_store_kind(earlier: Sequence[Backup]) -> StoreKind | None:
    """The kind of store according to backups that are passed newest first, for when no node can tell."""
    return next((each.manifest.files.store for each in earlier if each.manifest.files), None)


def plan_files(store: StoreKind | None, are_wanted: bool | None, earlier: Sequence[Backup]) -> FilesPart:
    """The manifest's entry for the files of a new backup, before any is copied.

    are_wanted: the operator's option, if any. earlier: the other backups of the directory, newest first."""
    recorded = (each.manifest.files.skips_bucket for each in earlier if each.manifest.files)
    # An upgrade must not fill the disk of a job that has never copied its bucket.
    was_skipped = next((each for each in recorded if each is not None), last_store_kind(earlier) == "bucket")
    skips_bucket = store == "bucket" and was_skipped and not are_wanted
    is_left_out = skips_bucket or are_wanted is False
    return FilesPart(store=store or "directory", is_left_out=is_left_out, skips_bucket=skips_bucket)
