"""Detects a clone of this cluster in the file store, and pauses deletions (docs/design/files.md, "Clones").

A clone has the ids of its original, so both count as the store's owner. Each node therefore keeps a mark in the store.
Only a process with the same node id, its twin, ever overwrites that mark.
"""

import asyncio
import logging
import secrets
from contextlib import suppress
from enum import StrEnum
from typing import Final

import msgspec

from wukong.api.data.node_rpc import NodeRpc
from wukong.api.data.slots import Slots
from wukong.api.files.ownership import Ownership
from wukong.cluster.control_channel import Body
from wukong.files.store import StoreError, StoreFull

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 5.0
QUIET_CHECKS_COUNT: Final = 4
"""A twin that still runs has this many intervals to overwrite a mark."""
WAIT_LIMIT_S: Final = 30.0
"""A deletion waits this long for the end of those intervals."""
MAX_REPLY_DELAY_S: Final = 120.0
_REPLY_DELAY_RATIO: Final = 0.1
"""Twins overwrite each other's marks less often as their conflict ages, because a bucket may keep every version."""
_CALL: Final = "file store holder"
_CALL_TIMEOUT_S: Final = 3.0
_RELEASE_TIMEOUT_S: Final = 5.0
_CONFLICT: Final = (
    "a clone and its original both use {place} (node {node} is running twice), so neither deletes files; "
    "stop the clone or give it a file store of its own, and deletions resume automatically"
)


class Standing(StrEnum):
    ALONE = "alone"
    CHECKING = "checking"
    """The node has found the mark of another process, which may have crashed or may still run."""
    CLONED = "cloned"


class DeletionsPaused(StoreError):
    """A clone uses the file store, or the node has not ruled that out yet."""


class Mark(msgspec.Struct, frozen=True):
    process: str = ""
    """A random id of the process that wrote the mark."""
    epoch: int = 0
    """The content epoch. A mark from before a restore means nothing, because the store has changed its owner."""
    replaces: str = ""
    """The process whose mark this one has overwritten."""
    reply_delay_s: float = 0.0
    """How long a twin may postpone its reply. The writer waits that much longer before it deletes."""
    is_released: bool = False
    """The process has stopped in good order and had no twin, so its successor can delete immediately."""


class Holder:
    """Keeps this node's mark in the file store. It runs in a node's core."""

    def __init__(self, slots: Slots, ownership: Ownership) -> None:
        self._slots, self._ownership, self._store = slots, ownership, ownership.store
        self._process = secrets.token_hex(16)
        self._lock = asyncio.Lock()
        self._standing = Standing.ALONE
        self._mark: Mark | None = None
        """The mark that this process has last read or written."""
        self._reply_due_s = self._next_count_s = self._cloned_since_s = 0.0
        self._quiet_count = 0
        self._nodes: NodeRpc | None = None
        self._other_nodes: dict[int, Standing] = {}
        self.failure = ""
        """Why the last check could not read or write the mark, although the store's owner could be read."""

    def connect(self, nodes: NodeRpc) -> None:
        """Share the findings with the other nodes, because a node that deletes may have no twin of its own."""
        self._nodes = nodes
        nodes.register(_CALL, self._answer)

    @property
    def conflict(self) -> str:
        """For operators: that a clone uses the store, and what to do. Empty if no node has found one."""
        node = self._node_id if self._standing is Standing.CLONED else None
        node = node or next((each for each, standing in self._other_nodes.items() if standing is Standing.CLONED), None)
        return "" if node is None else _CONFLICT.format(place=self._store.location, node=node)

    async def run(self) -> None:
        """Check the mark at intervals, until cancelled."""
        while True:
            await self.check()
            await asyncio.sleep(CHECK_INTERVAL_S if self._ownership.may_delete else CHECK_INTERVAL_S / 10)

    async def require_alone(self) -> None:
        """Raise StoreError unless no clone uses the store. After a crash, ruling that out takes 20 s."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + WAIT_LIMIT_S
        while True:
            await self._ownership.require_owner()
            await self._update_mark()
            await self._ask_other_nodes()
            if self.conflict:
                raise DeletionsPaused(self.conflict)
            if self._standing is Standing.ALONE and Standing.CHECKING not in self._other_nodes.values():
                return
            if loop.time() >= deadline_s:
                raise DeletionsPaused(
                    "file deletion is paused, because the cluster is still checking that no clone of it uses "
                    f"{self._store.location}; try again later"
                )
            await asyncio.sleep(CHECK_INTERVAL_S / 5)

    async def check(self) -> None:
        """Update `conflict` and `failure`."""
        if not self._ownership.may_delete:
            self._quiet_count = 0
            return
        try:
            await self._update_mark()
        except StoreError as error:
            # A store that is down has a problem of its own, which may end sooner.
            if await self._ownership.check() is None:
                self.failure = (
                    f"file deletion is paused, because the node cannot check whether a clone of it uses the same file "
                    f"store: {error}"
                )
        await self._ask_other_nodes()

    async def release(self) -> None:
        """At shutdown, spare the next process its wait. Call it when nothing deletes files any more."""
        with suppress(StoreError, TimeoutError):
            async with asyncio.timeout(_RELEASE_TIMEOUT_S), self._lock:
                is_holder = self._standing is Standing.ALONE and self._mark is not None and self._ownership.may_delete
                if is_holder and await self._read() == self._mark:
                    await self._write(Mark(self._process, self._epoch, is_released=True))

    # -- the mark --

    @property
    def _node_id(self) -> int:
        assert self._ownership.identity is not None
        return self._ownership.identity.node_id

    @property
    def _epoch(self) -> int:
        return self._slots.local_slot_state(0).content_epoch

    async def _update_mark(self) -> None:
        """Read the mark, and overwrite it unless it is this process's own. Raises StoreError."""
        async with self._lock:
            try:
                started_s = asyncio.get_running_loop().time()
                self._observe(mark := await self._read())
                if mark is None or mark.is_released:
                    await self._claim("")
                elif mark.process != self._process:
                    await self._reply(mark)
                elif self._standing is not Standing.ALONE:
                    self._count_quiet_check(started_s)
            except StoreError:
                # A twin may have been unable to reply too.
                self._quiet_count = 0
                raise
            self.failure = ""

    def _observe(self, mark: Mark | None) -> None:
        if mark != self._mark:
            delay_s = 0.0 if mark is None else min(mark.reply_delay_s, MAX_REPLY_DELAY_S)
            self._mark, self._quiet_count = mark, 0
            self._reply_due_s = asyncio.get_running_loop().time() + delay_s
            self._next_count_s = self._reply_due_s + CHECK_INTERVAL_S

    async def _reply(self, mark: Mark) -> None:
        """Handle the mark of another process, which is either a twin or this node's predecessor."""
        now_s = asyncio.get_running_loop().time()
        # A predecessor's write can arrive late, but only a twin can know the id of this process.
        if mark.replaces == self._process and self._standing is not Standing.CLONED:
            self._standing, self._cloned_since_s = Standing.CLONED, now_s
            log.error("%s", self.conflict)
        elif self._standing is Standing.ALONE:
            self._standing = Standing.CHECKING
            log.info(
                "file deletion is paused until this node has verified that no clone of it uses %s", self._store.location
            )
        if self._standing is not Standing.CLONED or now_s >= self._reply_due_s:
            await self._claim(mark.process)

    async def _claim(self, replaces: str) -> None:
        age_s = asyncio.get_running_loop().time() - self._cloned_since_s if self._standing is Standing.CLONED else 0.0
        try:
            await self._write(
                Mark(self._process, self._epoch, replaces, min(age_s * _REPLY_DELAY_RATIO, MAX_REPLY_DELAY_S))
            )
        except StoreFull:
            # Only deletions make room again, so a full store stops them only if a twin is known.
            if self._standing is Standing.CLONED:
                raise
            self._standing = Standing.ALONE

    def _count_quiet_check(self, started_s: float) -> None:
        # Pauses between reads are counted instead of the total time, because a slow store also slows a twin down.
        if started_s < self._next_count_s:
            return
        self._quiet_count += 1
        self._next_count_s = asyncio.get_running_loop().time() + CHECK_INTERVAL_S
        if self._quiet_count >= QUIET_CHECKS_COUNT:
            log.info("no other process uses %s as node %d; deletions resume", self._store.location, self._node_id)
            self._standing = Standing.ALONE

    async def _read(self) -> Mark | None:
        if (data := await self._store.read_holder(self._node_id)) is None:
            return None
        try:
            mark = msgspec.json.decode(data, type=Mark)
        except msgspec.DecodeError:
            return Mark()
        return mark if mark.epoch == self._epoch else None

    async def _write(self, mark: Mark) -> None:
        await self._ownership.require_owner()
        await self._store.write_holder(self._node_id, msgspec.json.encode(mark) + b"\n")
        self._observe(mark)

    # -- the other nodes --

    async def _answer(self, args: Body) -> bytes:
        # A node that cannot use the store would never finish its check, and must not stop the others' deletions.
        is_stuck = self._standing is Standing.CHECKING and (self.failure or not self._ownership.may_delete)
        return msgspec.json.encode(Standing.ALONE if is_stuck else self._standing)

    async def _ask_other_nodes(self) -> None:
        if (nodes := self._nodes) is None:
            return
        answers = await nodes.call_all(_CALL, {}, Standing, _CALL_TIMEOUT_S)
        old_conflict = self.conflict
        # A busy node keeps its last answer. A node that is down has none.
        self._other_nodes = {
            node: answer or self._other_nodes.get(node, Standing.ALONE)
            for node, answer in answers.items()
            if node != nodes.node_id and (answer or nodes.is_linked(node))
        }
        if self.conflict and not old_conflict:
            log.error("%s", self.conflict)
