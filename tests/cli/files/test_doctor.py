"""The checks of files in `wukong doctor`, with and without a running node."""

import json
import os
import shutil
import socket
import tarfile
from pathlib import Path

import msgspec
import pytest

from tests.cli.conftest import RunWukong
from tests.cli.doctor.test_checks import config
from tests.cli.files.site import Site, id_of, put_file
from tests.support.files import download
from tests.support.server import free_ports
from tests.support.waiting import until
from wukong.cli.common.output import run
from wukong.cli.doctor import file_nodes, file_store, ports
from wukong.cli.doctor.cluster import NodeReport
from wukong.cli.files.server import FileStatus, ProbeStatus, Total

HEALTHY = FileStatus("directory", "/files", "", "", "", "id", "0", {"live": Total(1, 1)}, 0, ProbeStatus("", "", ""))


def findings(wukong: RunWukong, config: Path, *options: object) -> list[str]:
    result = json.loads(wukong("doctor", "--config", config, "--json", *options).stdout)
    return [f"{each['level']}: {each['text']}" for each in result["findings"] if each["check"] == "uploads"]


def test_a_running_node_reports_its_store_once(site: Site, wukong: RunWukong) -> None:
    url = site.settings["wukong"]["files"]["url"]
    assert findings(wukong, site.config) == [
        f"ok: {site.store} belongs to this cluster",
        "ok: the node has written, read, listed and deleted a test file",
        f"ok: {url}/wukong-files/ reaches the file port",
    ]
    (site.store / "owner").unlink()
    run(until(lambda: b"not marked as this cluster" in site.open("/cluster/status", 30).read()))
    result = wukong("doctor", "--config", site.config)
    assert (result.exit_code, result.stdout.count("not marked as this cluster's file store")) == (1, 1)
    assert not (site.store / "owner").exists()


def test_the_bundle_has_the_status_but_no_key_and_no_address(site: Site, wukong: RunWukong, tmp_path: Path) -> None:
    url, token = site.send(b"x"), "1" * 36
    (log := tmp_path / "proxy.log").write_text(f"GET {url} 200\nPUT /wukong-files/upload/{token} 200\nkey-2\n")
    keys = {"accessKeyId": "key-1", "secretAccessKey": "key-2"}
    bucket = {"bucket": "chat", "endpoint": site.http_url, **keys}
    changed = site.config_with(tmp_path / "bucket.yaml", s3=bucket)
    assert findings(wukong, changed, "--bundle", tmp_path / "b.tgz", "--log", log)[-1].startswith("error: s3://chat")
    with tarfile.open(tmp_path / "b.tgz") as archive:
        files = {each.name: archive.extractfile(each).read().decode() for each in archive}
    assert json.loads(files["wukong-doctor/api-1/files.json"])["store"] == "directory"
    assert [each for each in (*keys.values(), id_of(url), "menu.pdf", token) if each in str(files)] == []


@pytest.mark.slow
def test_a_wrong_address_a_missing_file_and_each_wrong_store_of_a_stopped_node(wukong: RunWukong, tmp_path) -> None:
    site = Site(tmp_path / "site")
    files = site.settings["wukong"]["files"]
    site.http_port, site.tcp_port, site.ws_port = free_ports(3)
    with site.running():
        url = site.send(b"x")
        site.path_of(url).unlink()
        assert run(download(url)) == 404
        assert any(each.startswith("warning: 1 download failed") for each in findings(wukong, site.config))
        site.stop()
        files["url"] = site.http_url
        site.start()
        assert "does not reach the file port: another server responds" in findings(wukong, site.config)[-1]
        site.stop()

    owned, writing = findings(wukong, site.config)
    assert owned == f"ok: {site.store} belongs to this cluster"
    assert writing.startswith("note: not checked: whether this node can write")
    assert "neither serves nor erases" in findings(wukong, site.config_with(tmp_path / "off.yaml", url=""))[0]
    owner = json.loads((site.store / "owner").read_text())
    for change, text in (
        ({"installation": "other"}, "error: {} belongs to another installation"),
        ({"epoch": 7}, "error: {} belongs to a different copy of this cluster, from before or after a restore"),
        ({"epoch": None}, "ok: {} contains restored files"),
        ({"state": "moved"}, "error: the files were moved out of {}"),
    ):
        (site.store / "owner").write_text(json.dumps(owner | change))
        assert findings(wukong, site.config)[0].startswith(text.format(site.store))

    site.data_dir.rename(tmp_path / "away")
    assert "has an owner, but this node has no data yet" in findings(wukong, site.config)[0]
    shutil.rmtree(site.store)
    assert findings(wukong, site.config)[0].startswith(f"ok: {site.store} is empty")
    (tmp_path / "away").rename(site.data_dir)
    assert "not marked as this cluster's file store: check that it is mounted" in findings(wukong, site.config)[0]
    assert not site.store.exists()


async def test_a_new_node_takes_no_store_with_files(tmp_path: Path) -> None:
    put_file(tmp_path / "files", "wkfile" + "0" * 36, b"x")
    keys = {"WK_WUKONG_FILES_DIR": str(tmp_path / "files"), "WK_WUKONG_FILES_URL": "http://127.0.0.1:1"}
    [result] = await file_store.check_store(config(tmp_path / "data", **keys), 0, [])
    assert (result.level, result.text) == (
        "error",
        f"{tmp_path}/files contains files, but no cluster is recorded as its owner",
    )


def test_a_directory_that_cannot_be_written_or_created(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert file_store.check_directory(tmp_path / "new") == []
    (tmp_path / "file").touch()
    assert "is not a directory" in file_store.check_directory(tmp_path / "file/files")[0].text
    # Permissions don't stop root, as whom tests may run.
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert "has no permission to write to" in file_store.check_directory(tmp_path)[0].text
    assert "does not exist" in file_store.check_directory(tmp_path / "new")[0].text


def test_a_taken_port_is_an_error_only_if_the_operator_has_turned_files_on(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        for keys, level in (({}, "warning"), ({"WK_WUKONG_FILES_URL": f"http://{address}"}, "error")):
            [result] = ports.check_ports(config(tmp_path, WK_WUKONG_FILES_ADDR=address, **keys), 0)
            assert (result.level, "wukong.files.addr" in result.text) == (level, True)


@pytest.mark.parametrize(
    ("change", "level", "text"),
    [
        ({"problem": "no_owner", "probe": None}, "error", "/files is not the store that the other nodes use"),
        ({"store": "off"}, "warning", "files are disabled on this node, but the cluster uses them"),
        ({"probe": None}, "note", "not checked: whether the node can write"),
        ({"probe": ProbeStatus("", "possible", "may keep")}, "note", "may keep"),
    ],
)
def test_a_node_that_differs_from_the_others_is_named(change: dict, level: str, text: str) -> None:
    statuses = {"a": HEALTHY, "b": msgspec.structs.replace(HEALTHY, **change)}
    reports = [NodeReport(url, bodies={"/file/status": msgspec.json.encode(each)}) for url, each in statuses.items()]
    [finding] = [each for each in file_nodes.evaluate_nodes(reports) if each.level != "ok"]
    assert (finding.level, finding.text.startswith(f"b: {text}")) == (level, True)


@pytest.mark.parametrize(("is_container", "level"), [(False, "warning"), (True, "note")])
def test_a_container_does_not_blame_a_file_port_that_only_its_host_publishes(is_container, level, monkeypatch):
    monkeypatch.setattr(file_nodes, "is_server_container", lambda _: is_container)
    status = msgspec.structs.replace(HEALTHY, url=f"http://127.0.0.1:{free_ports(1)[0]}/wukong-files/")
    report = NodeReport("http://127.0.0.1:1", bodies={"/file/status": msgspec.json.encode(status)})
    assert [each.level for each in run(file_nodes.check_addresses([report]))] == [level]
