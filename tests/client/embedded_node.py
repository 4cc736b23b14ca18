"""A real server in the test's event loop, which starts quickly and can be rolled back."""

import asyncio
import shutil
from pathlib import Path
from typing import Any, Self

from tests.support.ports import free_ports
from tests.support.server import ServerProcess
from wukong.app.server import Server
from wukong.channel.commands import RaiseContentEpoch
from wukong.config import load_config


class EmbeddedNode:
    """A single node that keeps its ports. settings: as for `ServerProcess`."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        lean = {"fsync": False, "searchOn": False, "files": {"on": False}}
        files = ServerProcess(directory, settings | {"wukong": settings["wukong"] | lean})
        files.http_port, files.tcp_port, files.ws_port = free_ports(3)
        self.http_url, self.tcp_port = files.http_url, files.tcp_port
        self._config, _ = load_config(files.write_config(), {}, local_defaults=True)
        self._data, self._snapshot = files.data_dir, directory / "snapshot"

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        self._server = Server(self._config)
        await self._server.start()

    async def stop(self) -> None:
        await self._server.stop(timeout_s=60)

    async def take_snapshot(self) -> None:
        """Restart the node, and copy its data meanwhile."""
        await self.stop()
        await asyncio.to_thread(shutil.copytree, self._data, self._snapshot)
        await self.start()

    async def roll_back(self, *, raises_epoch: bool = False) -> None:
        """Restart the node with its snapshot. With a new epoch, clients can't tell that from a restore."""
        await self.stop()
        await asyncio.to_thread(shutil.rmtree, self._data)
        await asyncio.to_thread(shutil.copytree, self._snapshot, self._data)
        await self.start()
        if raises_epoch:
            assert self._server.core is not None
            node = self._server.core.node
            await node.execute(0, RaiseContentEpoch(node.states[0].content_epoch))
