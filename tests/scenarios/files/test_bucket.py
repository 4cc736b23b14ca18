"""Three nodes with their files in a real bucket, while a node or the store fails."""

import asyncio
import io
import json
import random
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

import aiohttp
import psutil
import pytest
from yarl import URL

from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.files import download, file_settings, request, reserve, send_file, upload
from tests.support.http import Api, open_api
from tests.support.seaweed import Seaweed
from tests.support.server import also_in_workers, changed
from tests.support.waiting import TIMEOUT_S, until
from wukong.api.files.files import parse_file_id
from wukong.files.store import object_name
from wukong.limits import MIB

STEP_TIMEOUT_S = 6
DIE_IN_DELETION = """
import os, signal
from wukong.files.bucket import BucketStore

async def delete(self, file_id, delete=BucketStore.delete):
    try:
        os.unlink(os.path.join({triggers!r}, file_id))
    except FileNotFoundError:
        return await delete(self, file_id)
    os.kill(os.getpid(), signal.SIGKILL)

BucketStore.delete = delete
"""


class Site:
    """A cluster and its part of the bucket. The first node to delete a file whose id is in `triggers` is killed."""

    def __init__(self, cluster: ClusterProcesses, seaweed: Seaweed, prefix: str) -> None:
        self.cluster, self.seaweed, self.prefix = cluster, seaweed, prefix
        self.triggers = cluster.directory / "die-in-deletion"
        self.triggers.mkdir()
        self.patch()

    def patch(self, code: str = "") -> None:
        """Set the code that nodes run at their next start."""
        code += changed("wukong.files.bucket.STEP_TIMEOUT_S", STEP_TIMEOUT_S)
        for node in self.cluster:
            node.before = also_in_workers(code) + DIE_IN_DELETION.format(triggers=str(self.triggers))

    async def start(self) -> None:
        """Start the stopped nodes, and wait until all take uploads."""
        await asyncio.to_thread(self.cluster.start)
        for node in self.cluster:
            async with open_api(node.http_url) as api:
                await until_problem(api, "")

    def has_bytes(self, url: str) -> bool:
        return object_name(parse_file_id(url)) in self.seaweed.objects(self.prefix)


@pytest.fixture(scope="module", params=[0, 1], ids=["cores", "workers"])
def shared_site(
    request: pytest.FixtureRequest, starts_cluster: None, seaweed: Seaweed, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("bucket")
    files = {"s3": seaweed.s3_settings(directory.name), "keepDeleted": "1s"}
    own_settings = {number: {"wukong": {"files": file_settings(**files)}} for number in (1, 2, 3)}
    settings = {"wukong": {"workers": request.param, "slotCount": 3}}
    cluster = ClusterProcesses(directory, 3, settings, own_settings=own_settings, proxied=False)
    try:
        yield Site(cluster, seaweed, directory.name)
    finally:
        cluster.close()
    assert cluster.complaints() == []


@pytest.fixture
async def site(shared_site: Site) -> Site:
    await shared_site.start()
    return shared_site


@pytest.fixture
async def api(site: Site) -> AsyncIterator[Api]:
    """The API of node 1, with the group `g`."""
    async with open_api(site.cluster[1].http_url) as opened:
        await opened.create("g", ["a", "b"])
        yield opened


def at(node: NodeProcess, url: str) -> str:
    """The same address at this node, where a load balancer might send it."""
    return node.settings["wukong"]["files"]["url"] + URL(url).raw_path


async def until_problem(api: Api, problem: str) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while (await api.get("/file/status"))["problem"] != problem:
            await asyncio.sleep(0.05)


async def until_state(api: Api, url: str, state: str | None) -> None:
    """Wait until a file has this state; None: until it has no row. Slots may be without a leader meanwhile."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            answer = await api.call("GET", "/file/list")
            if answer.status == 200:
                states = {each["id"]: each["state"] for each in answer.body["files"]}
                if states.get(parse_file_id(url)) == state:
                    return
            await asyncio.sleep(0.05)


async def differences(api: Api) -> tuple[list[Any], list[str]]:
    answer = await api.post("/file/check", {})
    return answer["missing"], answer["extra"]


async def test_a_file_that_one_node_has_stored_is_served_by_all(site: Site, api: Api) -> None:
    for data in (random.randbytes(5 * MIB), b"x"):
        target = await reserve(api, "a", "g", len(data))
        assert (await request("PUT", at(site.cluster[2], target["uploadUrl"]), data=io.BytesIO(data)))[0] == 200
        await api.send("a", "g", json.dumps({"url": target["url"]}).encode())
        for node in site.cluster:
            assert await download(at(node, target["url"])) == data
        assert await request("GET", target["url"], headers={"Range": "bytes=-1"}) == (206, data[-1:])
    assert await differences(api) == ([], [])


async def test_an_empty_server_with_the_real_bucket_changes_nothing_in_it(site: Site, api: Api, own_server) -> None:
    url, _ = await send_file(api, "a", "g", b"sent")
    await upload(api, "a", "g", b"not sent yet")

    def contents() -> tuple[dict[str, int], bytes]:
        return site.seaweed.objects(site.prefix), bytes(site.seaweed.client(site.prefix).get("owner").bytes())

    before, files = contents(), file_settings(s3=site.seaweed.s3_settings(site.prefix), keepDeleted="1s")
    server = own_server(wukong={"slotCount": 3, "files": files})
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as empty:
        await until_problem(empty, "foreign")
        await empty.create("g", ["a"])
        assert parse_file_id(url) in (await differences(empty))[1]
        channel = {"channel_id": "g", "channel_type": 2}
        for path, body, status in [
            ("/file/adopt", {"force": True}, 409),
            ("/file/check", {"delete_extra": True}, 503),
            ("/file/delete", {"file": url}, 404),
            ("/file/upload", {**channel, "from_uid": "a", "name": "a.png", "size": 1}, 503),
            (f"/file/restore?{urlencode({**channel, 'file': url, 'message_seq': 1})}", "other bytes", 503),
            ("/purge", {"all": True}, 200),
        ]:
            answer = await empty.call("POST", path, body)
            assert answer.status == status, (path, answer.text)
        async with asyncio.timeout(TIMEOUT_S):
            while (await empty.get("/purge/status"))["nodes"][0]["state"] == "running":
                await asyncio.sleep(0.05)
    assert contents() == before
    assert await download(url) == b"sent"


async def test_while_the_store_hangs_files_get_503_and_texts_flow(site: Site, api: Api, own_clients) -> None:
    url, _ = await send_file(api, "a", "g", b"sent")
    early, late = [(await reserve(api, "a", "g", size)) for size in (20 * MIB, 1)]
    reader, is_paused = await own_clients.connect("b", to=site.cluster[3]), asyncio.Event()

    async def chunks() -> AsyncIterator[bytes]:
        for _ in range(20):
            yield bytes(MIB)
            await is_paused.wait()

    transfers = [asyncio.create_task(request("PUT", early["uploadUrl"], data=chunks()))]
    await until_state(api, early["url"], "receiving")
    site.seaweed.pause()
    try:
        is_paused.set()
        transfers += map(asyncio.create_task, (request("PUT", late["uploadUrl"], data=b"x"), request("GET", url)))
        texts_count = 0
        async with asyncio.timeout(4 * STEP_TIMEOUT_S):
            while not any(each.done() for each in transfers):
                texts_count += 1
                text = b"text %d" % texts_count
                await api.send("a", "g", text)
                await reader.until(lambda text=text: any(each.payload == text for each in reader.received))
                await asyncio.wait(transfers, timeout=0.2, return_when=asyncio.FIRST_COMPLETED)
            assert [status for status, _ in await asyncio.gather(*transfers)] == [409, 503, 503]
        assert texts_count > 2
    finally:
        site.seaweed.resume()
    assert await download(url) == b"sent"
    assert (await request("PUT", late["uploadUrl"], data=b"x"))[0] == 200, "the refusal has not used the address up"
    assert not site.has_bytes(early["url"])


async def test_the_next_leader_finishes_the_deletion_of_a_node_that_was_killed(site: Site, api: Api) -> None:
    kept, _ = await send_file(api, "a", "g", b"kept")
    url, sent = await send_file(api, "a", "g", b"recalled")
    (site.triggers / parse_file_id(url)).touch()
    message = {"channel_id": "g", "channel_type": 2, "message_id": str(sent["message_id"])}
    await api.post("/user/call", {"uid": "a", "call": "recall", "body": message})
    await until(lambda: len(site.cluster.running) == 2)
    survivor = site.cluster.running[0]
    async with open_api(survivor.http_url) as other:
        await until_state(other, url, None)
        assert not site.has_bytes(url)
        assert (await download(at(survivor, url)), await download(at(survivor, kept))) == (404, b"kept")
        assert await differences(other) == ([], [])


async def test_an_upload_whose_node_is_killed_is_never_served_and_leaves_nothing(site: Site, api: Api) -> None:
    cluster, data = site.cluster, random.randbytes(2 * MIB)

    async def chunks() -> AsyncIterator[bytes]:
        yield data[:MIB]
        await asyncio.Event().wait()

    target = await reserve(api, "a", "g", len(data))
    url, length = target["url"], {"Content-Length": str(len(data))}
    broken = asyncio.create_task(request("PUT", at(cluster[3], target["uploadUrl"]), data=chunks(), headers=length))
    await until_state(api, url, "receiving")
    workers = cluster[3].workers()
    cluster[3].kill()
    for worker in workers:
        with suppress(psutil.NoSuchProcess):
            worker.kill()
    with pytest.raises(aiohttp.ClientError):
        await broken
    await asyncio.to_thread(cluster.wait_leaders)
    assert not site.has_bytes(url)
    # The worse moment for the kill is after the store has the last byte, and before the log knows that.
    site.seaweed.client(site.prefix).put(object_name(parse_file_id(url)), data)
    await api.send("a", "g", json.dumps({"url": url}).encode())
    assert await download(url) == 404
    assert (await request("PUT", target["uploadUrl"], data=io.BytesIO(data)))[0] == 409
    again, _ = await send_file(api, "a", "g", data)

    # As if two days had passed.
    cluster.kill()
    site.patch(changed("wukong.api.files.uploads.MIN_UNSENT_FILE_MS", 1))
    try:
        await site.start()
        await until_state(api, url, None)
        assert not site.has_bytes(url)
        assert await download(at(cluster[3], again)) == data
    finally:
        cluster.kill()
        site.patch()
