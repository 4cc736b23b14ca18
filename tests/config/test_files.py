"""The section `wukong.files`: when files are on, where they are, and which combinations are refused."""

from pathlib import Path

import pytest

from tests.config.loading import QUIET, errors_of, load, without_file
from wukong.config import masked_settings

ON = "wukong:\n  files:\n    url: https://im.example\n"
BUCKET = f"{ON}    s3:\n      bucket: chat\n"
AWS = {"AWS_ACCESS_KEY_ID": "id-of-aws", "AWS_SECRET_ACCESS_KEY": "key-of-aws"}


def test_the_server_of_the_quick_start_has_files_on_loopback() -> None:
    config = without_file()
    assert (config.wukong.files.url, config.wukong.files.is_url_derived) == ("http://127.0.0.1:5400", True)
    assert (str(config.listeners()["wukong.files.addr"]), config.files_dir) == (
        "127.0.0.1:5400",
        Path("wukongdata/files"),
    )
    assert "upload" in config.user_call_grants
    assert without_file(WK_WUKONG_FILES_ADDR="127.0.0.1:7400").wukong.files.url == "http://127.0.0.1:7400"


@pytest.mark.slow
@pytest.mark.parametrize(
    "variables",
    [
        {"WK_HTTPADDR": "0.0.0.0:5001"},
        {"WK_HTTPADDR": "0.0.0.0:5001", "WK_WUKONG_TRUSTALLCLIENTS": "true"},
        {"WK_WSADDR": "ws://0.0.0.0:5200"},
        {"WK_EXTERNAL_WSADDR": "wss://im.example/ws"},
        {"WK_TOKENAUTHON": "true"},
        {"WK_MANAGERTOKEN": "a-token"},
        {"WK_CLUSTER_SECRET": "s" * 16},
        {"WK_CLUSTER_SEED": "1@127.0.0.1:7000", "WK_CLUSTER_ADDR": "tcp://127.0.0.1:7001"},
        {"WK_WUKONG_FILES_ADDR": "0.0.0.0:5400"},
        {"WK_WUKONG_FILES_ADDR": "127.0.0.1:0"},
        {"WK_WSADDR": "ws://127.0.0.1:5400"},
        {"WK_CLUSTER_ADDR": "tcp://127.0.0.1:5400"},
    ],
    ids=str,
)
def test_any_other_server_without_a_file_has_no_files(variables: dict[str, str]) -> None:
    config = without_file(**variables)
    assert (config.wukong.files.on, config.files_dir, "wukong.files.addr" in config.listeners()) == (False, None, False)


def test_a_file_of_an_earlier_version_gains_no_port_and_no_grant() -> None:
    text = "addr: 127.0.0.1:5100\nwsAddr: 127.0.0.1:5200\nwukong: {userCalls: [read, write]}"
    config, warnings = load(text, QUIET | AWS)
    assert ("wukong.files.addr" in config.listeners(), config.user_call_grants, warnings) == (
        False,
        ("read", "write"),
        [],
    )


def test_an_address_turns_files_on_and_their_port_is_as_open_as_the_defaults() -> None:
    assert str(load(ON)[0].listeners()["wukong.files.addr"]) == "0.0.0.0:5400"
    local = without_file(WK_WUKONG_FILES_URL="https://im.example", WK_TOKENAUTHON="true")
    assert (str(local.listeners()["wukong.files.addr"]), local.wukong.files.is_url_derived) == ("127.0.0.1:5400", False)


def test_a_front_serves_no_files() -> None:
    config, _ = load(f"{ON}cluster: {{role: proxy, seed: 1@10.0.0.1:11110, secret: {'s' * 16}}}")
    assert ("wukong.files.addr" in config.listeners(), config.files_dir) == (False, None)


@pytest.mark.parametrize(
    ("variables", "directory"),
    [
        ({"WK_ROOTDIR": "/srv/chat"}, "/srv/chat/files"),
        ({"WK_ROOTDIR": "/srv/chat", "WK_DATADIR": "/srv/chat/data"}, "/srv/chat/files"),
        ({"WK_ROOTDIR": "/srv/chat", "WK_DATADIR": "/srv/chat/second"}, "/srv/chat/second-files"),
        ({"WK_DATADIR": "/mnt/disk/data/"}, "/mnt/disk/data-files"),
        ({"WK_DATADIR": "/mnt/disk/data/.."}, "/mnt/disk-files"),
        ({"WK_WUKONG_FILES_DIR": "~/pictures", "HOME": "/home/op"}, "/home/op/pictures"),
    ],
    ids=str,
)
def test_each_data_directory_has_its_own_files_beside_it(variables: dict[str, str], directory: str) -> None:
    assert without_file(**variables).files_dir == Path(directory)


def test_a_bucket_takes_both_keys_from_one_source_and_hides_them() -> None:
    config, _ = load(BUCKET, QUIET | AWS)
    bucket = config.wukong.files.s3
    assert (bucket.access_key_id, bucket.secret_access_key, config.files_dir) == (*AWS.values(), None)
    assert "-of-aws" not in f"{config!r} {masked_settings(config)}"
    assert "both are required" in errors_of(f"{BUCKET}      accessKeyId: ours", QUIET | AWS)[0]
    assert load(f"{BUCKET}      useRole: true", QUIET | AWS)[0].wukong.files.s3.access_key_id == ""
    assert load(ON, QUIET | AWS)[0].wukong.files.s3.access_key_id == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "error"),
    [
        (BUCKET, "both are required"),
        (f"{BUCKET}      useRole: true\n      accessKeyId: ours", "useRole: cannot be combined with access keys"),
        (f"{ON}    s3: {{endpoint: 'https://s3.example'}}", "s3.bucket: not set"),
        (f"{ON}    maxBytes: 2GiB", "dailyBytes: less than"),
        (f"{ON}    dir: /srv/data/files\ndataDir: /srv/data", "dir: is inside dataDir"),
        (f"{ON}    addr: 0.0.0.0:5200", "already used by wsAddr"),
        (ON.replace("example", "example/wukong-files/"), "the server appends"),
        (ON.replace("example", "example/?key=1"), "the server appends"),
        (ON.replace("//", "//op:password@"), "the server appends"),
    ],
)
def test_combinations_that_cannot_work_are_refused(text: str, error: str) -> None:
    (found,) = errors_of(text)
    assert error in found


def test_a_bucket_without_an_address_causes_a_warning() -> None:
    (warning,) = load("wukong: {files: {s3: {bucket: chat}}}")[1]
    assert "files are disabled; set wukong.files.url" in warning


def test_a_loopback_address_causes_a_warning_if_clients_are_elsewhere() -> None:
    text = ON.replace("https://im.example", "http://localhost:5400")
    (warning,) = load(text)[1]
    assert warning.startswith("wukong.files.url: only works on this machine, but clients connect to ws://10.9.8.7")
    assert load(f"{text}addr: 127.0.0.1:5100\nwsAddr: 127.0.0.1:5200")[1] == []
