"""Moves a running cluster's files, and its ownership, from one store to another.

The owners are written in this order. At no step are both stores active, and a second run continues from each:

    source   target
    active   filling   the files are copied and verified
    moving   filling   nodes confirm no upload or deletion; the rest is copied
    moved    filling   the target is complete
    moved    active    it awaits the nodes, which end that once all of them use it (api/files/move_end.py)
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from wukong.api.files.ownership import judge_owner
from wukong.channel.messages.files.rows import COMPLETE_STATES
from wukong.cli.common.command import FailoverClient
from wukong.cli.common.output import warn
from wukong.cli.files.copying import Mirror, pair_up, stored_files
from wukong.cli.files.counting import counting_files
from wukong.cli.files.server import OWNED, FileStatus, list_files, read_status
from wukong.errors import WukongError
from wukong.files.directory import DirectoryStore
from wukong.files.owner import Owner, read_owner, write_owner
from wukong.files.store import FileStore, StoredFile, StoreError

_COMPLETE_STATES: Final = {state.name.lower() for state in COMPLETE_STATES}


class Outcome(NamedTuple):
    files: int = 0
    size_bytes: int = 0
    missing: int = 0
    """Files of the cluster that the source lacked too."""
    damaged: int = 0
    """Files of the cluster that had other bytes in the source than were uploaded. They are copied as they are."""
    was_complete: bool = False
    """An earlier run has done everything."""


class Move:
    """One run of `wukong files move`. status: that of the running cluster."""

    def __init__(self, admin: FailoverClient, status: FileStatus, source: FileStore, target: FileStore) -> None:
        self._admin, self._status, self._source, self._target = admin, status, source, target

    async def run(self, confirm: Callable[[], None]) -> Outcome:
        """Move the files. confirm: called before the first change. Raises WukongError."""
        source, target = await self._read_source_owner(), await _read_unmarked(self._target)
        if source.state == "moved":
            return await self._complete(source, target)
        await self._require_free_target(source, target)
        if self._status.problem not in (*OWNED, "moving"):
            raise WukongError(
                f"cannot move the files, because the cluster does not use {self._source.location} now: "
                f"{self._status.detail}"
            )
        confirm()
        # Each run has an id of its own, so an earlier one that still runs stops at its next check.
        filling = replace(source, state="filling", move_id=secrets.token_hex(8))
        active, moving = replace(source, state="active"), replace(filling, state="moving")
        await write_owner(self._target, filling)
        try:
            if source.state == "moving":
                # The next step takes long, and needs no pause.
                await _change_owner(self._source, source, active)
            outcome = await self._copy_and_pause(active, moving, filling)
            await _change_owner(self._source, moving, moved := replace(moving, state="moved"))
            await _require_owner(self._source, moved)
            await _change_owner(self._target, filling, replace(filling, state="active", awaits_nodes=True))
        except BaseException:
            await self._end_pause(moving, active)
            raise
        return outcome

    async def _read_source_owner(self) -> Owner:
        """Raises WukongError unless the cluster owns the source, so that a rehearsal cannot pause the real store."""
        owner, status = await _read_unmarked(self._source), self._status
        problem = judge_owner(owner, self._source.location, status.installation, int(status.epoch))
        if owner is None or (problem is not None and problem.name not in ("moving", "moved")):
            raise WukongError(
                f"{self._source.location} does not belong to the cluster at --api, whose file store is "
                f"{status.location}. Run this command on a machine that can access that file store, and pass the "
                "cluster's configuration file with --config"
            )
        if owner.state == "filling":
            raise WukongError(f"{self._source.location} is the target of an unfinished move; swap --config and --to")
        return owner

    async def _require_free_target(self, source: Owner, target: Owner | None) -> None:
        if target is None:
            if not await self._target.list_files("", 1):
                return
            cause = "already contains files"
        elif (target.installation, target.epoch) != (source.installation, source.epoch):
            cause = "belongs to another cluster"
        elif target.state == "filling":
            return
        elif target.state == "moved":
            cause = "is a former store of this cluster, and has not been emptied"
        else:
            cause = f"is the same store as {self._source.location}, or a copy of it"
        raise WukongError(f"{self._target.location} {cause}; files can only be moved to an empty file store")

    async def _copy_and_pause(self, active: Owner, moving: Owner, filling: Owner) -> Outcome:
        if isinstance(self._target, DirectoryStore):
            # A killed run leaves parts of files, which may have been erased since.
            await asyncio.to_thread(self._target.delete_parts)
        check_target = partial(_require_owner, self._target, filling)
        mirror = Mirror(self._source, self._target, check_target, partial(list_files, self._admin))
        with counting_files("copying and verifying", self._status.files_count) as add:
            await mirror.update(add)
        await _change_owner(self._source, active, moving)
        if (await read_status(self._admin)).problem != "moving":
            raise WukongError(
                "cannot pause uploads for the move, because the cluster does not see the marker file that was written "
                f"to {self._source.location}. Check that this is the cluster's file store ({self._status.location}) "
                "and not a copy, and that it is mounted without caching"
            )
        with counting_files("uploads are paused; copying the rest", self._status.files_count) as add:
            await mirror.update(add)
        return await self._compare_with_cluster(mirror.damaged_ids)

    async def _compare_with_cluster(self, damaged_ids: Collection[str] = ()) -> Outcome:
        """Count the target's files. Raises WukongError if it lacks one that the cluster needs and the source has."""

        async def needed_files() -> AsyncIterator[StoredFile]:
            async for file in list_files(self._admin):
                if file.state in _COMPLETE_STATES:
                    yield StoredFile(file.id, file.size)

        files_count = size_bytes = missing_count = damaged_count = 0
        with counting_files("comparing with the cluster's files", self._status.files_count) as add:
            async for pair in pair_up(needed_files(), stored_files(self._target)):
                files_count += pair.found_bytes is not None
                size_bytes += pair.found_bytes or 0
                if pair.wanted_bytes not in (None, pair.found_bytes):
                    if await self._source.size_of(pair.id) == pair.wanted_bytes:
                        raise WukongError(
                            f"{self._target.location} has lost a file that was copied to it; check its disk or bucket. "
                            "If the cluster now rejects the old file store as moved, run `wukong files adopt --force` "
                            "to use it again"
                        )
                    missing_count += 1
                elif pair.wanted_bytes is not None and pair.id in damaged_ids:
                    damaged_count += 1
                add(1)
        return Outcome(files_count, size_bytes, missing_count, damaged_count)

    async def _complete(self, source: Owner, target: Owner | None) -> Outcome:
        """Continue after a run that has marked the source as moved."""
        if target == replace(source, state="active"):
            return Outcome(was_complete=True)
        if target != (filling := replace(source, state="filling")):
            raise WukongError(
                f"the files in {self._source.location} were already moved to a file store other than "
                f"{self._target.location}. To move them again, pass that file store's configuration with --config. If "
                "the earlier move was interrupted, finish it with its original --to"
            )
        outcome = await self._compare_with_cluster()
        await _require_owner(self._source, source)
        await _change_owner(self._target, filling, replace(filling, state="active", awaits_nodes=True))
        return outcome

    async def _end_pause(self, moving: Owner, active: Owner) -> None:
        """After a failure or Ctrl-C, let the cluster go on with the source, and say where the move stands."""
        state = "unknown"
        with suppress(StoreError):
            if (owner := await _read_unmarked(self._source)) == moving:
                await write_owner(self._source, owner := active)
            state = state if owner is None else owner.state
        if state == "active":
            warn(
                f"the move is incomplete, and the cluster still uses {self._source.location}. Run the command again "
                f"to finish it. If you abandon the move, empty {self._target.location}, because files that you erase "
                "later would survive there"
            )
        else:
            warn("the move is incomplete, and uploads may be paused; run the command again")


async def _read_unmarked(store: FileStore) -> Owner | None:
    """A store's owner without the marks that a rehearsed restore or a node may change at any time."""
    owner = await read_owner(store)
    return owner and replace(owner, is_contested=False, awaits_nodes=False)


async def _require_owner(store: FileStore, expected: Owner) -> None:
    if await _read_unmarked(store) != expected:
        raise WukongError(
            f"the owner of {store.location} has changed during the move, probably through `wukong files adopt` or "
            "another move; check `wukong files status` before you try again"
        )


async def _change_owner(store: FileStore, expected: Owner, new: Owner) -> None:
    await _require_owner(store, expected)
    await write_owner(store, new)
