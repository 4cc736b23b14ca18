"""Uploads and downloads through all nodes of a cluster, each step through any node, as behind a load balancer."""

import asyncio
import contextlib
import json
import random
from collections import Counter
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

from tests.support.cluster import ClusterProcesses, NodeProcess, merged
from tests.support.files import download, file_settings, request, reserve
from tests.support.http import NO_ANSWER, ApiError, open_api, payload_of
from tests.support.server import ServerProcess
from tests.support.traffic import ticks
from tests.support.waiting import until

GROUP = "photos"
SIZES_BYTES = (1, 5_000, 5_000, 300_000)
PARALLEL_CHECKS = 16


def on_node(url: str, node: ServerProcess) -> str:
    return urlsplit(url)._replace(netloc=node.settings["wukong"]["files"]["addr"]).geturl()


class FileTraffic:
    """Create it before the cluster starts: it gives the nodes one directory of files.

    is_private: downloads need a key, which any node issues.
    sent: the URLs of the acknowledged messages. counts: successes by step and node id, and failed rounds."""

    rounds_per_second = 5
    transfers_per_phase = 2

    def __init__(self, cluster: ClusterProcesses, *, is_private: bool = False) -> None:
        self.sent: list[str] = []
        self.counts: Counter[tuple[str, int]] = Counter()
        self._nodes = list(cluster)
        self._is_private = is_private
        self._contents: dict[str, bytes] = {}
        shared = {"dir": str(cluster.directory / "files"), "url": file_settings()["url"]}
        if is_private:
            shared["access"] = "members"
        for node in cluster:
            node.settings = merged(node.settings, {"wukong": {"files": file_settings(**shared)}})

    @contextlib.asynccontextmanager
    async def flowing(self) -> AsyncIterator[None]:
        """Keep up the traffic during the block, and then check every file on every node."""
        async with open_api(self._nodes[0].http_url) as api:
            await api.create(GROUP, ["ann"])
        is_over = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._run(is_over))
            await self.wait_for_each_node()
            yield
            is_over.set()
        for node in self._nodes:
            await self.check(node, self.sent)

    async def wait_for_each_node(self) -> None:
        """Wait until each node has taken further uploads, and served further downloads."""
        steps = [(step, node.node_id) for step in ("uploads", "downloads") for node in self._nodes]
        wanted = {step: self.counts[step] + self.transfers_per_phase for step in steps}
        await until(lambda: all(self.counts[step] >= count for step, count in wanted.items()))

    async def check(self, server: ServerProcess, required: list[str]) -> None:
        """Check that a server has the messages with these URLs, and the bytes of every message's file."""
        async with open_api(server.http_url) as api:
            urls = [json.loads(payload_of(each))["url"] for each in await api.history("ann", GROUP)]
        assert set(required) <= set(urls) and len(urls) == len(set(urls))
        for start in range(0, len(urls), PARALLEL_CHECKS):
            batch = urls[start : start + PARALLEL_CHECKS]
            keyed = await self._add_keys(batch, server)
            found = await asyncio.gather(*(download(on_node(url, server)) for url in keyed))
            assert [url for url, data in zip(batch, found, strict=True) if data != self._contents[url]] == []

    async def _add_keys(self, urls: list[str], server: ServerProcess) -> list[str]:
        if not self._is_private:
            return urls
        body = {"channel_id": GROUP, "channel_type": 2, "urls": urls}
        async with open_api(server.http_url) as api:
            keyed: list[str] = (await api.post("/user/call", {"uid": "ann", "call": "file_urls", "body": body}))["urls"]
        assert all("?key=" in url for url in keyed)
        return keyed

    async def _run(self, is_over: asyncio.Event) -> None:
        async for _ in ticks(is_over, per_second=self.rounds_per_second, fast=30 * self.rounds_per_second):
            try:
                await self._send(*random.choices(self._nodes, k=3))
                for url in (self.sent[-1], random.choice(self.sent)):
                    await self._download(url, *random.choices(self._nodes, k=2))
            except (*NO_ANSWER, ApiError) as error:
                # Only a node that stops or starts may fail.
                assert not isinstance(error, ApiError) or error.status == 503, error
                self.counts["failed", 0] += 1

    async def _send(self, reserving: NodeProcess, uploading: NodeProcess, sending: NodeProcess) -> None:
        data = random.randbytes(random.choice(SIZES_BYTES))
        async with open_api(reserving.http_url) as api:
            target = await reserve(api, "ann", GROUP, len(data))
        await self._transfer("PUT", target["uploadUrl"], uploading, data)
        self._contents[target["url"]] = data
        self.counts["uploads", uploading.node_id] += 1
        async with open_api(sending.http_url) as api:
            await api.send("ann", GROUP, json.dumps({"type": 2, "url": target["url"]}).encode())
        self.sent.append(target["url"])

    async def _download(self, url: str, issuing: NodeProcess, serving: NodeProcess) -> None:
        [keyed] = await self._add_keys([url], issuing)
        assert await self._transfer("GET", keyed, serving) == self._contents[url]
        self.counts["downloads", serving.node_id] += 1

    async def _transfer(self, method: str, url: str, node: NodeProcess, data: bytes | None = None) -> bytes:
        status, body = await request(method, on_node(url, node), data=data)
        if status != 200:
            raise ApiError(f"{method} on node {node.node_id}", status, body.decode())
        return body
