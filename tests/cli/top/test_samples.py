import msgspec
import pytest

from tests.cli.cluster.fake_clusters import healthy_cluster, node_status
from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.top.samples import NodeMetrics, Row, Sample, build_rows, detect_events, parse_metrics

A, B, C = "http://a", "http://b", "http://c"

METRICS = """\
# TYPE wukong_sessions gauge
wukong_sessions 7.0
# TYPE wukong_sends counter
wukong_sends_total 100.0
# TYPE wukong_info gauge
wukong_info{node_id="1001",version="0.1.0"} 1.0
# TYPE wukong_wal_sync_duration_seconds histogram
wukong_wal_sync_duration_seconds_bucket{le="0.001"} 3.0
wukong_wal_sync_duration_seconds_bucket{le="0.002"} 5.0
wukong_wal_sync_duration_seconds_bucket{le="+Inf"} 5.0
wukong_wal_sync_duration_seconds_count 5.0
wukong_wal_sync_duration_seconds_sum 0.01
# TYPE wukong_webhook_dropped counter
wukong_webhook_dropped_total{event="msg.notify"} 9.0
"""


def node_metrics(
    number: int, at_s: float = 0.0, fsync_buckets: dict[float, float] | None = None, **values: float
) -> NodeMetrics:
    named = {f"wukong_{name}": value for name, value in {"serving": 1.0, **values}.items()}
    return NodeMetrics(at_s=at_s, node=number, version="1", values=named, fsync_buckets=fsync_buckets or {})


def states(rows: list[Row]) -> dict[int, str]:
    return {row.node: row.state for row in rows}


def test_metrics_are_parsed_with_node_and_version() -> None:
    rows = parse_metrics(METRICS, 5.0)
    assert (rows.node, rows.version, rows.at_s) == (1001, "0.1.0", 5.0)
    assert rows.values["wukong_sessions"] == 7
    assert rows.values["wukong_sends_total"] == 100
    assert "wukong_webhook_dropped_total" not in rows.values
    assert rows.fsync_buckets == {0.001: 3, 0.002: 5, float("inf"): 5}
    with pytest.raises(ValueError):
        parse_metrics("<html>no</html> {", 0.0)


def test_rates_between_two_samples() -> None:
    before = Sample(
        metrics={A: node_metrics(1001, 10.0, sends_total=100, api_messages_total=5, recvs_written_total=50)}
    )
    now = Sample(metrics={A: node_metrics(1001, 12.0, sends_total=140, api_messages_total=7, recvs_written_total=50)})
    (row,) = build_rows(now, before, {})
    assert (row.send_per_s, row.recv_per_s) == (21.0, 0.0)


def test_no_rate_in_the_first_sample_and_after_a_restart() -> None:
    now = Sample(metrics={A: node_metrics(1001, 12.0, sends_total=3)})
    assert build_rows(now, Sample(), {})[0].send_per_s is None
    before = Sample(metrics={A: node_metrics(1001, 10.0, sends_total=100)})
    assert build_rows(now, before, {})[0].send_per_s is None


def test_fsync_p99_since_the_previous_sample() -> None:
    before = Sample(metrics={A: node_metrics(1001, 1.0, {0.001: 1000, 0.1: 1000, float("inf"): 1000})})
    now = Sample(metrics={A: node_metrics(1001, 2.0, {0.001: 1000, 0.1: 1100, float("inf"): 1100})})
    (row,) = build_rows(now, before, {})
    assert row.fsync_p99_ms == pytest.approx(99.0, abs=0.2)
    assert build_rows(before, before, {})[0].fsync_p99_ms is None, "no time passed and nothing was written"


def test_unreachable_node_is_down() -> None:
    now = Sample(status=healthy_cluster(), metrics={A: node_metrics(1001)}, errors={B: "connection refused"})
    rows = build_rows(now, Sample(), {B: 1002})
    assert states(rows) == {1001: "ok", 1002: "down", 1003: "ok"}
    assert rows[1].why == "connection refused"


def test_nodes_known_only_from_the_cluster_status() -> None:
    status = healthy_cluster()
    nodes = [*status.nodes[:2], node_status(1003, connected=False), node_status(1004, state="unknown")]
    rows = build_rows(Sample(status=msgspec.structs.replace(status, nodes=nodes)), Sample(), {})
    assert states(rows) == {1001: "ok", 1002: "ok", 1003: "down"}


def test_node_without_clients_or_joining_is_not_ok() -> None:
    status = healthy_cluster()
    nodes = [node_status(1001, health="no majority"), node_status(1002, state="joining"), node_status(1003)]
    sample = Sample(
        status=msgspec.structs.replace(status, nodes=nodes),
        metrics={A: node_metrics(1001, serving=0.0), B: node_metrics(1002), C: node_metrics(1003)},
    )
    rows = build_rows(sample, Sample(), {})
    assert states(rows) == {1001: "ill", 1002: "joining", 1003: "ok"}
    assert [row.why for row in rows] == ["no majority", "", ""]


def test_a_node_that_copies_the_data_is_not_ill() -> None:
    status = msgspec.structs.replace(healthy_cluster(), nodes=[node_status(1001, health="starting", copying=True)])
    assert states(build_rows(Sample(status=status), Sample(), {})) == {1001: "copying"}


def test_node_with_two_addresses_is_one_row() -> None:
    sample = Sample(metrics={A: node_metrics(1001)}, errors={B: "no way"})
    assert states(build_rows(sample, Sample(), {B: 1001})) == {1001: "ok"}


def test_address_of_an_unknown_node_is_a_row() -> None:
    (row,) = build_rows(Sample(errors={A: "connection refused"}), Sample(), {})
    assert (row.node, row.url, row.state) == (0, A, "down")


# -- events


def led(leaders: list[int]) -> ClusterStatus:
    status = healthy_cluster(len(leaders))
    pairs = zip(status.slots, leaders, strict=True)
    return msgspec.structs.replace(status, slots=[msgspec.structs.replace(slot, leader=to) for slot, to in pairs])


def test_leader_changes_are_combined() -> None:
    before, now = led([1, 1, 1, 2]), led([2, 3, 2, 0])
    assert detect_events(Sample(status=now), Sample(status=before), [], []) == [
        "node 2 leads slots 0, 2, was node 1",
        "node 3 leads slot 1, was node 1",
        "no leader: slot 3, was node 2",
    ]
    assert detect_events(Sample(status=led([2] * 9)), Sample(status=led([0] * 9)), [], []) == ["node 2 leads 9 slots"]


def test_events_of_nodes() -> None:
    def row(number: int, state: str = "ok", why: str = "", version: str = "1") -> Row:
        return Row(node=number, url="", state=state, why=why, version=version)

    last = [row(1), row(2), row(3), row(4)]
    now = [row(1), row(2, "down", "refused"), row(3, version="2"), row(5)]
    assert detect_events(Sample(), Sample(), now, last) == [
        "node 2: down: refused",
        "node 3 runs 2, was 1",
        "node 5 is new",
        "node 4 left the cluster",
    ]
    assert detect_events(Sample(), Sample(), now, []) == [], "the first look has no news"
