"""Gives restored messages their files back, from the copies in the backups.

While a file has its row, its message binds it again by itself, and it is repaired if the store has lost or damaged it.
The others are revived.
"""

from collections.abc import Callable, Iterable
from itertools import batched
from pathlib import Path
from typing import Final

from wukong.api.admin.restoring import FILES_PER_REQUEST, MessageFile, MissingFilesBody, MissingFilesShape
from wukong.backup.files.saved import SavedFile
from wukong.channel.messages.files.ids import lowest_id_of_slot, slot_of_file
from wukong.channel.schema.ids import ChannelId, home_of
from wukong.cli.backup.restore_client import RestoreClient
from wukong.cli.backup.shared import name_files
from wukong.cli.common.output import format_count
from wukong.cli.common.progress import ProgressCallback
from wukong.cli.files.repair import FileRepair, read_backups
from wukong.cli.files.transfers import list_pages
from wukong.cli.files.verification import Verification

_PROGRESS_INTERVAL_COUNT: Final = 100


def is_in_chat(file: SavedFile, channel: ChannelId) -> bool:
    """Whether a file belongs to a channel, or to one of its threads."""
    own = ChannelId(file.channel_type, file.channel_id)
    return channel in (own, home_of(own))


class FileRevival:
    """One run that checks and uploads files. directory: of the backups that have their copies."""

    def __init__(self, admin: RestoreClient, directory: Path, progress: ProgressCallback) -> None:
        self._admin = admin
        self._progress = progress
        self._repair = FileRepair(admin, read_backups(directory))
        self._verification = Verification(admin)
        self._deleted: dict[str, SavedFile] = {}
        self._live: dict[str, SavedFile] = {}
        self._done_count = 0

    async def find_missing(self, files: Iterable[SavedFile]) -> None:
        """Note those of one slot's files that their messages name, whether or not the cluster still has them.

        files: as the rows of a backup have them, so each has its own message and not one that has a mere link."""
        other_ids = set[str]()
        for batch in batched(files, FILES_PER_REQUEST):
            page = {each.id: each for each in batch}
            named = [
                MessageFile(each.id, each.channel_id, each.channel_type, each.message_seq) for each in page.values()
            ]
            answer = await self._admin.post_with_retries(MissingFilesShape, "/restore/files", MissingFilesBody(named))
            self._deleted |= {file_id: page.pop(file_id) for file_id in answer.missing}
            other_ids.update(page)
        if other_ids:
            await self._find_live(slot_of_file(min(other_ids)), lambda file: file.id in other_ids)

    async def include_channel(self, slot: int, channel: ChannelId) -> None:
        """Also check the files that a channel and its threads have got after the backup."""
        await self._find_live(slot, lambda file: is_in_chat(file, channel))

    async def _find_live(self, slot: int, is_selected: Callable[[SavedFile], bool]) -> None:
        async for page in list_pages(self._admin, lowest_id_of_slot(slot)):
            self._live |= {each.id: each for each in page if each.state == "live" and is_selected(each)}
            if page and slot_of_file(page[-1].id) > slot:
                return

    async def upload(self) -> None:
        """Upload the files that are deleted, lost or damaged."""
        for file_id in await self._repair.upload(self._deleted, self._count_files) | self._repair.gone_ids:
            del self._deleted[file_id]
        await self._verification.read(self._live.values(), self._count_files)
        await self._repair.repair(self._verification, self._count_files)

    def _count_files(self, count: int) -> None:
        if not self._done_count % _PROGRESS_INTERVAL_COUNT:
            total = len(self._deleted) + len(self._live) + len(self._verification.faults)
            self._progress(f"file {self._done_count + 1:,} of {total:,}", self._done_count, total)
        self._done_count += count

    @property
    def has_restored(self) -> bool:
        return bool(self._repair.uploaded_count)

    @property
    def is_incomplete(self) -> bool:
        return bool(self._deleted or self._verification.faults or self._verification.transfers.is_given_up)

    def to_json(self) -> dict[str, int]:
        lacking_count = len(self._deleted) + len(self._verification.faults)
        return {"restored": self._repair.uploaded_count, "not_restored": lacking_count}

    def lines(self) -> list[str]:
        count, verification = self._repair.uploaded_count, self._verification
        lines = [f"Uploaded {format_count(count, 'file')} from the backups."] if count else []
        lost = [*verification.files_with("missing"), *verification.files_with("damaged")]
        for files, cause in (
            (list(self._deleted.values()), "they were deleted, and no backup has an intact copy"),
            (lost, "the file store has lost or damaged them, and no backup has an intact copy"),
        ):
            if files:
                reason = f"{self._repair.problem}. Repeat this command later" if self._repair.problem else cause
                lines.append(f"Not restored: {name_files(files)}, because {reason}.")
        if verification.files_with("unreadable") or verification.transfers.is_given_up:
            lines.append(f"Not all files could be read: {verification.transfers.problem}. Repeat this command later.")
        if differing := verification.files_with("differing"):
            lines.append(
                f"Left as they are: {name_files(differing)}. They differ from their backup copies, and no checksum "
                "was saved at upload to tell which version is intact. `wukong files check --repair` lists them."
            )
        return lines
