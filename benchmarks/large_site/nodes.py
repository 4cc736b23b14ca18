"""Runs a node or a cluster on copies of a site."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from benchmarks.large_site.folder import DATA, STORE, Site, copy_with_links
from benchmarks.servers import START_S, NodeConfig, Server, stop, wait_for_workers, wait_healthy, write_configs
from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import prefix_end
from wukong.store.rocks import RocksStore

TOKEN_AUTH = "tokenAuthOn: true\n"
_FORMING_S = 3.0
"""Time for the nodes of a new cluster to record each other, and to agree on the log format."""
_NODE_RANGES = [
    (b"", row_keys.PRESENT_MEMBER),
    (prefix_end(row_keys.PRESENT_MEMBER_COUNT), row_keys.MESSAGE),
    (prefix_end(row_keys.MESSAGE), row_keys.HEAD),
    (prefix_end(row_keys.USER_CHANNEL), b"\xff"),
]
"""The keys of a slot in which a site has no chats, but only rows about the node that has made it."""


class Node:
    """A node that can be restarted. Add to `environ` before it starts."""

    process: subprocess.Popen[bytes]

    def __init__(self, server: Server, config: NodeConfig) -> None:
        self._server = server
        self.config = config
        self.url = f"http://127.0.0.1:{config.http_port}"
        self.home = config.path.parent
        self.root_dir = self.home / "data"
        self.log = self.home / "out.log"
        self.environ: dict[str, str] = {}

    def start(self) -> None:
        with self.log.open("wb") as log:
            command, environ = [*self._server.command, f"--config={self.config.path}"], os.environ | self.environ
            self.process = subprocess.Popen(command, cwd=self._server.cwd, env=environ, stdout=log, stderr=log)

    def wait_until_healthy(self, timeout_s: float = START_S) -> None:
        wait_healthy(f"{self.url}/health", self.log, self.process, timeout_s)

    def read_operator_token(self) -> str:
        return (self.root_dir / DATA / "operator.token").read_text().strip()


@contextmanager
def running(nodes: list[Node], workers_count: int = 0) -> Iterator[None]:
    for node in nodes:
        node.start()
    try:
        for node in nodes:
            node.wait_until_healthy()
            if workers_count:
                wait_for_workers(workers_count, node.log)
        yield
    finally:
        # All together, because the last node of a cluster would wait for the others to take over its slots.
        for node in nodes:
            node.process.terminate()
        for node in nodes:
            stop(node.process)


def create_nodes(site: Site, server: Server, folder: Path, count: int, more_config: str) -> list[Node]:
    """Create stopped nodes in an empty folder. Each has the site's data."""
    nodes = [Node(server, config) for config in write_configs(folder, count, TOKEN_AUTH + more_config)]
    if count == 1:
        copy_with_links(site.path / DATA, nodes[0].root_dir / DATA)
        return nodes
    # Joins would take minutes, and their table files would have no pins.
    with running(nodes):
        time.sleep(_FORMING_S)
    for node in nodes:
        _add_site_rows(site, node.root_dir / STORE)
    return nodes


def _add_site_rows(site: Site, store_path: Path) -> None:
    """Give a stopped node of an empty cluster the site's rows, and keep its own."""
    with closing(RocksStore(store_path)) as store:
        own_rows = dict(store.scan(b"", b"\xff" * 8))
    shutil.rmtree(store_path)
    copy_with_links(site.path / STORE, store_path)
    with closing(RocksStore(store_path)) as store:
        for prefix in site.prefixes:
            for start, end in _NODE_RANGES:
                store.write({key: None for key, _ in store.scan(prefix + start, prefix + end)})
        store.write(own_rows)
