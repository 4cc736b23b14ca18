"""The port of the files in real processes: workers, several nodes, and a store or a port that is not there."""

import asyncio
import os
import socket
from urllib.parse import urlsplit

import psutil
import pytest

from tests.support.cluster import running_cluster
from tests.support.files import download, file_settings, request, reserve, send_file
from tests.support.http import open_api
from tests.support.server import changed
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def begin_upload(url, size):
    """Send a PUT's head and its first byte. Returns the connection's writer."""
    address = urlsplit(url)
    _, writer = await asyncio.open_connection(address.hostname, address.port)
    writer.write(f"PUT {address.path} HTTP/1.1\r\nHost: chat\r\nContent-Length: {size}\r\n\r\n1".encode())
    return writer


async def test_a_worker_takes_the_transfers_and_a_stop_during_one_logs_no_address(own_server):
    settings = file_settings()
    server = own_server(wukong={"slotCount": 2, "workers": 1, "files": settings}, logger={"level": 1})
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.create("g", ["a"])
        url, _ = await send_file(api, "a", "g", b"picture")
        assert await download(url) == b"picture"
        _, metrics = await request("GET", f"{server.http_url}/metrics")
        assert b'wukong_file_transferred_bytes_total{direction="download"} 7.0' in metrics
        assert b'wukong_files{state="live"} 1.0' in metrics
        target = await reserve(api, "a", "g", 10)
    writer = await begin_upload(target["uploadUrl"], 10)
    await until(lambda: any((server.directory / "files" / "incoming").iterdir()))
    client_port = writer.get_extra_info("sockname")[1]
    core = psutil.Process(server.pid)
    assert not any(each.raddr and each.raddr.port == client_port for each in core.net_connections())
    assert await asyncio.to_thread(server.stop) == 0
    writer.close()
    log = server.log_path.read_text()
    assert "wkfile" not in log
    assert target["uploadUrl"][-32:] not in log


async def test_a_directory_that_hangs_holds_up_neither_the_start_nor_texts_nor_the_stop(own_server, tmp_path):
    directory = tmp_path / "mount"
    directory.mkdir()
    # Opening it waits for a writer forever, as on a lost NFS mount.
    os.mkfifo(directory / "owner")
    server = own_server(wukong={"slotCount": 2, "files": file_settings(dir=str(directory))})
    server.before = changed("wukong.api.files.ownership._CHECK_TIMEOUT_S", 0.2)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.create("g", ["a"])
        refusal = await api.call("POST", "/file/upload", {"channel_id": "g", "channel_type": 2, "size": 1})
        assert refusal.status == 503
        assert (await api.send("a", "g", b"text"))["message_seq"] == 1
    assert "does not respond" in server.log_path.read_text()
    assert await asyncio.to_thread(server.stop) == 0


async def test_a_configured_port_that_is_taken_stops_the_start_and_names_its_key(own_server):
    settings = file_settings()
    server = own_server(wukong={"files": settings})
    with socket.create_server(("127.0.0.1", urlsplit(settings["url"]).port)):
        server.launch()
        assert await asyncio.to_thread(server.wait) != 0
    assert "wukong.files.addr" in server.log_path.read_text()
    server.log_path.write_text("")


@pytest.mark.cluster
async def test_nodes_share_a_directory_and_one_with_its_own_takes_no_files(starts_cluster, tmp_path):
    own_settings = {number: {"wukong": {"files": file_settings(dir=str(tmp_path / "shared"))}} for number in (1, 2, 3)}
    with running_cluster(tmp_path, own_settings=own_settings, proxied=False) as cluster:
        bases = [node.settings["wukong"]["files"]["url"] for node in cluster]
        async with open_api(cluster[1].http_url) as api:
            await api.create("g", ["a"])
            url, sent = await send_file(api, "a", "g", b"picture")
            urls = [url.replace(bases[0], base) for base in bases]
            assert [await download(each) for each in urls] == [b"picture"] * 3

            await asyncio.to_thread(cluster[3].stop)
            cluster[3].settings["wukong"]["files"]["dir"] = str(tmp_path / "own")
            await asyncio.to_thread(cluster[3].start)
            target = await reserve(api, "a", "g", 1)
            status, _ = await request("PUT", target["uploadUrl"].replace(bases[0], bases[2]), data=b"1")
            assert (status, await download(urls[2])) == (503, 503)
            assert not (tmp_path / "own").exists()

            recall = {"channel_id": "g", "channel_type": 2, "message_id": str(sent["message_id"])}
            await api.post("/user/call", {"uid": "a", "call": "recall", "body": recall})
            assert [await download(each) for each in urls] == [404] * 3
        assert cluster.complaints() == []
