"""A node in memory with a directory of files, and its backups."""

import hashlib
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.cli.backup.test_download import CHAT, Server
from tests.support.backups import write_logs
from tests.support.stack import NODE_ID, Stack
from wukong.api.files.ownership import Identity
from wukong.api.http.connections import HTTP_CONNECTIONS, HttpConnections
from wukong.backup.files.saved import FILE_LIST, verify_files
from wukong.backup.manifest import Backup, list_backups, verify
from wukong.channel.cluster.last_backup import last_backup_ms
from wukong.channel.commands import (
    BeginUpload,
    Command,
    FinishUpload,
    ReserveFile,
    SetInstallationId,
)
from wukong.channel.messages.files.ids import id_of_token, upload_token
from wukong.channel.schema.ids import slot_of
from wukong.cli.backup import file_download, job
from wukong.cli.backup.take import take_backup
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.files import transfers
from wukong.config.keys import BucketConfig, FilesConfig
from wukong.files.directory import DirectoryStore
from wukong.files.store import object_name

SLOT_COUNT = 2
SLOT = slot_of(CHAT.id, SLOT_COUNT)


class Site(Server):
    """A node with a directory of files. exported: the ids that backups have requested."""

    def __init__(self, stack: Stack, folder: Path) -> None:
        super().__init__(stack)
        self.store, self.directory = folder / "store", folder / "backups"
        self.exported: list[str] = []
        self.before_export: Callable[[], Awaitable[object]] | None = None

    async def execute(self, command: Command) -> None:
        await self.stack.execute(CHAT.id, command)

    async def upload(self, data: bytes, uid: str = "alice", *, has_digest: bool = True) -> str:
        async def chunks() -> AsyncIterator[bytes]:
            yield data

        file_id = id_of_token(upload_token(SLOT, secrets.token_bytes(16)))
        await self.execute(ReserveFile(file_id, CHAT, uid, len(data), "image/png"))
        await self.execute(BeginUpload(file_id))
        await self.stack.use_cases.files.store.put(file_id, len(data), chunks())
        await self.execute(FinishUpload(file_id, hashlib.sha256(data).digest() if has_digest else b""))
        return file_id

    def path_of(self, file_id: str) -> Path:
        return self.store / object_name(file_id)

    def connect(self) -> FailoverClient:
        write_logs(self.stack, self.logs)
        self.stack.clock.ms += 1
        self.exported.clear()
        return FailoverClient([self.api.url("")], self.api.own_token)

    async def back_up(self, *, is_incremental: bool = False, status: int = 0, files: bool | None = None) -> Backup:
        async with self.connect() as admin:
            backup, self.result = await take_backup(
                admin, self.directory, is_incremental=is_incremental, files=file_download.FileOptions(files)
            )
        assert (self.result.exit_status, bool(backup.manifest.base)) == (status, is_incremental)
        assert verify([backup]) == faults(backup) == []
        return backup

    async def run_job(self) -> list[str]:
        """Returns the steps that have failed."""
        self.directory.mkdir(exist_ok=True)
        async with self.connect() as admin:
            await (run := job.Job(admin, self.directory, -1)).run("7", "7d")
        self.job_output = "\n".join(run.lines)
        return run.failed

    @property
    def newest(self) -> Backup:
        return list_backups(self.directory)[-1].backup

    @property
    def last_backup_ms(self) -> int:
        return last_backup_ms(self.stack.node.states[0])


def faults(backup: Backup) -> list[str]:
    return verify_files(backup, lambda done, total: None)


def copy_of(backup: Backup, file_id: str) -> Path:
    return next(backup.path.rglob(file_id))


def replace_copy(backup: Backup, file_id: str, data: bytes) -> None:
    """Give a backup a copy of other bytes, as version 0.8 makes of a damaged file."""
    old = hashlib.sha256((path := copy_of(backup, file_id)).read_bytes()).hexdigest()
    path.unlink()
    path.write_bytes(data)
    lines = (backup.path / FILE_LIST).read_text().replace(f',"digest":"{old}"', "")
    (backup.path / FILE_LIST).write_text(lines.replace(old, hashlib.sha256(data).hexdigest()))


@pytest.fixture(name="site")
async def file_site(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> AsyncIterator[Site]:
    store, download = DirectoryStore(tmp_path / "store"), file_download._download
    config = FilesConfig(url="http://files.example", s3=BucketConfig(getattr(request, "param", "")))
    stack = await Stack(slot_count=SLOT_COUNT, files_config=config, file_store=store).start()
    await stack.use_cases.slots.execute_in_slot(0, SetInstallationId("site"))
    await stack.use_cases.members.put_members(CHAT, ["alice"])
    await stack.use_cases.slots.execute_in_slot(1, SetInstallationId("unused"))
    stack.use_cases.files.ownership.identity = Identity(NODE_ID, "1")
    assert await stack.use_cases.files.ownership.check() is None
    site = Site(stack, tmp_path)
    site.api.app[HTTP_CONNECTIONS] = HttpConnections()

    async def watched(node: Any, file: Any, folder: Path) -> str:
        site.exported.append(file.id)
        if site.before_export:
            await site.before_export()
        return await download(node, file, folder)

    monkeypatch.setattr(file_download, "_download", watched)
    monkeypatch.setattr(transfers, "RETRY_DELAYS_S", (0.0,))
    async with site.api:
        yield site
    site.backups.stop()
    await store.close()
