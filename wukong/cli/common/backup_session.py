"""Begins and releases a backup on a running node, which also shows whether the node's log continues earlier backups."""

import asyncio
from contextlib import suppress
from typing import Final

from wukong.backup.branch import Branch
from wukong.backup.continuity import Log
from wukong.backup.framing import BackupStart
from wukong.backup.manifest import Manifest, Mark
from wukong.cli.common.api_clients import FailoverClient
from wukong.client.admin import AdminClient
from wukong.client.errors import ApiRefused, ApiUnavailable

START_TIMEOUT_S: Final = 30.0
_OTHER_TERM: Final = -1


def request_after(previous: Manifest) -> dict[str, object]:
    """The body that begins a backup with the entries since an earlier one."""
    return {"base": [part.position for part in previous.slots], "cluster": previous.cluster}


async def begin_after(admin: FailoverClient, branch: Branch) -> BackupStart | None:
    """Begin a backup after a branch's newest one. None if the node is of another cluster. Raises ApiError."""
    try:
        backup = await admin.ask(BackupStart, "POST", "/backup/begin", body=request_after(branch.newest.manifest))
    except ApiRefused as refusal:
        # This refusal has no code, and the same status as the one while another backup runs.
        if "another cluster" not in str(refusal):
            raise
        return None
    if branch.is_of(backup.cluster, backup.epoch):
        return backup
    await release(admin, backup)
    return None


def is_serving_other_backup(refusal: ApiRefused) -> bool:
    """Whether a node has refused a backup because it serves one at a time. Other refusals have the same status."""
    return "another backup of this node" in str(refusal)


async def release(node: AdminClient, backup: BackupStart) -> None:
    """End a backup on its node without recording its time, so that the next one need not wait."""
    with suppress(ApiRefused, ApiUnavailable):
        await node.call("POST", "/backup/end", body={"id": backup.id})


async def continues_branch(backup: BackupStart, branch: Branch) -> bool:
    """Whether the log of a node continues the branch after which it has begun a backup."""
    return await asyncio.to_thread(branch.is_continued_by, _running_log(backup, branch.newest.manifest))


def _running_log(backup: BackupStart, base: Manifest) -> Log:
    """What a node says about its log when it begins a backup: its ends, and the entries at the base's positions."""

    def find_entry(slot: int, index: int) -> Mark:
        head, part = backup.slots[slot], base.slots[slot]
        if index != part.index:
            return Mark(index)
        # A node that has the entry at the base's index offers the next ones, unless its term is another one.
        term = part.term if head.from_log else _OTHER_TERM if head.base_checksum else 0
        return Mark(index, term, head.base_checksum)

    ends = [Mark(head.index, head.term, head.checksum, head.time_ms, head.incarnations) for head in backup.slots]
    return Log(ends, find_entry, is_running=True)
