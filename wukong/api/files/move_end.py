"""Ends the pause of uploads after a move, once all nodes have restarted with the new file store.

A node with the old store could not serve a file that is uploaded to the new one.
"""

import asyncio
import logging
from typing import Final

import msgspec

from wukong.api.data.node_rpc import NodeRpc
from wukong.api.files.ownership import Ownership
from wukong.cluster.control_channel import Body
from wukong.files.store import StoreError

log = logging.getLogger(__name__)

SILENCE_LIMIT_S: Final = 60.0
"""A node that is silent for this long is taken to be down, and so to get the new store before it starts again."""
_INTERVAL_S: Final = 0.5
_CALL: Final = "has new file store"
_CALL_TIMEOUT_S: Final = 3.0


class MoveEnd:
    """Runs in the core of each node that has files."""

    def __init__(self, ownership: Ownership, nodes: NodeRpc) -> None:
        self._ownership, self._nodes = ownership, nodes
        self._silent_since: dict[int, float] = {}
        nodes.register(_CALL, self._answer)

    async def _answer(self, args: Body) -> bytes:
        return msgspec.json.encode(self._ownership.awaits_nodes)

    async def run(self) -> None:
        """Watch for the end of a move, until cancelled."""
        while True:
            try:
                await self.step()
            except StoreError as error:
                log.debug("cannot finish moving the files yet: %s", error)
            await asyncio.sleep(_INTERVAL_S)

    async def step(self) -> None:
        """Let uploads resume if no node has the old store any more. Raises StoreError."""
        if not self._ownership.awaits_nodes:
            self._silent_since = {}
            return
        answers = await self._nodes.call_all(_CALL, {}, bool, _CALL_TIMEOUT_S)
        now = asyncio.get_running_loop().time()
        self._silent_since = {node: self._silent_since.get(node, now) for node in answers if answers[node] is None}
        if False in answers.values() or any(now - since < SILENCE_LIMIT_S for since in self._silent_since.values()):
            return
        await self._ownership.stop_awaiting_nodes()
