"""Which faults a verification finds in a store, and which of them a repair removes."""

import shutil
from pathlib import Path

import pytest

from tests.cli.backup.file_site import Site, copy_of, faults, replace_copy
from tests.support.files import stored_files
from tests.support.second_user import deny_access, public_folder
from wukong.backup.files.saved import FILE_LIST, FILES_FOLDER
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import read_backup
from wukong.backup.prune import plan_pruning
from wukong.channel.commands import DeleteFile
from wukong.cli.files import transfers
from wukong.cli.files.repair import FileRepair, read_backups
from wukong.cli.files.verification import Verification
from wukong.errors import WukongError
from wukong.files.store import StoreError


async def verify(site: Site, *, repairs: bool = False, meanwhile=None) -> tuple[dict[str, str], Verification]:
    """Returns the kind of each fault that remains."""
    async with site.connect() as admin:
        verification = Verification(admin)
        async for page in transfers.list_pages(admin):
            await verification.read(page, lambda count: None)
        if meanwhile:
            await meanwhile()
        if repairs:
            site.repair = FileRepair(admin, read_backups(site.directory))
            await site.repair.repair(verification, lambda count: None)
    return {file_id: each.kind for file_id, each in verification.faults.items()}, verification


@pytest.mark.slow
async def test_a_repair_takes_the_first_intact_copy_of_any_backup(site: Site) -> None:
    rotten, spread, hopeless = [await site.upload(data) for data in (b"rotten", b"spread", b"hopeless")]
    first, second = await site.back_up(), await site.back_up()
    copy_of(second, rotten).unlink()
    replace_copy(second, spread, b"spr3ad")
    copy_of(first, hopeless).write_bytes(b"h0peless")
    site.path_of(rotten).unlink()
    site.path_of(spread).write_bytes(b"spr3ad")
    site.path_of(hopeless).write_bytes(bytes(8))
    assert (await verify(site))[0] == {rotten: "missing", spread: "damaged", hopeless: "damaged"}
    assert (await verify(site, repairs=True))[0] == {hopeless: "damaged"}
    assert (stored_files(site.store), site.repair.problem) == ({b"rotten", b"spread", bytes(8)}, "")


async def test_a_file_without_a_digest_is_only_listed_if_it_differs_from_its_copy(site: Site) -> None:
    lost, short, differing, _ = [await site.upload(b"file %d" % number, has_digest=False) for number in range(4)]
    await site.back_up()
    site.path_of(lost).unlink()
    site.path_of(short).write_bytes(b"file")
    site.path_of(differing).write_bytes(b"f1le 2")
    faults, verification = await verify(site, repairs=True)
    assert (faults, len(verification.unverifiable), verification.verified_count) == ({differing: "differing"}, 2, 0)
    assert stored_files(site.store) == {b"file 0", b"file 1", b"f1le 2", b"file 3"}


async def test_a_file_that_is_deleted_after_its_verification_is_neither_repaired_nor_a_fault(site: Site) -> None:
    saved = await site.upload(b"saved")
    await site.back_up()
    unsaved = await site.upload(b"unsaved")
    for file_id in (saved, unsaved):
        site.path_of(file_id).unlink()

    async def delete() -> None:
        for file_id in (saved, unsaved):
            await site.execute(DeleteFile(file_id))

    assert (await verify(site, repairs=True, meanwhile=delete))[0] == {}
    assert (stored_files(site.store), site.repair.uploaded_count) == (set(), 0)


async def test_an_unreadable_file_is_replaced_only_if_it_has_a_digest(site: Site, monkeypatch) -> None:
    _, old = await site.upload(b"new"), await site.upload(b"old", has_digest=False)
    await site.back_up()

    async def read(*arguments):
        raise StoreError("a sector cannot be read")
        yield

    monkeypatch.setattr(site.stack.use_cases.files.store, "read", read)
    assert ((await verify(site, repairs=True))[0], site.repair.uploaded_count) == ({old: "unreadable"}, 1)


@pytest.mark.slow
async def test_a_verification_gives_up_while_the_store_is_down(site: Site) -> None:
    for _ in range(count := 3 * transfers.FAILURES_LIMIT_COUNT):
        await site.upload(b"x")
    site.store.rename(site.store.with_name("unmounted"))
    faults, verification = await verify(site)
    assert (set(faults.values()), verification.transfers.is_given_up) == ({"unreadable"}, True)
    assert len(faults) < count


@pytest.mark.parametrize("name", ["absent", "store"])
async def test_a_directory_without_backups_is_refused(site: Site, name: str) -> None:
    with pytest.raises(WukongError, match=r"no directory|contains no backups"):
        read_backups(site.store.with_name(name))


@pytest.mark.slow
@pytest.mark.parametrize("is_gone", [False, True])
async def test_a_damaged_list_costs_no_copy_of_a_file_with_a_digest(site: Site, is_gone: bool) -> None:
    file_id = await site.upload(b"listed")
    lines = (await site.back_up()).path / FILE_LIST
    lines.write_bytes(lines.read_bytes().replace(b'"sha256":"', b'"sha256":"0'))
    if is_gone:
        lines.unlink()
    site.path_of(file_id).unlink()
    assert (await verify(site, repairs=True))[0] == {}
    assert stored_files(site.store) == {b"listed"}


@pytest.mark.slow
@pytest.mark.parametrize("loses_list", [False, True])
async def test_pruning_keeps_the_last_copy_of_a_file_until_the_next_full_backup(site: Site, loses_list: bool) -> None:
    file_id = await site.upload(b"once")
    oldest, older, newest = [await site.back_up() for _ in range(3)]
    copy_of(newest, file_id).unlink()
    if loses_list:
        (newest.path / FILE_LIST).unlink()
    plan = plan_pruning(Lineage(site.directory), 1)
    assert (plan.obsolete, f"{older.path} is kept" in plan.unreadable[-1]) == ([oldest], True)
    latest = await site.back_up()
    assert plan_pruning(Lineage(site.directory), 1).kept == [latest]
    await site.back_up(files=False)
    assert "leaves no backup of those files" in plan_pruning(Lineage(site.directory), 1).unreadable[-1]


async def test_copies_that_this_user_may_not_read_are_not_called_missing(site: Site, tmp_path: Path) -> None:
    await site.upload(b"saved")
    saved = await site.back_up()
    with public_folder(tmp_path) as folder:
        backup = read_backup(shutil.copytree(saved.path, folder / "backup"))
        for path in folder.rglob("*"):
            path.chmod(0o755)
        with deny_access(backup.path / FILES_FOLDER):
            (problem,) = faults(backup)
    assert problem.startswith(f"{backup.path / FILES_FOLDER}/") and "Permission denied" in problem
