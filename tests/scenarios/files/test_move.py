"""A cluster moves from a directory to a bucket and back, while files are sent and deleted."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.scenarios.backups import wukong
from tests.support.cluster import ClusterProcesses
from tests.support.files import download, file_settings
from tests.support.seaweed import Seaweed
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.channel.messages.files.ids import named_files
from wukong.client import AdminClient, ApiUnavailable, ChannelType

TOKEN = "manager-token"


class Traffic:
    """Sends files, and deletes a share of them. It records what the cluster has confirmed."""

    def __init__(self, cluster: ClusterProcesses) -> None:
        self.cluster = cluster
        self.sent: dict[str, bytes] = {}
        self.deleted: set[str] = set()

    async def _run(self, url: str, is_over: asyncio.Event) -> None:
        async with AdminClient(url, TOKEN) as admin:
            while not is_over.is_set():
                with suppress(ApiUnavailable):
                    await self._send(admin)
                await asyncio.sleep(0.02)

    async def _send(self, admin: AdminClient) -> None:
        data = os.urandom((0, 10, 300_000)[len(self.sent) % 3])
        payload = await admin.upload_file("lunch", ChannelType.GROUP, data, from_uid="ann", name="file")
        await admin.send_message("lunch", ChannelType.GROUP, payload, from_uid="ann")
        self.sent[named_files(payload["url"].encode())[0]] = data
        if len(self.sent) > 3 * (len(self.deleted) + 1):
            del self.sent[oldest := next(iter(self.sent))]
            await admin.delete_file(oldest)
            self.deleted.add(oldest)

    @asynccontextmanager
    async def flowing(self) -> AsyncIterator[None]:
        is_over, wanted_count = asyncio.Event(), len(self.sent) + 10
        async with asyncio.TaskGroup() as group:
            for node in self.cluster:
                group.create_task(self._run(node.http_url, is_over))
            await until(lambda: len(self.sent) >= wanted_count)
            yield
            is_over.set()


async def move(traffic: Traffic, store: dict[str, Any], stored_names: Callable[[], list[str]], folder: Path) -> None:
    cluster, first = traffic.cluster, traffic.cluster[1]
    api = ("--api", first.http_url, "--token", TOKEN)
    for node in cluster:
        addresses = {key: node.settings["wukong"]["files"][key] for key in ("url", "addr")}
        node.settings["wukong"] = node.settings["wukong"] | {"files": addresses | store}
    old, new = first.directory / "wk.yaml", folder / "new.yaml"
    new.write_text(yaml.safe_dump(yaml.safe_load(old.read_text()) | {"wukong": first.settings["wukong"]}))
    async with traffic.flowing():
        await wukong("files", "move", "--config", old, "--to", new, "--yes", *api)
    assert not traffic.deleted & {name.rpartition("/")[2] for name in await asyncio.to_thread(stored_names)}

    await asyncio.to_thread(cluster.restart_one_after_the_other)
    async with traffic.flowing():
        pass  # uploads have resumed
    assert (await wukong("files", "check", *api))["checked"] >= len(traffic.sent)
    base = cluster[2].settings["wukong"]["files"]["url"]
    for file_id, data in traffic.sent.items():
        assert await download(f"{base}/wukong-files/{file_id}") == data


@pytest.mark.cluster
async def test_no_file_is_lost_and_no_deleted_one_survives(seaweed: Seaweed, tmp_path: Path) -> None:
    own = {number: {"wukong": {"files": file_settings(dir=str(tmp_path / "first"))}} for number in (1, 2, 3)}
    settings = {"managerToken": TOKEN, "wukong": {"slotCount": 4}}
    cluster = ClusterProcesses(tmp_path, 3, settings, own_settings=own, proxied=False)
    traffic, last = Traffic(cluster), tmp_path / "last"
    try:
        await asyncio.to_thread(cluster.start)
        await move(traffic, {"s3": seaweed.s3_settings("moved")}, lambda: list(seaweed.objects("moved")), tmp_path)
        await move(traffic, {"dir": str(last)}, lambda: [path.name for path in last.rglob("*")], tmp_path)
        assert traffic.deleted
    finally:
        cluster.close()
    assert cluster.complaints() == []


async def test_doctor_explains_a_bucket_that_refuses_the_keys(seaweed: Seaweed, tmp_path: Path) -> None:
    bucket = seaweed.s3_settings("doctor") | {"secretAccessKey": "wrong-secret"}
    node = ServerProcess(tmp_path, {"wukong": {"files": file_settings(s3=bucket)}})
    findings = (await wukong("doctor", "--config", node.write_config(), status=1))["findings"]
    [finding] = [each for each in findings if each["check"] == "uploads"]
    assert (finding["level"], "secretAccessKey" in finding["text"]) == ("error", True), finding
    assert ("wrong-secret" in str(findings), seaweed.objects("doctor")) == (False, {})
