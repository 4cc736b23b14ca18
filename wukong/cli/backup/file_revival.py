"""Gives restored messages their deleted files back, from the copies in the backups.

While a file has its row, its message binds it again by itself. Only the others are uploaded here.
"""

import asyncio
from collections.abc import Iterable
from itertools import islice
from pathlib import Path
from typing import Final

from wukong.api.admin.restoring import FILES_PER_REQUEST, MessageFile, MissingFilesBody, MissingFilesShape
from wukong.backup.lineage import Lineage
from wukong.backup.saved_files import SavedFile, read_checksum, read_file_list
from wukong.cli.backup.restore_client import RestoreClient
from wukong.cli.backup.shared import name_files
from wukong.cli.common.output import format_count
from wukong.cli.common.progress import ProgressCallback
from wukong.client.errors import ApiError

_PROGRESS_INTERVAL_COUNT: Final = 100


class FileRevival:
    """One run that uploads files. directory: of the backups."""

    def __init__(self, admin: RestoreClient, directory: Path, progress: ProgressCallback) -> None:
        self._admin = admin
        self._directory = directory
        self._progress = progress
        self._missing: dict[str, SavedFile] = {}
        self._problem = ""
        self._restored_count = 0

    async def find_missing(self, files: Iterable[SavedFile]) -> None:
        """Note those of the files that the cluster lacks, although their messages name them.

        files: as the rows of a backup have them, so each has its own message and not one that has a mere link."""
        remaining = iter(files)
        while page := {each.id: each for each in islice(remaining, FILES_PER_REQUEST)}:
            named = [
                MessageFile(each.id, each.channel_id, each.channel_type, each.message_seq) for each in page.values()
            ]
            answer = await self._admin.post_with_retries(MissingFilesShape, "/restore/files", MissingFilesBody(named))
            self._missing |= {file_id: page[file_id] for file_id in answer.missing}

    async def upload(self) -> None:
        """Upload the missing files. It ends at the first failure that is not about a single file."""
        total = len(self._missing)
        for backup in Lineage(self._directory).newest_first() if total else ():
            for saved in read_file_list(backup) if self._missing else ():
                if saved.id not in self._missing:
                    continue
                path = saved.path_in(backup.path)
                if await asyncio.to_thread(read_checksum, path) != saved.sha256:
                    continue
                if not self._restored_count % _PROGRESS_INTERVAL_COUNT:
                    self._progress(f"file {self._restored_count + 1:,} of {total:,}", self._restored_count, total)
                try:
                    await self._admin.restore_file(self._missing[saved.id], path)
                except ApiError as error:
                    if error.code == "upload_used":
                        self._problem = "their deletion is still in progress"
                        continue
                    # With this code, the message was recalled or erased meanwhile.
                    if error.code != "upload_not_found":
                        self._problem = str(error)
                        return
                else:
                    self._restored_count += 1
                del self._missing[saved.id]

    @property
    def has_restored(self) -> bool:
        return bool(self._restored_count)

    @property
    def is_incomplete(self) -> bool:
        return bool(self._missing)

    def to_json(self) -> dict[str, int]:
        return {"restored": self._restored_count, "not_restored": len(self._missing)}

    def lines(self) -> list[str]:
        count = self._restored_count
        lines = [f"Uploaded {format_count(count, 'deleted file')} from the backups."] if count else []
        if self._missing:
            reason = "they were deleted, and no backup has an intact copy. Backups have no files of a bucket"
            if self._problem:
                reason = f"{self._problem}. Repeat this command later"
            lines.append(f"Not restored: {name_files(list(self._missing.values()))}, because {reason}.")
        return lines
