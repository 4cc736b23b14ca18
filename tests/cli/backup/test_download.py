"""Backup downloads from servers that interrupt or corrupt responses, expire the backup, or refuse it."""

from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.api.calls import Api
from tests.backup.backup_files import applied, make
from tests.support.backups import backups_of, write_logs
from tests.support.memory_store import MemoryStore
from tests.support.stack import Stack
from wukong.backup.manifest import Backup, Manifest, backup_chain, list_backups, read_part, verify
from wukong.channel.schema.ids import ChannelId
from wukong.cli.backup import download, job
from wukong.cli.backup.download import BackupDownload
from wukong.cli.common import frames as frame_reading
from wukong.cli.common.api_clients import FailoverClient
from wukong.client.errors import ApiRefused, ApiUnavailable
from wukong.constants import GROUP
from wukong.errors import DataError, ProtocolError, RequestRefused
from wukong.store.overlay import prefix_end

CHAT = ChannelId(GROUP, "g")


class Server:
    """HTTP server with the /backup routes of a replica.

    harm: changes the frames of a response. Gets the number of the response and its frames.
    """

    def __init__(self, stack: Stack) -> None:
        self.stack = stack
        self.backups, self.logs = backups_of(stack, cluster=1, slice_rows=4, frame_bytes=300)
        self.answers = 0
        self.harm: Callable[[int, AsyncIterator[bytes]], AsyncIterator[bytes]] | None = None
        for name in ("rows", "entries"):
            setattr(self.backups, name, self._harmed(getattr(self.backups, name)))
        self.api = Api(stack, backups=self.backups)

    def _harmed(self, whole: Any) -> Any:
        def call(*arguments: Any) -> AsyncIterator[bytes]:
            self.answers += 1
            frames = whole(*arguments)
            return frames if self.harm is None else self.harm(self.answers, frames)

        return call

    async def take(self, directory: Path, *, is_incremental: bool = False, other_urls: tuple[str, ...] = ()) -> Backup:
        # A complete backup changes the rows, because its time is recorded.
        self.rows_before = [self._read_rows(slot) for slot in range(self.stack.node.slot_count)]
        async with FailoverClient([self.api.url(""), *other_urls], self.api.own_token) as admin:
            self.download = BackupDownload(admin, lambda size: None)
            return await self.download.run(directory, is_incremental=is_incremental)

    async def send(self, count: int) -> None:
        for number in range(count):
            await self.stack.client_sends(CHAT, "alice", b"%d" % number * 20)
        write_logs(self.stack, self.logs)
        self.stack.clock.ms += 1

    def _read_rows(self, slot: int) -> list[tuple[bytes, bytes]]:
        prefix = self.stack.node.generations.prefix(slot)
        return [(key[6:], value) for key, value in self.stack.store.scan(prefix, prefix_end(prefix))]

    def check(self, backup: Backup) -> None:
        """Check that the backup that was taken last has the rows that the replica had then."""
        for part in backup.manifest.slots:
            rows = self.rows_before[part.slot]
            assert [pair for some in read_part(backup.path / part.file, part) for pair in some] == rows


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Server]:
    monkeypatch.setattr(frame_reading, "RETRY_DELAYS_S", (0.0, 0.0, 0.0))
    stack = await Stack(slot_count=3).start()
    await stack.use_cases.members.put_members(CHAT, ["alice"])
    server = Server(stack)
    await server.send(30)
    async with server.api:
        yield server
    server.backups.stop()


async def cut(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Truncate two of three responses after the second frame."""
    count = 0
    async for frame in frames:
        count += 1
        if number % 3 and count == 3:
            return
        yield frame


async def never_whole(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    async for frame in frames:
        if any(frame[:4]):
            yield frame


async def flipped(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    async for frame in frames:
        yield frame[:-1] + bytes((frame[-1] ^ 1,))


async def test_interrupted_responses_are_continued(server: Server, tmp_path: Path) -> None:
    server.harm = cut
    backup = await server.take(tmp_path / "new" / "backups")
    assert server.answers > 3, "each goes on where the one before ended"
    server.check(backup)
    assert backup.manifest.pairs > 40
    assert server.backups._session is None, "it was ended"


@pytest.mark.slow
@pytest.mark.parametrize(("harm", "error"), [(never_whole, ApiUnavailable), (flipped, ProtocolError)])
async def test_failed_download_leaves_no_files(
    server: Server, tmp_path: Path, harm: Any, error: type[Exception]
) -> None:
    server.harm = harm
    with pytest.raises(error):
        await server.take(tmp_path)
    assert list_backups(tmp_path) == []
    server.harm = None
    server.check(await server.take(tmp_path))


async def test_a_complete_backup_survives_the_refusal_of_its_end(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(backup_id: str) -> None:
        raise RequestRefused("the token was revoked", status=401)

    monkeypatch.setattr(server.backups, "end", refuse)
    server.check(await server.take(tmp_path))
    assert "could not record its time" in capsys.readouterr().err


@pytest.mark.slow
async def test_any_number_of_interruptions_is_survived_while_frames_arrive(server: Server, tmp_path: Path) -> None:
    async def first_frame(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        yield await anext(frames)

    await server.send(100)
    server.harm = first_frame
    server.check(await server.take(tmp_path))
    assert server.answers > server.stack.node.slot_count * (1 + len(frame_reading.RETRY_DELAYS_S))


async def test_the_reason_of_a_cancellation_reaches_the_client(server: Server, tmp_path: Path) -> None:
    async def cancelled(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for frame in frames:
            yield frame
            if session := server.backups._session:
                server.backups._cancel(session, "the disk is nearly full")

    server.harm = cancelled
    with pytest.raises(ApiRefused, match="cancelled it, because the disk is nearly full"):
        await server.take(tmp_path)


async def test_expired_backup_is_reported(server: Server, tmp_path: Path) -> None:
    def given_up(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        if number == 2:
            server.backups.stop()
        return frames

    server.harm = given_up
    with pytest.raises(ApiRefused, match="start another"):
        await server.take(tmp_path)
    assert list_backups(tmp_path) == []


async def test_incremental_backup_has_the_entries_since_its_base(server: Server, tmp_path: Path) -> None:
    first = await server.take(tmp_path)
    await server.send(5)
    server.harm = cut
    second = await server.take(tmp_path, is_incremental=True)
    assert [part.kind for part in second.manifest.slots] == ["entries"] * 3
    assert second.manifest.base == first.manifest.id
    assert second.manifest.pairs == 5 + 1, "the messages, and the time of the first backup"
    assert verify(backup_chain(second)) == []


async def test_a_slot_with_a_truncated_log_makes_the_backup_a_full_one(server: Server, tmp_path: Path) -> None:
    first = await server.take(tmp_path)
    await server.send(40)
    slot = server.stack.node.slot("g")

    async def trimmed(number: int, frames: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for frame in frames:
            yield frame
            log = server.logs[slot]
            if log.base_index < log.last_index - 1:
                log.trim(log.last_index - 1)

    server.harm = trimmed
    second = await server.take(tmp_path, is_incremental=True)
    server.check(second)
    assert (second.manifest.base, second.manifest.history.keys()) == ("", {0, 1, 2} - {slot})
    names = sorted(path.name for path in second.path.iterdir())
    assert names == sorted(["manifest.json", "manifest.copy", *(part.file for part in second.manifest.parts)])
    assert verify(backup_chain(second)) == []
    assert server.download.gap_from_ms == first.manifest.at_ms


async def test_a_backup_moves_to_another_node_if_only_that_has_the_log(server: Server, tmp_path: Path) -> None:
    first = await server.take(tmp_path)
    await server.send(2)
    replaced = Server(server.stack)
    async with replaced.api:
        second = await replaced.take(tmp_path, is_incremental=True, other_urls=(server.api.url(""),))
    assert (second.manifest.base, replaced.download.gap_from_ms) == (first.manifest.id, 0)
    assert replaced.backups._session is server.backups._session is None


async def test_incremental_backup_without_any_log_is_a_full_one(server: Server, tmp_path: Path) -> None:
    await server.take(tmp_path)
    await server.send(2)
    for log in server.logs:
        log._rebase(log.last_index + 1, 1)
    second = await server.take(tmp_path, is_incremental=True)
    assert second.manifest.base == ""
    server.check(second)


async def test_backup_is_not_overwritten_after_the_clock_was_set_back(server: Server, tmp_path: Path) -> None:
    backup = await server.take(tmp_path)
    with pytest.raises(DataError, match="clock"):
        await server.take(tmp_path)
    assert [each.backup for each in list_backups(tmp_path)] == [backup]
    # The server has released the backup, so the next one can start at once.
    server.stack.clock.ms += 1
    await server.take(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["incomplete files", "missing or damaged", "the limit", "no usable backup"])
async def test_incremental_backup_without_a_usable_base_is_a_full_one(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    make(tmp_path / "other-cluster", [("rows", 5, 1, [applied(5, 1)])], at_ms=server.stack.clock.ms + 1_000)
    first = await server.take(tmp_path)
    await server.send(1)
    second = await server.take(tmp_path, is_incremental=True)
    assert (second.manifest.base, server.download.full_reason) == (first.manifest.id, "")
    await server.send(1)
    damaged = {
        "incomplete files": [first.path / "slot-001.rows"],
        "missing or damaged": first.path.glob("manifest.*"),
        "no usable backup": [*first.path.glob("manifest.*"), *second.path.glob("manifest.*")],
    }
    for path in damaged.get(reason, []):
        path.write_bytes(b"")
    if reason == "the limit":
        monkeypatch.setattr(download, "CHAIN_LIMIT", 2)
    third = await server.take(tmp_path, is_incremental=True)
    assert reason in server.download.full_reason
    assert backup_chain(third) == [third]
    server.check(third)


@pytest.mark.parametrize("is_freed", [True, False])
async def test_the_job_waits_for_a_limited_time_while_another_backup_runs(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_freed: bool
) -> None:
    other = await server.backups.begin()
    monkeypatch.setattr(job, "BUSY_RETRY_DELAY_S", 0.0)
    monkeypatch.setattr(job, "BUSY_WAIT_S", 600.0 if is_freed else 0.05)
    monkeypatch.setattr(job, "warn", lambda text: is_freed and server.backups.end(other.id))
    async with FailoverClient([server.api.url("")], server.api.own_token) as admin:
        run = job.Job(admin, tmp_path, lock=-1)
        await run.run("7", "7d")
    assert (run.failed, len(list_backups(tmp_path))) == (
        ([], 1) if is_freed else (["the full backup", "the incremental backup"], 0)
    )


@pytest.mark.slow
async def test_a_node_that_lacks_commands_of_a_past_incarnation_begins_a_branch(tmp_path: Path) -> None:
    async def back_up(stack: Stack, count: int) -> Manifest:
        """The node's log has none of the entries that earlier backups end with."""
        server = Server(stack)
        for _ in range(count):
            await stack.client_sends(CHAT, "alice", b"text")
        stack.clock.ms += 1_000 * len(list_backups(tmp_path))
        async with server.api:
            backup = await server.take(tmp_path)
        await stack.node.wait_until_written()
        return backup.manifest

    async def restart(store: MemoryStore) -> Stack:
        return await Stack(slot_count=1, store=store).start()

    stack = await Stack(slot_count=1).start()
    await stack.use_cases.members.put_members(CHAT, ["alice"])
    await back_up(stack, 1)
    snapshot = MemoryStore(dict(stack.store.scan(b"", b"\xff")))
    await back_up(stack, 3)
    assert (await back_up(await restart(stack.store.reopen()), 1)).rollback == 0
    assert (await back_up(await restart(snapshot), 30)).rollback == 1
