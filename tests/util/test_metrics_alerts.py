"""Tests the alerts of deploy/prometheus with promtool."""

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.debian import program
from tests.support.server import ROOT

RULES = ROOT / "deploy/prometheus/alerts.yml"
ALERTS: dict[str, dict[str, Any]] = {
    rule["alert"]: rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]
}
LONG = 20
"""Duration of a series in minutes, and so the latest time that is evaluated."""

# promtool may have to be downloaded.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
Series = dict[str, str]


def promtool(*arguments: str | Path) -> str:
    command = [program("promtool", "prometheus"), *arguments]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def firing(series: Series, *, minute: int, expected: Iterable[str], labels: str = "") -> dict[str, Any]:
    """A test case: exactly these alerts fire at this minute. series: name with labels -> values, one per minute."""
    queries = [
        {
            "expr": f'count by (alertname) (ALERTS{{alertstate="firing"{labels}}})',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in expected],
        }
    ]
    input_series = [{"series": name, "values": values} for name, values in series.items()]
    return {"interval": "1m", "input_series": input_series, "promql_expr_test": queries}


def check(folder: Path, *cases: dict[str, Any]) -> None:
    path = folder / "cases.yml"
    path.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": list(cases)}))
    promtool("test", "rules", path)


def cluster(name: str, *nodes: str) -> Series:
    """Series of a cluster. nodes: `up` of each over time; nodes that are up serve clients and lead their share of
    slots."""
    found: Series = {}
    for number, up in enumerate(nodes, 1):
        labels = f'job="wukong",cluster="{name}",node="node{number}"'
        found[f"up{{{labels}}}"] = up
        if up == UP:
            values = {
                "serving": 1,
                "nodes": 3,
                "nodes_connected": 2,
                "slots": 16,
                "slots_led": 5,
                "slots_leaderless": 0,
            }
            found |= {f"wukong_{metric}{{{labels}}}": f"{value}x{LONG}" for metric, value in values.items()}
    return found


UP, DOWN = f"1x{LONG}", f"0x{LONG}"
CRITICAL = ',severity="critical"'


def test_prometheus_accepts_the_rules_and_the_configuration() -> None:
    assert f"SUCCESS: {len(ALERTS)} rules found" in promtool("check", "rules", RULES)
    promtool("check", "config", RULES.with_name("prometheus.yml"))


def test_a_critical_alert_fires_when_all_nodes_are_down(tmp_path: Path) -> None:
    check(tmp_path, firing(cluster("a", DOWN, DOWN, DOWN), minute=3, expected=["MajorityDown"], labels=CRITICAL))


def test_a_critical_alert_fires_without_a_majority_only(tmp_path: Path) -> None:
    below = firing(cluster("a", UP, DOWN, DOWN), minute=3, expected=["MajorityDown"], labels=CRITICAL)
    expected_annotations = {
        **ALERTS["MajorityDown"]["annotations"],
        "summary": "a has no majority: only 1 of its nodes respond",
    }
    alert = {
        "exp_labels": {"cluster": "a", "job": "wukong", "severity": "critical"},
        "exp_annotations": expected_annotations,
    }
    below["alert_rule_test"] = [{"eval_time": "3m", "alertname": "MajorityDown", "exp_alerts": [alert]}]
    check(
        tmp_path,
        below,
        firing(cluster("a", UP, UP, DOWN), minute=3, expected=["NodeDown"]),
    )


def test_a_failed_cluster_is_not_hidden_by_another_one(tmp_path: Path) -> None:
    both = cluster("dead", DOWN, DOWN, DOWN) | cluster("well", UP, UP, UP, UP, UP)
    check(
        tmp_path,
        firing(both, minute=3, expected=["MajorityDown"], labels=',cluster="dead",severity="critical"'),
        firing(both, minute=3, expected=[], labels=',cluster="well"'),
    )


def test_a_node_that_is_not_watched_yet_raises_no_alert(tmp_path: Path) -> None:
    check(tmp_path, firing(cluster("a", UP, UP), minute=3, expected=[]))


def test_a_failed_node_raises_one_alert_even_if_discovery_no_longer_finds_it(tmp_path: Path) -> None:
    away = {'wukong_problems{job="wukong",cluster="a",node="node1",problem="away",level="error",of="node 3"}': UP}
    other = cluster("b", UP, UP, DOWN)
    check(
        tmp_path,
        firing(cluster("a", UP, UP) | away, minute=3, expected=["ProblemFound"]),
        firing(cluster("a", UP, UP, DOWN) | away, minute=3, expected=["NodeDown"]),
        firing(cluster("a", UP, UP) | away | other, minute=3, expected=["ProblemFound", "NodeDown"]),
    )


def test_an_alert_fires_when_prometheus_watches_no_node(tmp_path: Path) -> None:
    check(tmp_path, firing({'up{job="other"}': UP}, minute=5, expected=["NothingWatched"]))


def test_dead_letters_raise_an_alert_until_they_are_released(tmp_path: Path) -> None:
    series = cluster("a", UP, UP, UP)
    for node in "12":
        series[f'wukong_webhook_refused_events{{event="msg.offline",node="{node}"}}'] = "0 0 2 2 2 2 0 0 0"
    seen = {1: [], 4: ["WebhookEventsRefused"], 7: []}
    check(tmp_path, *(firing(series, minute=minute, expected=wanted) for minute, wanted in seen.items()))


def test_workers_raise_an_alert_only_while_they_keep_failing(tmp_path: Path) -> None:
    series = {'wukong_workers_ended_total{node="node1"}': "0x5 1x10 2x10 3x90"}
    seen = {10: [], 20: [], 30: ["WorkersFail"], 90: []}
    only = ',node="node1"'
    check(tmp_path, *(firing(series, minute=minute, expected=names, labels=only) for minute, names in seen.items()))


def test_a_passing_lack_of_memory_raises_no_alert(tmp_path: Path) -> None:
    series = {'wukong_problems{problem="memory",level="warning",of="node 1"}': "1x10 stale"}
    check(tmp_path, *(firing(series, minute=minute, expected=[], labels=',of="node 1"') for minute in (10, LONG)))


def logins(rejected_per_minute: int, accepted_per_minute: int) -> Series:
    return {
        'wukong_logins_refused_total{reason="2"}': f"0+{rejected_per_minute}x{LONG}",
        "wukong_logins_total": f"0+{accepted_per_minute}x{LONG}",
    }


def test_rejected_tokens_raise_an_alert_only_if_they_are_many_and_almost_all(tmp_path: Path) -> None:
    seen = {(10, 0): ["LoginsFail"], (100, 1): ["LoginsFail"], (5, 0): [], (100, 100): []}
    only = ',alertname="LoginsFail"'
    check(
        tmp_path, *(firing(logins(*rates), minute=LONG, expected=names, labels=only) for rates, names in seen.items())
    )


def found(problem: str) -> Series:
    """Return the series of an error that a node's health check reports."""
    return {f'wukong_problems{{problem="{problem}",level="error",of="node 1"}}': UP}


GROWS = f"0+6000x{LONG}"
# Series of one node that raise each alert.
RAISED: dict[str, Series] = {
    "NothingWatched": {"x": UP},
    "MajorityDown": {"up": DOWN},
    "NodeDown": {"up": DOWN},
    "NodeNotServing": {"wukong_serving": DOWN},
    "SlotWithoutLeader": {"wukong_slots_leaderless": f"2x{LONG}"},
    "ProblemFound": found("unreachable"),
    "CoresUnused": found("busy"),
    "MemoryTooSmall": found("memory"),
    "WorkersFail": {"wukong_workers_ended_total": GROWS},
    "AuditDifference": {"wukong_audit_differences_total": GROWS},
    "ConfirmationsMissing": {
        'wukong_recvacks_total{when="in_time"}': f"0+10x{LONG}",
        "wukong_recvacks_expected_total": GROWS,
    },
    "RetriesLost": {"wukong_retries_dropped_total": GROWS},
    "SlowAnswers": {
        'wukong_send_duration_seconds_bucket{le="2"}': DOWN,
        'wukong_send_duration_seconds_bucket{le="5"}': GROWS,
        'wukong_send_duration_seconds_bucket{le="+Inf"}': GROWS,
    },
    "SlowBackEndMessages": {
        'wukong_api_message_duration_seconds_bucket{le="2"}': DOWN,
        'wukong_api_message_duration_seconds_bucket{le="5"}': GROWS,
        'wukong_api_message_duration_seconds_bucket{le="+Inf"}': GROWS,
    },
    "SlowDisk": {
        'wukong_wal_sync_duration_seconds_bucket{le="0.2"}': DOWN,
        'wukong_wal_sync_duration_seconds_bucket{le="0.3"}': GROWS,
        'wukong_wal_sync_duration_seconds_bucket{le="+Inf"}': GROWS,
    },
    "DiskAlmostFull": found("disk"),
    "NothingStored": {"wukong_storing_refused": UP},
    "CertificateEnds": found("certificate"),
    "BackupOverdue": found("backup"),
    "PurgeOverdue": found("purge"),
    "NodeLags": found("behind"),
    "SendersDisconnected": {'wukong_before_send_disconnecting{entry="probe"}': UP},
    "MessagesUnchecked": {'wukong_before_send_failing{entry="http://a/"}': UP},
    "WebhookBehind": {"wukong_webhook_oldest_seconds": f"400x{LONG}"},
    "BacklogGrows": found("backlog"),
    "WebhookEventsRefused": {'wukong_webhook_refused_events{event="e"}': UP},
    "WebhookEventsLost": {'wukong_webhook_dropped_total{event="e"}': GROWS},
    "FileStoreFailing": found("file_store"),
    "FileTransfersFail": {'wukong_file_failures_total{why="store"}': GROWS},
    "FileBytesMissing": {'wukong_file_failures_total{why="missing"}': GROWS},
    "FileDeletionOverdue": found("file_deletion"),
    "SlowClients": {"wukong_slow_sessions_closed_total": GROWS},
    "NodeCutOff": {"wukong_nodes_connected": DOWN, "wukong_nodes": f"3x{LONG}"},
    "NodeCannotFollow": {"wukong_apply_backlog_bytes": f"20000000x{LONG}"},
    "LoopLag": {"wukong_loop_lag_seconds": UP},
    "ClockWentBack": found("clock"),
    "ClockJumped": found("clock_jumped"),
    "DataDamaged": found("damaged"),
    "InternalErrors": found("internal_errors"),
    "LoginsFail": logins(100, 0),
    "CommandsPileUp": {"wukong_commands_in_flight": f"7000x{LONG}"},
    "ApiErrors": {'wukong_http_requests_total{status="503"}': GROWS},
    "FilesRunOut": {"process_open_fds": f"9x{LONG}", "process_max_fds": f"10x{LONG}"},
}


def test_refused_connections_raise_an_alert_whatever_the_limit_of_files(tmp_path: Path) -> None:
    few = cluster("a", UP) | {'process_open_fds{job="wukong",node="node1"}': f"160x{LONG}"}
    few['process_max_fds{job="wukong",node="node1"}'] = f"256x{LONG}"
    check(
        tmp_path, firing(few, minute=5, expected=[]), firing(few | found("files"), minute=5, expected=["FilesRunOut"])
    )


def test_a_failing_store_raises_one_alert_and_broken_uploads_none(tmp_path: Path) -> None:
    series = cluster("a", UP) | {'wukong_file_failures_total{why="broken"}': GROWS} | found("file_store")
    check(tmp_path, firing(series, minute=LONG, expected=["FileStoreFailing"]))


def test_every_alert_can_fire_and_has_units(tmp_path: Path) -> None:
    assert RAISED.keys() == ALERTS.keys()
    cases = []
    for name, series in RAISED.items():
        of_one_node = {_of_node(metric): values for metric, values in series.items()}
        cases.append(firing(of_one_node, minute=LONG, expected=[name], labels=f',alertname="{name}"'))
    check(tmp_path, *cases)
    # A number of nodes needs no unit.
    raw = re.compile(r"\{\{ \$value \}\}(?! of its nodes)")
    assert [name for name, rule in ALERTS.items() if raw.search(rule["annotations"]["summary"])] == []


def _of_node(metric: str) -> str:
    name, _, labels = metric.partition("{")
    return f'{name}{{job="wukong",node="node1"{"," + labels if labels else "}"}'
