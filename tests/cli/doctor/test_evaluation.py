"""The pure `evaluate_*` functions of `wukong doctor`."""

import resource
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest

from tests.cli.cluster.fake_clusters import healthy_cluster
from wukong import __version__
from wukong.api.monitoring.health_rules import mixed_versions
from wukong.cli.doctor import cluster, datadir, disk, machine, peers, settings
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, WARNING, CheckResult, from_problems
from wukong.cli.doctor.cluster import NodeReport
from wukong.cli.doctor.datadir import FileEntry, Identity
from wukong.cluster.bootstrap import NodeInfo
from wukong.cluster.links.handshake import RefusalReason
from wukong.cluster.probe import PeerReport
from wukong.limits import GIB, MIB
from wukong.store.disk_usage import DiskUsage, reserve_bytes_for

HOME = Path("/d")
NOW = datetime(2026, 1, 1, tzinfo=UTC)
FACTS = NodeInfo(disk=7, slots=16, cluster=9, version=__version__)
HEALTHY = healthy_cluster()
COPYING = msgspec.structs.replace(HEALTHY, nodes=[msgspec.structs.replace(HEALTHY.nodes[0], copying=True)])
AHEAD = {"a": -600.0, "b": -600.9, "c": -599.5}


def room(total: int, free: int, reserve: int | None = None) -> CheckResult:
    return disk.evaluate_free_space(HOME, DiskUsage(free, total), reserve_bytes_for(total, reserve))


def permissions(*more: FileEntry, mode: int = 0o700, uid: int = 7) -> list[CheckResult]:
    return datadir.evaluate_permissions(HOME, [FileEntry(HOME, 7, mode, True), *more], uid)


def file(name: str, mode: int = 0o600, uid: int = 7) -> FileEntry:
    return FileEntry(HOME / name, uid, mode, False)


def certificate(begin_days: int, end_days: int) -> CheckResult:
    return settings.evaluate_certificate(HOME, NOW + timedelta(begin_days), NOW + timedelta(end_days), NOW)


def peer(answer: PeerReport) -> CheckResult:
    return peers.evaluate_peer("node 2", answer, cluster=9, slots=16)


def api(**facts: object) -> CheckResult:
    return cluster.evaluate_reports([NodeReport("http://a", **facts)], Identity(), 0)[0]  # type: ignore[arg-type]


def known_disk(number: str) -> list[CheckResult]:
    node = msgspec.structs.replace(HEALTHY.nodes[0], id=1, disk=number)
    return cluster.evaluate_disk_identity(msgspec.structs.replace(HEALTHY, nodes=[node]), Identity(0xABC, 9), 1)


# Result, its expected level, and part of its text.
CASES: list[tuple[CheckResult | list[CheckResult], str, str]] = [
    (room(1000 * GIB, 500 * GIB), OK, "50 % full"),
    (room(1000 * GIB, 99 * GIB), WARNING, "90 % full"),
    (room(100 * GIB, GIB - 1), ERROR, "99 % full"),
    (room(100 * GIB, 10 * GIB, 9 * GIB), WARNING, "less than 9.7 GB is free (wukong.diskReserveBytes)"),
    (room(60 * MIB, 20 * MIB), WARNING, "21.0 MB of 62.9 MB are free; messages are rejected when less than 15.7 MB"),
    (room(60 * MIB, 4 * MIB), ERROR, "messages are rejected"),
    (room(0, 0), NOTE, "not checked"),
    (disk.evaluate_inodes(HOME, 1_000, 10), ERROR, "10 of 1,000 inodes"),
    *[(disk.evaluate_file_system(HOME, kind), OK, kind) for kind in ("ext4", "xfs")],
    *[
        (disk.evaluate_file_system(HOME, kind), WARNING, kind)
        for kind in ("nfs", "nfs4", "cifs", "smb3", "fuse.sshfs", "tmpfs", "ramfs")
    ],
    (disk.evaluate_file_system(HOME, "overlay"), NOTE, "container"),
    (disk.evaluate_file_system(HOME, ""), NOTE, "not checked"),
    (disk.evaluate_write_latency(HOME, [0.001, 0.002, 0.5]), OK, "2.0 ms (500.0 ms at worst)"),
    (disk.evaluate_write_latency(HOME, [0.03] * 3), WARNING, "30.0 ms"),
    (disk.evaluate_write_latency(HOME, [0.2] * 3), ERROR, "200.0 ms"),
    (permissions(file("node.json"), file("store/1.sst", 0o444)), OK, "accessible only to"),
    (permissions(file("wal/1.wal", 0o444)), ERROR, "lacks read or write access to 1.wal"),
    (permissions(uid=8), ERROR, "wrong permission"),
    (permissions(uid=0), WARNING, "wrong permission"),
    (permissions(file("node.json", uid=0)), ERROR, "node.json in /d belong to a user other than"),
    (permissions(mode=0o500), ERROR, "lacks read or write access to d"),
    (permissions(mode=0o755), WARNING, "mode 755"),
    (datadir.evaluate_log(10_000, 0), OK, "intact"),
    (datadir.evaluate_log(10_000, 1_234), WARNING, "torn log: the last 1,234 bytes"),
    (machine.evaluate_file_limit(256, None), ERROR, "too few file descriptors: the limit is 256"),
    (machine.evaluate_file_limit(1_024, None), WARNING, "only 1,024"),
    (machine.evaluate_file_limit(65_536, 100), OK, "65,536"),
    (machine.evaluate_file_limit(65_536, 60_000), ERROR, "60,000 of 65,536"),
    (machine.evaluate_file_limit(resource.RLIM_INFINITY, None), OK, "not limited"),
    (machine.evaluate_somaxconn(4_096), OK, "4,096"),
    (machine.evaluate_somaxconn(1_024), NOTE, "some have to wait"),
    (machine.evaluate_somaxconn(128), WARNING, "some have to wait"),
    (machine.evaluate_time_service(-1), NOTE, "not checked"),
    (machine.evaluate_time_service(0), OK, "adjusts"),
    (machine.evaluate_time_service(5), NOTE, "no time service"),
    (machine.evaluate_worker_count(0, 2, 16 << 30), OK, "one process on 2 processors"),
    (machine.evaluate_worker_count(0, 8, 16 << 30), OK, "one process on 8 processors"),
    (machine.evaluate_worker_count(6, 8, 16 << 30), OK, "6 workers on 8 processors"),
    (machine.evaluate_worker_count(7, 8, 16 << 30), WARNING, "7 workers on 8 processors, which is more than"),
    (machine.evaluate_worker_count(4, 8, 2 << 30), WARNING, "4 workers on 8 processors, which is more than"),
    (machine.evaluate_worker_count(2, 2, 16 << 30), WARNING, "2 workers on 2 processors, which is more than"),
    (certificate(-400, 300), OK, "valid until 2026-10-28"),
    (certificate(-400, 3), WARNING, "expires on"),
    (certificate(-400, -1), ERROR, "expired on"),
    (certificate(1, 300), ERROR, "not valid before"),
    (peer(PeerReport(FACTS)), OK, "same secret"),
    (peer(PeerReport()), NOTE, "accepts the secret"),
    (peer(PeerReport(connect_error=ConnectionRefusedError())), ERROR, "missing peer: node 2"),
    (peer(PeerReport(refusal="x", reason=RefusalReason.PROOF)), ERROR, "wrong secret"),
    (peer(PeerReport(refusal="the address is that of node 3", reason=RefusalReason.IDENTITY)), ERROR, "node 3"),
    (peer(PeerReport(refusal="x", reason=RefusalReason.VERSION)), ERROR, "mixed versions"),
    (peer(PeerReport(refusal="nonsense")), ERROR, "not a cluster node"),
    (peer(PeerReport(msgspec.structs.replace(FACTS, cluster=8))), ERROR, "another cluster"),
    (peer(PeerReport(msgspec.structs.replace(FACTS, slots=4))), ERROR, "4 slots"),
    (
        peers.evaluate_removal(1, 5, [PeerReport(msgspec.structs.replace(FACTS, removed={1: (5, 1_700_000_000_000)}))]),
        ERROR,
        "node 1 was removed from the cluster on 2023-11-14 at 22:13 UTC",
    ),
    (cluster.evaluate_clocks({"a": 0.4, "b": -1.9}), OK, "agrees with a, b"),
    (cluster.evaluate_clocks({"a": 0.1, "b": 600.2}), ERROR, "clock off: b is 10 min 0 s ahead of this machine"),
    (cluster.evaluate_clocks({"a": 599.4}), ERROR, "a is 9 min 59 s ahead"),
    (cluster.evaluate_clocks({"a": 599.6}), ERROR, "a is 10 min 0 s ahead"),
    (cluster.evaluate_clocks({"a": -7_140.0}), ERROR, "a is 1 h 59 min behind"),
    (cluster.evaluate_clocks({"a": -4.0}), WARNING, "a is 4 s behind"),
    (cluster.evaluate_clocks(AHEAD), ERROR, "this machine is 10 min 0 s ahead of all 3 reachable nodes"),
    (api(connect_error="connection refused"), ERROR, "does not respond: connection refused"),
    (api(unauthorized=True), NOTE, "managerToken"),
    (api(unhealthy_reason="no majority"), ERROR, "no majority"),
    (api(unhealthy_reason="starting", status=COPYING), OK, "responds"),
    (api(), OK, "healthy"),
    (cluster.evaluate_status(HEALTHY), OK, "3 nodes, every slot has a leader"),
    (cluster.evaluate_status(msgspec.structs.replace(HEALTHY, job="x")), NOTE, "in progress: x"),
    (known_disk("def"), ERROR, "has disk id abc, but the cluster knows node 1 with def"),
    (from_problems("versions", mixed_versions({"1", "2"})), WARNING, "the cluster is running mixed versions: 1, 2"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("found", "level", "words"), CASES, ids=[f"{level} {words}" for _, level, words in CASES])
def test_results_have_level_text_and_advice(found: CheckResult | list[CheckResult], level: str, words: str) -> None:
    first = found if isinstance(found, CheckResult) else found[0]
    assert (first.level, words in first.text) == (level, True), first
    assert first.advice or level in (OK, NOTE)


def test_unknown_values_are_no_errors() -> None:
    assert disk.evaluate_inodes(HOME, 0, 0) == disk.evaluate_inodes(HOME, 1_000, 900) == []
    assert cluster.evaluate_clocks({}) == []
    assert (
        known_disk("abc") == cluster.evaluate_disk_identity(HEALTHY, Identity(), 1) == list(mixed_versions({"1"})) == []
    )
    stopped = cluster.evaluate_reports([NodeReport("http://a", connect_error="x")], Identity(), 0, stopped="http://a")
    assert [each.level for each in stopped] == [NOTE]


@pytest.mark.parametrize(("is_listed", "level"), [(True, NOTE), (False, ERROR)])
async def test_a_connected_node_is_not_reported_as_stopped_because_its_name_is_unknown_here(is_listed, level):
    # This name is too long for a DNS query, so its lookup fails without the network.
    report = await cluster.query_node(f"http://{'a.' * 200}test:1", "", is_listed=is_listed)
    assert [each.level for each in cluster.evaluate_reports([report], Identity(), 0)] == [level]


def test_clock_offset_from_a_date_header() -> None:
    assert cluster._ahead_s("Wed, 25 Nov 2026 00:00:10 GMT", 1795564800.5) == pytest.approx(10)
    assert cluster._ahead_s("", 0) is None


def test_a_healthy_node_that_withholds_the_status_leaves_the_cluster_unchecked() -> None:
    results = cluster.evaluate_reports([NodeReport("http://a", bodies={"/health": b"{}"})], Identity(), 0)
    assert [(each.check, each.level) for each in results] == [("api", OK), ("cluster", NOTE)]
