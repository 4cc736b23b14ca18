"""Detection of data that would be deleted with its container, from the kernel's mount table."""

from pathlib import Path

import pytest

from wukong.cli.container import data_loss
from wukong.config import load_config
from wukong.util import mounts
from wukong.util.mounts import data_loss_reason, parse_mounts

NAMELESS = "1f" * 32

# Mount tables of Docker, Podman and Kubernetes containers; see proc(5) for the fields.
MOUNTS = rf"""
500 400 0:50 / / rw,relatime master:1 - overlay overlay rw,lowerdir=/x
501 500 0:51 / /proc rw,nosuid - proc proc rw
502 500 254:0 /var/lib/docker/volumes/{NAMELESS}/_data /data rw,relatime master:1 - ext4 /dev/vda rw
503 500 254:0 /srv/chat/wukongimdata /root/wukongim rw,relatime - ext4 /dev/vda rw
504 500 254:0 /var/lib/docker/volumes/chat_wukong/_data /named rw,relatime - ext4 /dev/vda rw
505 500 0:60 / /memory rw,relatime - tmpfs tmpfs rw,size=1024k
506 500 254:0 /var/lib/kubelet/pods/1-2/volumes/kubernetes.io~empty-dir/scratch /pod rw - ext4 /dev/vda rw
507 500 254:0 /srv/with\040space /with\040space rw,relatime - ext4 /dev/vda rw
508 500 254:0 /var/lib/docker/volumes/{NAMELESS}/_data /covered rw,relatime - ext4 /dev/vda rw
509 500 254:0 /srv/above /covered rw,relatime - ext4 /dev/vda rw
510 500 254:0 /srv/wk.yaml /etc/wukong/wk.yaml ro,relatime - ext4 /dev/vda rw
"""


@pytest.mark.parametrize(
    ("folder", "why"),
    [
        ("/root/wukongim/data", ""),
        ("/named/data", ""),
        ("/with space/data", ""),
        ("/covered/data", ""),
        ("/data/data", "in an anonymous volume"),
        ("/home/wukongimdata", "in the container itself"),
        ("/srv", "in the container itself"),
        ("/etc/wukong", "in the container itself"),
        ("/memory/data", "in memory"),
        ("/pod/data", "in an emptyDir"),
    ],
)
def test_data_is_kept_on_mounted_directories_and_named_volumes(folder: str, why: str) -> None:
    assert data_loss_reason(Path(folder), parse_mounts(MOUNTS)) == why


def test_warning_about_data_loss_names_the_volume_to_mount(monkeypatch: pytest.MonkeyPatch) -> None:
    table = parse_mounts(MOUNTS)
    monkeypatch.setattr(data_loss, "current_mounts", lambda: table)
    container = {mounts.SERVER_VARIABLE: "1"}
    [in_layer] = data_loss.data_loss_warnings(Path("/home/op/data"), Path("/home/op"), container)
    assert "WILL BE LOST" in in_layer
    assert "-v wukong:/home/op`" in in_layer
    # WuKongIM's volume is mounted, but an earlier start has written elsewhere.
    [beside] = data_loss.data_loss_warnings(Path("/data/data"), Path("/data"), container)
    assert "docker cp CONTAINER:/data/data DIRECTORY" in beside
    assert data_loss.data_loss_warnings(Path("/root/wukongim/data"), Path("/root/wukongim"), container) == []
    [files] = data_loss.file_loss_warnings(Path("/data-files"), Path("/root/wukongim/data"), container)
    assert "THE FILES WILL BE LOST: /data-files is in the container itself" in files
    assert data_loss.file_loss_warnings(Path("/root/wukongim/files"), Path("/root/wukongim/data"), container) == []
    assert data_loss.file_loss_warnings(Path("/data/files"), Path("/data/data"), container) == [], (
        "one warning is enough"
    )


@pytest.mark.parametrize(
    ("first_process", "is_warned"),
    [
        (["/usr/bin/python3", "/usr/bin/wukong", "serve", "--config", "wk.yaml"], True),
        (["/sbin/docker-init", "--", "python", "-m", "wukong", "serve"], True),
        (["bash"], False),
        (["/bin/sh", "-c", "while sleep 1000; do :; done"], False),
        (["/sbin/init"], False),
    ],
)
def test_no_warning_in_containers_that_are_not_for_a_server(
    first_process: list[str], is_warned: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(data_loss, "current_mounts", lambda: parse_mounts(MOUNTS))
    monkeypatch.setattr(mounts, "_FIRST_PROCESS", tmp_path / "cmdline")
    (tmp_path / "cmdline").write_text("\0".join(first_process) + "\0")
    assert bool(data_loss.data_loss_warnings(Path("/home/op/data"), Path("/home/op"), {})) == is_warned


TOKEN = {"WK_MANAGERTOKEN": "a token of the operator"}


@pytest.mark.parametrize(
    ("settings", "lost"),
    [
        (TOKEN, "THE DATA"),
        (TOKEN | {"WK_ROOTDIR": "/home/op"}, "THE DATA"),
        ({"WK_EXTERNAL_WSADDR": "wss://im.example.com/ws"}, "THE DATA"),
        ({"WK_TOKENAUTHON": "true"}, "THE DATA"),
        ({"WK_EXTERNAL_IP": "203.0.113.7"}, "THE DATA"),
        (TOKEN | {"WK_ROOTDIR": "/named", "WK_WUKONG_FILES_DIR": "/srv/files"}, "THE FILES"),
        (TOKEN | {"WK_ROOTDIR": "/named", "WK_WUKONG_FILES_DIR": "/memory/files"}, ""),
        (TOKEN | {"WK_ROOTDIR": "/named"}, ""),
        (TOKEN | {"WK_ROOTDIR": "/memory"}, ""),
        (TOKEN | {"WK_ROOTDIR": "/pod"}, ""),
        ({"WK_EXTERNAL_IP": "127.0.0.1"}, ""),
        ({}, ""),
    ],
)
def test_a_new_site_needs_a_volume_unless_its_storage_is_temporary_by_choice(
    settings: dict[str, str], lost: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(data_loss, "current_mounts", lambda: parse_mounts(MOUNTS))
    image = {"DEFAULT_WK_ROOTDIR": "/data", "DEFAULT_WK_HTTPADDR": "0.0.0.0:5001", mounts.SERVER_VARIABLE: "1"}
    environ = image | {"WK_WUKONG_FILES_URL": "http://127.0.0.1:5400"} | settings
    config, _ = load_config(None, environ, local_defaults=True)
    refusals = data_loss.data_loss_refusals(config, environ)
    assert [text.partition(" WILL")[0] for text in refusals] == [lost] * bool(lost)


def test_a_site_whose_data_is_already_in_the_container_still_starts(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(data_loss, "current_mounts", lambda: parse_mounts(MOUNTS))
    environ = TOKEN | {"WK_DATADIR": str(tmp_path), mounts.SERVER_VARIABLE: "1"}
    config, _ = load_config(None, environ, local_defaults=True)
    assert data_loss.data_loss_refusals(config, environ)
    (tmp_path / "node.json").touch()
    assert data_loss.data_loss_refusals(config, environ) == []
