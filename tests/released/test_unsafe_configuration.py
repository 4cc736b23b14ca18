"""A site with an unsafe configuration of an old release is upgraded, and then corrected."""

import json
import signal
from contextlib import closing

import pytest

from tests.support.binary_client import connect
from tests.support.cluster import ClusterProcesses
from tests.support.forkserver import run_wukong
from tests.support.http import open_api
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until
from wukong.client import LoginRefused

PLACEHOLDER, SECRET = "${CLUSTER_SECRET}", "s" * 40


def count_warnings(node):
    with node.open("/cluster/status", timeout_s=10) as response:
        return sum(each["name"] == "unsafe_config" for each in json.load(response)["troubles"])


async def reload(node, expected="configuration reloaded", **cluster_settings):
    node.settings["cluster"] |= cluster_settings
    node.write_config()
    count = node.log_path.read_text().count(expected)
    node.signal(signal.SIGHUP)
    await until(lambda: node.log_path.read_text().count(expected) > count)


@pytest.mark.cluster
@pytest.mark.long
@pytest.mark.timeout(400)
async def test_an_upgrade_does_not_stop_a_cluster_with_slips_but_a_corrected_node_refuses_them(tmp_path):
    with closing(ClusterProcesses(tmp_path, settings={"tokenAuthOn": "yes"}, proxied=False)) as cluster:
        for node in cluster:
            node.program = released_program("0.12")
            node.settings["cluster"]["secret"] = PLACEHOLDER
        cluster.start()
        first = cluster[1]
        async with open_api(first.http_url) as api:
            await api.create("team", ["ann"])
            await api.send("ann", "team", b"hello")

        assert cluster.stop() == [0] * 3
        for node in cluster:
            node.program = ROOT
            node.launch()
        cluster.wait_healthy()
        await until(lambda: count_warnings(first) == 3)
        assert first.log_path.read_text().count("unsafe configuration") == 2
        await until(lambda: run_wukong("cluster", "status", "--check", "--api", first.http_url)[0] == 0)

        for old_secret in (PLACEHOLDER, ""):
            for node in cluster:
                await reload(node, secret=SECRET, oldSecret=old_secret)
        for node in cluster:
            node.settings["tokenAuthOn"] = True
        cluster.restart_one_after_the_other()
        await until(lambda: count_warnings(first) == 0)
        await until(lambda: run_wukong("cluster", "settings", "adopt", "--yes", "--api", first.http_url)[0] == 0)

        await reload(first, "keeping the previous one", secret=PLACEHOLDER)
        assert first.stop() == 0
        first.launch()
        assert first.wait() == 2 and "cluster.secret: is a placeholder" in first.log_tail()
        first.settings["cluster"]["secret"] = SECRET
        first.start()
        cluster.wait_healthy()

        async with open_api(first.http_url) as api:
            assert len(await api.history("ann", "team")) == 1
        with pytest.raises(LoginRefused):
            async with connect(f"127.0.0.1:{first.tcp_port}", "ann", token="made up"):
                pass


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("slip", "error"),
    [
        ({"from": "all"}, "move it into the hook's entry"),
        ({"cluster.nodes": [{"id": 1, "addr": "127.0.0.1:1"}, {"id": 2, "addr": "127.0.0.1:2"}]}, "run alone"),
    ],
    ids=["from", "nodes"],
)
async def test_a_site_keeps_starting_with_a_slip_that_its_release_did_not_know(tmp_path, slip, error):
    node = ServerProcess(tmp_path)

    def configure(program, settings):
        node.program, node.settings = program, {"wukong": {"beforeSend": [{"plugin": "filter"}]}, **settings}

    async def run(program, settings, warnings_count):
        configure(program, settings)
        try:
            node.start()
            await until(lambda: count_warnings(node) == warnings_count)
            assert node.stop() == 0
        finally:
            node.kill()

    def explain_refusal(settings):
        configure(ROOT, settings)
        try:
            node.launch()
            assert node.wait() == 2
        finally:
            node.kill()
        return node.log_path.read_text().splitlines()[-1]

    assert error in explain_refusal(slip)
    await run(released_program("0.14"), slip, warnings_count=0)
    assert "tokenAuthOn" in explain_refusal(slip | {"tokenAuthOn": "yes"})
    for _ in range(2):
        await run(ROOT, slip, warnings_count=1)
    assert "tokenAuthOn" in explain_refusal(slip | {"tokenAuthOn": "yes"})
    await run(ROOT, {}, warnings_count=0)
    assert error in explain_refusal(slip)
