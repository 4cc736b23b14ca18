"""Which starts are refused, depending on the earlier starts in the data directory."""

import shutil
import socket
from pathlib import Path

import pytest

from tests.config.loading import BARE, load, without_file
from wukong.app.server import Server
from wukong.app.start_guard import find_refusals, find_reload_refusals, record_site, record_start
from wukong.errors import ListenError
from wukong.store.datadir import DataDir, Formation, read_info, write_first_info

DATA = Path("wukongdata/data")
LOCAL = "external.ip: 127.0.0.1\nrootDir: wukongdata\naddr: 127.0.0.1:1\nwsAddr: 127.0.0.1:2\n"
SITE = "tokenAuthOn: true\nwukong.trustedProxies: 127.0.0.1"
SLIP = "tokenAuthOn: yes"
NEWER_SLIP = "cluster.nodes: [1@a:1, 2@b:1]"
CLUSTER = {"WK_CLUSTER_INITNODES": "1001@127.0.0.1:3 1002@127.0.0.1:4", "WK_CLUSTER_SECRET": "s" * 32}


def with_file(content, **variables):
    return load(LOCAL + content, BARE, **variables)[0]


def start(config):
    """Return the reasons for the refusal, or "" after a start."""
    if not (refusals := find_refusals(config)):
        directory = DataDir(config.data_dir, node_id=1001, slot_count=1)
        record_start(config, directory)
        record_site(config, directory)
        directory.close()
    return "\n".join(refusals)


def start_earlier_version(**fields):
    directory = DataDir(DATA, node_id=1001, slot_count=1)
    directory.update(**fields)
    directory.close()


@pytest.mark.parametrize(
    "variables",
    [{"WK_WUKONG_TRUSTEDPROXIES": "127.0.0.1"}, {"WK_ADDR": ":1"}, {"WK_EXTERNAL_WSADDR": "wss://im.example.com/ws"}],
)
def test_the_data_of_a_public_site_does_not_open_as_a_trial(variables):
    assert not start(with_file("tokenAuthOn: true", **variables))
    Path("link").symlink_to(DATA)
    for trial in ({}, {"WK_DATADIR": "link"}, {"WK_TOKENAUTHON": "nope"}, {"WK_TOKENAUTHON": "\r"}):
        refusal = start(without_file(**trial))
        assert str(Path("wk.yaml").resolve()) in refusal and "systemctl start wukong" in refusal
        assert "tokenauthon" not in refusal.lower()


def test_a_site_that_is_configured_by_variables_restarts_only_with_them():
    for _ in range(2):
        assert not start(without_file(DEFAULT_WK_TOKENAUTHON="true", WK_ADDR=":1"))
        refusal = start(without_file())
        assert "environment variables" in refusal and "docs/security.md#starts-without" in refusal


@pytest.mark.parametrize("variables", [{}, {"DEFAULT_WK_TOKENAUTHON": "true"}], ids=str)
def test_a_node_of_a_public_cluster_does_not_start_without_its_file_and_its_token(variables):
    for _ in range(2):
        assert not start(with_file(f"{SITE}\nmanagerToken: token", **CLUSTER))
        refusal = start(without_file(**CLUSTER, **variables))
        assert "WUKONG_CONFIG" in refusal and "trial on another machine" in refusal


@pytest.mark.parametrize("variables", [{"WK_MANAGERTOKEN": "token"}, {"WK_TOKENAUTHON": "false"}], ids=str)
def test_a_token_or_the_override_opens_a_clusters_data_only_for_one_start(variables):
    assert not start(with_file(f"{SITE}\nmanagerToken: token", **CLUSTER))
    assert not start(without_file(**CLUSTER, **variables))
    assert start(without_file(**CLUSTER))


def test_a_public_cluster_that_never_had_a_token_for_its_api_restarts_with_its_variables():
    for _ in range(2):
        assert not start(without_file(**CLUSTER, DEFAULT_WK_TOKENAUTHON="true", WK_ADDR=":1"))
        assert not start(without_file(**CLUSTER))


def test_a_cluster_that_never_required_tokens_starts_without_its_file():
    assert not start(with_file("tokenAuthOn: false\nwukong.trustedProxies: 127.0.0.1", **CLUSTER))
    assert not start(without_file(**CLUSTER))


def test_the_override_opens_a_site_only_for_one_start():
    assert not start(with_file(SITE))
    assert not start(without_file(WK_TOKENAUTHON="false"))
    assert start(without_file())


def test_a_copy_of_a_site_opens_as_a_trial():
    assert not start(with_file(SITE))
    shutil.copytree(DATA, "copy")
    assert not start(without_file(WK_DATADIR="copy"))


@pytest.mark.parametrize("content", ["tokenAuthOn: true", "tokenAuthOn: false\nwukong.trustedProxies: 127.0.0.1"])
def test_a_start_with_a_file_that_is_not_a_public_sites_clears_the_record(content):
    assert not start(with_file(SITE))
    assert not start(with_file(content))
    assert not start(without_file())


@pytest.mark.parametrize("variables", [{}, CLUSTER], ids=["single", "cluster"])
async def test_a_start_that_fails_on_a_taken_port_keeps_the_record(variables):
    assert not start(with_file(f"{SITE}\nmanagerToken: token"))
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(ListenError):
        await Server(with_file(f"httpAddr: 127.0.0.1:{taken.getsockname()[1]}\nwukong.slotCount: 1")).start()
    assert start(without_file(**variables))


@pytest.mark.parametrize("slip", [SLIP, NEWER_SLIP])
def test_a_new_or_restored_directory_refuses_a_slip(slip):
    name = slip.partition(":")[0]
    assert name in start(with_file(slip))
    DATA.mkdir(parents=True)
    write_first_info(DATA, log_format=1, node_id=1001, slot_count=1, disk=1, formation=Formation(1, ((1001, 1),)))
    assert name in start(with_file(slip))


def test_after_each_upgrade_a_node_accepts_slips_until_it_has_started_without_any():
    for _ in range(2):
        start_earlier_version()
        refused = [bool(start(with_file(content))) for content in (SLIP, SLIP, SITE, SLIP, SLIP)]
        assert refused == [False, False, False, True, True]


def test_a_site_keeps_only_the_slips_that_its_previous_release_did_not_know():
    for _ in range(2):
        starts = info.starts if (info := read_info(DATA)) else 0
        start_earlier_version(clean_start=starts + 1)
        refused = [bool(start(with_file(each))) for each in (SLIP, NEWER_SLIP, NEWER_SLIP, SLIP, SITE, NEWER_SLIP)]
        assert refused == [True, False, False, True, False, True]


@pytest.mark.parametrize(("kept", "added"), [(SLIP, NEWER_SLIP), (NEWER_SLIP, SLIP)])
def test_a_tolerated_slip_does_not_excuse_one_of_another_generation(kept, added):
    start_earlier_version()
    started, changed = with_file(kept), with_file(f"{kept}\n{added}")
    assert not start(started) and not find_reload_refusals(started, started)
    [refusal] = find_reload_refusals(started, changed)
    assert refusal == start(changed) and refusal.startswith(added.partition(":")[0])


def test_a_front_starts_with_a_placeholder():
    config = with_file("cluster: {role: proxy, seed: 1@a:1, secret: '${THE_CLUSTER_SECRET}'}")
    assert config.slips and not find_refusals(config)
