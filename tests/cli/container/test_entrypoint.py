"""Which configuration, data directory and environment the image's entry point chooses. Runs without Docker."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from wukong.cli.cluster import probe
from wukong.cli.container import entrypoint, running_server
from wukong.cli.container.entrypoint import (
    StartPlan,
    StartRefused,
    command_environment,
    plan_start,
    read_file_variables,
    reread_file_variables,
)
from wukong.config import load_config
from wukong.util.mounts import Mount

NAMED = "/var/lib/docker/volumes/chat_data/_data"
NAMELESS = f"/var/lib/docker/volumes/{'0a' * 32}/_data"
FOLDER = "/srv/wukongimdata"

IMAGE = {"HOME": "/data", "DEFAULT_WK_HTTPADDR": "0.0.0.0:5001", "DEFAULT_WK_MODE": "release"}


class Case(NamedTuple):
    """A container's mounts by mount point, its files by name and its options, and the data directory expected."""

    what: str
    mounted: Mapping[str, str]
    data: str
    files: Mapping[str, str] = {}
    environ: Mapping[str, str] = {}
    options: Sequence[str] = ()
    api: str = "http://127.0.0.1:5001"
    config: str = ""


OLD = {"/data": NAMELESS, "/root/wukongim": FOLDER}
OURS = {"/data": NAMED}
SAMPLE = "rootDir: ./wukongimdata\n"

CASES = [
    Case("our compose file", OURS, "/data/data"),
    Case("nothing mounted", {"/data": NAMELESS}, "/data/data"),
    Case("the old compose file", OLD, "/root/wukongim/data"),
    Case("the old compose file with a named volume", {**OLD, "/root/wukongim": NAMED}, "/root/wukongim/data"),
    Case("all of the home folder mounted", {"/data": NAMELESS, "/root": FOLDER}, "/root/wukongim/data"),
    Case(
        "its data folder alone mounted",
        {**OURS, "/data": NAMELESS, "/root/wukongim/data": FOLDER},
        "/root/wukongim/data",
    ),
    Case("both mounted", {"/data": NAMED, "/root/wukongim": FOLDER}, "/data/data"),
    Case(
        "both mounted, and ours lie in the old place",
        {"/data": NAMED, "/root/wukongim": FOLDER},
        "/root/wukongim/data",
        files={"/root/wukongim/data/node.json": "{}"},
    ),
    Case("an earlier version wrote to the nameless volume", OLD, "/data/data", files={"/data/data/node.json": "{}"}),
    Case(
        "and its data were copied to the folder since",
        OLD,
        "/root/wukongim/data",
        files={"/data/data/node.json": "{}", "/root/wukongim/data/node.json": "{}"},
    ),
    Case(
        "the old file is read from its place, and its values win",
        OLD,
        "/root/wukongim/mine/data",
        files={"/root/wukongim/wk.yaml": "httpAddr: 0.0.0.0:8001\nrootDir: /root/wukongim/mine\n"},
        api="http://127.0.0.1:8001",
        config="/root/wukongim/wk.yaml",
    ),
    Case(
        "the compose file's variables win over that file",
        OLD,
        "/root/wukongim/other",
        files={"/root/wukongim/wk.yaml": "httpAddr: 0.0.0.0:8001\n"},
        environ={"WK_HTTPADDR": "[::]:9001", "WK_DATADIR": "/root/wukongim/other"},
        api="http://127.0.0.1:9001",
        config="/root/wukongim/wk.yaml",
    ),
    Case(
        "the file alone is mounted",
        {"/data": NAMED, "/root/wukongim/wk.yaml": "/srv/wk.yaml"},
        "/data/data",
        files={"/root/wukongim/wk.yaml": "mode: debug\n"},
        config="/root/wukongim/wk.yaml",
    ),
    Case(
        "the shipped sample's relative folder lies in the mounted one",
        OLD,
        "/root/wukongim/wukongimdata/data",
        files={"/root/wukongim/wk.yaml": SAMPLE},
        config="/root/wukongim/wk.yaml",
    ),
    Case(
        "or where the old image had it, if that is mounted",
        {"/data": NAMELESS, "/root/wukongim/wk.yaml": "/srv/wk.yaml", "/home/wukongimdata": FOLDER},
        "/home/wukongimdata/data",
        files={"/root/wukongim/wk.yaml": SAMPLE},
        config="/root/wukongim/wk.yaml",
    ),
    Case(
        "options of the old server, as a chart has them",
        OLD,
        "/root/wukongim/data",
        options=["--config=/root/wukongim/wk.yaml", "--ignoreMissingConfig=true"],
    ),
    Case(
        "a file of one's own",
        OURS,
        "/data/data",
        files={"/etc/chat.yaml": "httpAddr: 10.1.2.3:80\n"},
        options=["--config", "/etc/chat.yaml"],
        api="http://10.1.2.3:80",
        config="/etc/chat.yaml",
    ),
    Case(
        "an earlier version did not heed the file's folder",
        OURS,
        "/data/data",
        files={"/root/wukongim/wk.yaml": "rootDir: /data/chat\n", "/data/data/node.json": "{}"},
        config="/root/wukongim/wk.yaml",
    ),
    Case("a data folder by option", OURS, "/data/second", options=["--data", "second"]),
]


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Use a temporary directory as the container's root directory."""
    for name in ("IMAGE_ROOT", "WUKONGIM_ROOT", "WUKONGIM_CONFIG", "WUKONGIM_WORKING_DIR"):
        monkeypatch.setattr(entrypoint, name, Path(f"{tmp_path}{getattr(entrypoint, name)}"))
    return tmp_path


def start(root: Path, case: Case) -> StartPlan:
    def here(text: str) -> str:
        return text.replace(" /", f" {root}/").replace("=/", f"={root}/") if text[:1] != "/" else f"{root}{text}"

    for name, content in case.files.items():
        path = Path(here(name))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(here(content))
    table = [Mount(Path("/"), "/", "overlay"), *(Mount(Path(here(at)), of, "ext4") for at, of in case.mounted.items())]
    environ = {**IMAGE, **{name: here(value) for name, value in case.environ.items()}}
    return plan_start([here(option) for option in case.options], environ, table, Path(here("/data")))


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.what)
def test_data_directory_is_on_a_mounted_volume_unless_configured(root: Path, case: Case) -> None:
    started = start(root, case)
    assert str(started.data_dir) == started.environ["WK_DATADIR"] == f"{root}{case.data}"
    assert started.environ["WUKONG_API"] == case.api
    assert started.command == ["wukong", "serve", *(["--config", f"{root}{case.config}"] if case.config else [])]


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.what)
def test_files_are_beside_the_data_directory_once_they_are_on(root: Path, case: Case) -> None:
    assert start(root, case).files_dir is None
    started = start(root, case._replace(environ={**case.environ, "WK_WUKONG_FILES_URL": "https://im.example"}))
    assert str(started.files_dir) in (f"{root}{case.data}-files", f"{root}{case.data.removesuffix('data')}files")


def test_the_keys_of_a_bucket_may_come_from_files(root: Path) -> None:
    (root / "key").write_text("a-key\n")
    environ = {"WK_WUKONG_FILES_URL": "https://im.example", "WK_WUKONG_FILES_S3_BUCKET": "chat"}
    environ |= {f"WK_WUKONG_FILES_S3_{key}_FILE": str(root / "key") for key in ("ACCESSKEYID", "SECRETACCESSKEY")}
    started = plan_start([], IMAGE | read_file_variables(environ), [], root)
    config, _ = load_config(None, started.environ, local_defaults=True)
    assert (config.wukong.files.s3.secret_access_key, started.files_dir) == ("a-key", None)


def test_unreadable_configuration_file_is_reported(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    with pytest.raises(StartRefused, match=r'user \d+ cannot read .*wk.yaml.*user: "0"'):
        start(root, Case("", OLD, "", files={"/root/wukongim/wk.yaml": "mode: release\n"}))


@pytest.mark.parametrize(("value", "is_passed"), [("true", False), ("false", True)])
def test_a_missing_configuration_file_is_left_out_only_on_request(root: Path, value: str, is_passed: bool) -> None:
    options = [f"--config={root}/absent.yaml", f"--ignoreMissingConfig={value}"]
    assert ("--config" in start(root, Case("", OLD, "", options=options)).command) == is_passed


@pytest.mark.parametrize(
    "case",
    [
        Case("named", OLD, "", options=["--config=/closed/wk.yaml", "--ignoreMissingConfig=true"]),
        Case("shared", OLD, "", environ={"WUKONG_SHARED_CONFIG": "/closed/wk.yaml"}),
    ],
    ids=lambda case: case.what,
)
def test_an_unreachable_configuration_file_is_not_taken_for_a_missing_one(root: Path, case: Case) -> None:
    (root / "closed").symlink_to("closed")  # unlike a mode, a loop also stops root
    with pytest.raises(StartRefused, match=r"cannot read .*closed/wk.yaml"):
        start(root, case)


def test_a_volume_that_may_hide_data_is_preferred_to_an_empty_one(root: Path) -> None:
    (closed := root / "root/wukongim/data").parent.mkdir(parents=True)
    closed.symlink_to(closed.name)
    assert start(root, Case("", {**OLD, **OURS}, "")).data_dir == closed


def test_configuration_errors_are_left_to_the_server(root: Path) -> None:
    started = start(root, Case("", OLD, "", environ={"WK_HTTPADDR": "nonsense"}))
    assert started.data_dir is None
    assert started.command == ["wukong", "serve"]


def test_command_gets_the_servers_address_and_token(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        running_server, "server_environment", lambda: {"WUKONG_API": "http://127.0.0.1:8001", "WUKONG_TOKEN": "t"}
    )
    environment = command_environment({"PATH": "/bin", "WUKONG_TOKEN": "mine", "WUKONG_API": ""}, [])
    assert environment == {"PATH": "/bin", "WUKONG_API": "http://127.0.0.1:8001", "WUKONG_TOKEN": "mine"}
    monkeypatch.setattr(running_server, "server_environment", dict)
    assert command_environment({"WK_HTTPADDR": "0.0.0.0:7001"}, [])["WUKONG_API"] == "http://127.0.0.1:7001"


def test_variable_may_name_a_file(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("open sesame\n")
    settled = read_file_variables({"WK_MANAGERTOKEN_FILE": str(secret), "WK_EMPTY_FILE": "", "OTHER_FILE": "/x"})
    again = {"WUKONG_WK_MANAGERTOKEN_FILE": str(secret)}
    assert settled == {"WK_MANAGERTOKEN": "open sesame", "WK_EMPTY_FILE": "", "OTHER_FILE": "/x", **again}
    secret.write_text("open barley\n")
    assert reread_file_variables(settled) == {"WK_MANAGERTOKEN": "open barley"}
    with pytest.raises(StartRefused, match=r"WK_JWT_SECRET_FILE: user \d+ cannot read the file /absent"):
        read_file_variables({"WK_JWT_SECRET_FILE": "/absent"})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-16-le", "utf-16-be"])
def test_the_server_and_its_health_check_read_a_secret_file_from_windows(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "secret").write_bytes("open sesame\r\n".encode(encoding))
    environ = {"WK_MANAGERTOKEN_FILE": str(tmp_path / "secret")}
    assert read_file_variables(environ)["WK_MANAGERTOKEN"] == probe.from_environment(environ)[2] == "open sesame"


@pytest.mark.parametrize("content", ["芝麻开门".encode("gbk"), b"open\0sesame"])
def test_the_error_about_a_secret_file_that_is_not_text_names_the_encoding(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "secret").write_bytes(content)
    with pytest.raises(StartRefused, match=r"WK_JWT_SECRET_FILE: .* save it as UTF-8"):
        read_file_variables({"WK_JWT_SECRET_FILE": str(tmp_path / "secret")})


def test_front_needs_no_writable_data_directory(root: Path) -> None:
    front = {"WK_CLUSTER_ROLE": "proxy", "WK_CLUSTER_SEED": "1@127.0.0.1:11110", "WK_CLUSTER_SECRET": "0a" * 16}
    started = start(root, Case("", {}, "", environ={**front, "WK_CLUSTER_NODEID": "901"}))
    assert (started.data_dir, started.environ["WUKONG_API"]) == (None, "http://127.0.0.1:5001")
