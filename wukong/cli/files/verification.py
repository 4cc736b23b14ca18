"""Reads files from the store through a node, and compares them with the checksums of their uploads."""

import hashlib
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import aclosing
from typing import Literal, NamedTuple

from msgspec.structs import replace

from wukong.backup.files.saved import SavedFile, find_copies
from wukong.backup.manifest import Backup
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.files.transfers import NOT_FOUND, Transfers, find_unneeded, read_chunks
from wukong.client.admin import AdminClient
from wukong.client.errors import ApiError

FaultKind = Literal["missing", "damaged", "unreadable", "differing"]
"""missing: also of another size. differing: from a backup's copy, and no checksum shows which is right."""


class Fault(NamedTuple):
    kind: FaultKind
    file: SavedFile

    @property
    def is_repairable(self) -> bool:
        """Without a checksum from the upload, a backup's copy may be worse than the file in the store."""
        return self.kind == "missing" or bool(self.file.digest)


class Verification:
    """Collects the faults of the files that it reads."""

    def __init__(self, admin: FailoverClient) -> None:
        self._admin = admin
        self.transfers = Transfers(admin)
        self.faults: dict[str, Fault] = {}
        self.verified_count = 0
        self.unverifiable: dict[str, SavedFile] = {}
        """The files without a checksum from their upload, each with that of its bytes in the store."""

    async def read(
        self, files: Iterable[SavedFile], count_files: Callable[[int], None], missing_ids: Collection[str] = ()
    ) -> None:
        """Verify files, unless the store is down. missing_ids: of files that need not be read."""

        async def verify(file: SavedFile) -> None:
            if kind := "missing" if file.id in missing_ids else await self._find_fault(file):
                self.faults[file.id] = Fault(kind, file)
            count_files(1)

        await self.transfers.for_each(files, verify)

    async def _find_fault(self, file: SavedFile) -> FaultKind | None:
        try:
            sha256 = await self.transfers.attempt(lambda node: _read_checksum(node, file), [NOT_FOUND])
        except ApiError:
            return "missing"
        if sha256 is None:
            return "unreadable"
        if not file.accepts(sha256):
            return "damaged"
        if file.digest:
            self.verified_count += 1
        else:
            self.unverifiable[file.id] = replace(file, sha256=sha256)
        return None

    def compare_with(self, backups: Sequence[Backup]) -> None:
        """Find the files without a checksum from their upload of which a backup lists other bytes. Blocks."""
        for backup in backups:
            for _, saved in find_copies(backup, self.unverifiable):
                if saved.sha256 != (file := self.unverifiable[saved.id]).sha256:
                    self.faults[file.id] = Fault("differing", file)

    async def forget_deleted(self) -> None:
        """Drop the faults of files that were erased or deleted meanwhile. Raises ApiError."""
        for file_id in await find_unneeded(self._admin, self.faults):
            del self.faults[file_id]

    def files_with(self, kind: FaultKind) -> list[SavedFile]:
        return sorted((each.file for each in self.faults.values() if each.kind == kind), key=lambda file: file.id)


async def _read_checksum(node: AdminClient, file: SavedFile) -> str:
    checksum = hashlib.sha256()
    async with aclosing(read_chunks(node, file)) as chunks:
        async for chunk in chunks:
            checksum.update(chunk)
    return checksum.hexdigest()
