"""Marks outside the data directory, and the empty nodes that they keep from founding a site."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until
from wukong.cluster import founding_guard, network
from wukong.cluster.founding_guard import START_EMPTY_FILE, FoundingGuard, explain_refused_founding
from wukong.cluster.network import Network
from wukong.config import Config, load_config
from wukong.store.datadir import DataDir, Formation
from wukong.util import mounts
from wukong.util.clock import SystemClock
from wukong.util.tasks import cancel_and_wait

SITE = {"WK_WUKONG_TRUSTEDPROXIES": "127.0.0.1", "WK_TOKENAUTHON": "true"}
FORMED = Formation(77, ((1, 11), (2, 12), (3, 13)))


@pytest.fixture(autouse=True)
def places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(founding_guard, "MARKS_DIRECTORY", tmp_path / "marks")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setattr(network, "LISTEN_S", 0.05)
    monkeypatch.setattr(network, "_LOG_INTERVAL_S", 0.05)


def configure(data_dir: Path, variables: dict[str, str], file: Path | None = None) -> Config:
    return load_config(file, {"WK_DATADIR": str(data_dir), **variables}, local_defaults=True)[0]


def run_once(config: Config) -> FoundingGuard:
    guard = FoundingGuard(config)
    guard.record_data()
    return guard


@pytest.mark.parametrize("kept", ["marks", "home", "etc"])
def test_one_remaining_mark_is_enough(tmp_path: Path, kept: str) -> None:
    for name in ("marks", "etc"):
        (tmp_path / name).mkdir()
    (file := tmp_path / "etc/wk.yaml").write_text("mode: release")
    config = configure(tmp_path / "data", SITE, file)
    assert not explain_refused_founding(config)
    run_once(config)
    for name in {"marks", "home", "etc"} - {kept}:
        shutil.rmtree(tmp_path / name)
    assert str(tmp_path / kept) in explain_refused_founding(config)


def test_a_mark_concerns_only_its_node_and_a_local_server_gets_none(tmp_path: Path) -> None:
    run_once(configure(tmp_path / "data", SITE))
    assert explain_refused_founding(configure(tmp_path / "data", {})), "it holds without the site's settings too"
    assert not explain_refused_founding(configure(tmp_path / "data", SITE | {"WK_CLUSTER_NODEID": "7"}))
    local = configure(tmp_path / "local", {})
    assert not run_once(local).lacks_mark
    assert not explain_refused_founding(local)


def test_a_local_project_starts_over_after_its_folder_is_deleted(tmp_path: Path) -> None:
    for _ in range(2):
        (project := tmp_path / "project").mkdir()
        (file := project / "wk.yaml").write_text(f"cluster: {{secret: {'s' * 40}, addr: 'tcp://127.0.0.1:1'}}")
        config = configure(project / "data", {}, file)
        assert not explain_refused_founding(config)
        run_once(config)
        assert explain_refused_founding(config)
        shutil.rmtree(project)


def test_a_mistyped_data_directory_does_not_start_empty(tmp_path: Path) -> None:
    (file := tmp_path / "wk.yaml").write_text("mode: release")
    run_once(configure(tmp_path / "data", SITE, file))
    assert explain_refused_founding(configure(tmp_path / "dada", SITE, file))


@pytest.mark.parametrize(
    ("is_container", "volumes", "lacks_mark"),
    [
        (False, [], False),
        (False, ["data"], False),
        (False, ["."], True),
        (True, ["data"], True),
        (True, ["."], True),
        (True, [".", "marks"], False),
        (True, [], False),
    ],
)
def test_a_mark_counts_only_if_it_outlives_the_disk_of_the_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_container: bool, volumes: list[str], lacks_mark: bool
) -> None:
    (tmp_path / "marks").mkdir()
    table = [mounts.Mount(point, str(point), "ext4") for point in (Path("/"), *(tmp_path / each for each in volumes))]
    monkeypatch.setattr(mounts, "current_mounts", lambda: table)
    monkeypatch.setattr(mounts, "is_server_container", lambda environ: is_container)
    assert run_once(configure(tmp_path / "data", SITE)).lacks_mark == lacks_mark


def test_without_a_writable_place_the_setting_replaces_the_mark(tmp_path: Path) -> None:
    (tmp_path / "home").touch()
    config = configure(tmp_path / "data", SITE)
    run_once(config)
    assert not explain_refused_founding(config)
    assert "forbidNewSite" in explain_refused_founding(
        configure(tmp_path / "data", {"WK_WUKONG_FORBIDNEWSITE": "true"})
    )


@asynccontextmanager
async def starting(
    path: Path, count: int, marked: set[int], with_data: int = 0
) -> AsyncIterator[list[tuple[Network, asyncio.Task[Formation]]]]:
    """Nodes that look for their cluster. marked: those that have had data. with_data: the one that still has it."""
    addresses = {node: f"127.0.0.1:{port}" for node, port in enumerate(free_ports(count), 1)}
    peers = " ".join(f"{node}@{address}" for node, address in addresses.items())
    nodes = []
    async with AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):
        for node, address in addresses.items():
            cluster = {"WK_CLUSTER_NODEID": str(node), "WK_CLUSTER_ADDR": address, "WK_CLUSTER_INITNODES": peers}
            config = configure(path / str(node), SITE | cluster)
            if node in marked:
                run_once(config)
            directory = DataDir(config.data_dir, node_id=node, slot_count=None)
            stack.callback(directory.close)
            if node == with_data:
                directory.set_formation(FORMED)
            each = Network(config, directory, SystemClock(), guard=FoundingGuard(config))
            stack.push_async_callback(each.stop)
            await each.start()
            nodes.append((each, asyncio.create_task(each.join_cluster())))
            stack.push_async_callback(cancel_and_wait, [nodes[-1][1]])
        yield nodes


@pytest.mark.parametrize("marked", [{1, 2, 3}, {1}, {3}])
async def test_wiped_nodes_form_no_cluster_until_each_is_told_to(tmp_path: Path, marked: set[int]) -> None:
    async with starting(tmp_path, 3, marked) as nodes:
        for number in sorted(marked):
            status = f"{tmp_path / str(number)} has no data"
            await until(lambda: all(len(each.peer_directory.node_infos) == 2 for each, _ in nodes))
            await until(lambda: status in nodes[number - 1][0].startup_status)  # noqa: B023
            await until(lambda: not any("a few seconds" in each.startup_status for each, _ in nodes))
            done, _ = await asyncio.wait([task for _, task in nodes], timeout=0.2)
            assert not done
            (tmp_path / str(number) / START_EMPTY_FILE).touch()
        assert len(set(await asyncio.gather(*(task for _, task in nodes)))) == 1


async def test_wiped_nodes_rejoin_the_one_that_has_the_data(tmp_path: Path) -> None:
    async with starting(tmp_path, 3, {1, 2, 3}, with_data=3) as nodes:
        assert await asyncio.gather(*(task for _, task in nodes)) == 3 * [FORMED]


async def test_data_that_appears_below_a_waiting_node_is_not_touched(tmp_path: Path) -> None:
    real = DataDir(tmp_path / "real", node_id=1, slot_count=None)
    real.set_formation(FORMED)
    real.close()
    before = (real.path / "node.json").read_bytes()
    async with starting(tmp_path, 1, {1}) as [(node, _)]:
        await until(lambda: "has no data" in node.startup_status)
        (tmp_path / "1").rename(tmp_path / "covered")
        real.path.rename(tmp_path / "1")
        await until(lambda: "restart this node" in node.startup_status)
        node._directory.remove_if_unused()
    assert (tmp_path / "1/node.json").read_bytes() == before
