"""Every rule of wukong/api/monitoring/health_rules.py, and the format of its texts."""

import inspect
import re
from typing import Any

import pytest
from msgspec.structs import replace

from tests.cli.cluster.fake_clusters import cluster_status, node_status, slot_status
from wukong.api.monitoring import health_rules
from wukong.api.monitoring.backend_checks import UnreachableBackend
from wukong.api.monitoring.health_rules import blocks_upgrade, check_cluster, check_node, collect_node_problems
from wukong.api.monitoring.node_metrics import NodeMetrics
from wukong.api.monitoring.pre_send_hook_log import HookStatus
from wukong.api.monitoring.problem import MAX_LISTED_SLOTS, error, format_value, merge_problems, warning
from wukong.api.monitoring.resource_usage import ResourceUsage
from wukong.api.monitoring.status import BackupStatus, ClusterStatus, FrontStatus, NodeStatus, RejectedProcess
from wukong.bots.service import FailingProgram
from wukong.cluster.refusals import EXPLANATIONS, Refusal
from wukong.limits import GIB
from wukong.node.backlog_monitor import Backlog
from wukong.static import CONSOLE_DIRECTORY

ALL = (1, 2, 3)
LED = slot_status(0, 1, ALL)
FIVE = slot_status(0, 1, range(1, 6))
COPYING = "node 3 is copying data from the cluster, and may not serve clients until it has finished"


def front(number: int, address: str) -> FrontStatus:
    return FrontStatus(number, 1, "1", 5, address, "", "", "")


def three_nodes(*others: NodeStatus, **third: Any) -> ClusterStatus:
    """A cluster with one slot, led by node 1. third: fields of node 3."""
    return cluster_status(node_status(1), node_status(2), node_status(3, **third), *others, slots=[LED])


def rejecting(reason: str, **fields: Any) -> ClusterStatus:
    return replace(three_nodes(), rejected=[RejectedProcess(4, "four:1", "", reason)], **fields)


CASES = {
    "a slot without a leader": (
        cluster_status(*map(node_status, ALL), slots=[LED, slot_status(5, 0, ALL)]),
        ["no leader for slot 5; the affected requests fail with status 503"],
    ),
    "many slots are counted instead of named": (
        cluster_status(
            *map(node_status, ALL), slots=[slot_status(number, 0, ALL) for number in range(MAX_LISTED_SLOTS + 1)]
        ),
        ["no leader for 9 slots; the affected requests fail with status 503"],
    ),
    "the disks of two of three are gone": (
        cluster_status(*map(node_status, ALL), slots=[slot_status(0, 0, ALL)], new_disks=[2, 3]),
        [
            "a majority of the nodes has lost its data: nodes 2, 3 restarted with empty data directories",
            "no leader for slot 0; the affected requests fail with status 503",
        ],
    ),
    "one lost disk needs no operator": (cluster_status(*map(node_status, ALL), slots=[LED], new_disks=[3]), []),
    "a node that waits for others": (
        cluster_status(node_status(1), slots=[], awaits="waiting for nodes: 2"),
        ["node 1001 does not serve yet: waiting for nodes: 2"],
    ),
    "a node that copies the data is reported once": (
        replace(three_nodes(copying=True, health="starting", lag_entries=5_000), node=3, awaits="its log"),
        [COPYING],
    ),
    "a copy hides no missing node": (
        replace(
            three_nodes(copying=True),
            nodes=[node_status(1), node_status(2, connected=False), node_status(3, copying=True)],
        ),
        [
            "missing peer: node 2 (host2:11110) is not responding",
            "if one more node fails, slot 0 will become unavailable",
            COPYING,
        ],
    ),
    "a missing voter, so that another failure would stop the slot": (
        three_nodes(connected=False),
        [
            "missing peer: node 3 (host3:11110) is not responding",
            "if one more node fails, slot 0 will become unavailable",
        ],
    ),
    "a node that the others cannot connect to": (
        three_nodes(connected=False, one_way="in"),
        [
            "node 3 is running, but other nodes cannot connect to it at host3:11110",
            "if one more node fails, slot 0 will become unavailable",
        ],
    ),
    "the same, as that node sees it": (
        cluster_status(
            node_status(1001), *[node_status(each, connected=False, one_way="out") for each in (2, 3)], slots=[LED]
        ),
        [
            "node 1001 is running, but other nodes cannot connect to it at host1001:11110",
            "if one more node fails, slot 0 will become unavailable",
        ],
    ),
    "a node that cannot connect to the others": (
        three_nodes(connected=False, one_way="out"),
        [
            "node 3 is running, but cannot connect to some of the other nodes",
            "if one more node fails, slot 0 will become unavailable",
        ],
    ),
    "this node cannot connect to the others": (
        cluster_status(
            node_status(1001), *[node_status(each, connected=False, one_way="in") for each in (2, 3)], slots=[LED]
        ),
        [
            "node 1001 is running, but cannot connect to some of the other nodes",
            "if one more node fails, slot 0 will become unavailable",
        ],
    ),
    "a removed node that still connects": (three_nodes(node_status(4, state="unknown", one_way="in")), []),
    "for how long a node has been silent": (
        cluster_status(
            *[node_status(each, connected=each != 5, silent_s=200 * (each == 5)) for each in range(1, 6)], slots=[FIVE]
        ),
        ["missing peer: node 5 (host5:11110) has not responded for 3 min"],
    ),
    "five nodes with one down tolerate another failure": (
        cluster_status(*[node_status(each, connected=each != 5) for each in range(1, 6)], slots=[FIVE]),
        ["missing peer: node 5 (host5:11110) is not responding"],
    ),
    "two voters": (
        cluster_status(node_status(1), node_status(2), slots=[slot_status(0, 1, (1, 2))]),
        ["the cluster has two voters: it stops when either is down, and needs a restore if either loses its disk"],
    ),
    "two voters of three nodes": (
        replace(three_nodes(state="learner"), slots=[slot_status(0, 1, (1, 2), [3])]),
        ["if one more node fails, slot 0 will become unavailable"],
    ),
    "a missing learner": (
        replace(three_nodes(node_status(4, state="learner", connected=False)), slots=[slot_status(0, 1, ALL, [4])]),
        ["missing peer: node 4 (host4:11110) is not responding"],
    ),
    "a standby beside a missing voter": (
        three_nodes(node_status(4, state="learner", standby=True), connected=False),
        [
            "missing peer: node 3 (host3:11110) is not responding",
            "if one more node fails, slot 0 will become unavailable",
            "node 4 is a standby: it has all data and serves clients, but does not vote while a voter is down",
        ],
    ),
    "a standby beside a single voter": (
        cluster_status(
            node_status(1), node_status(2, state="learner", standby=True), slots=[slot_status(0, 1, [1], [2])]
        ),
        ["node 2 is a standby: it has all data and serves clients, but does not vote until a third node joins"],
    ),
    "a cut link that both ends report": (
        cluster_status(
            node_status(1), node_status(2, unreachable_from=[3]), node_status(3, unreachable_from=[2]), slots=[LED]
        ),
        ["node 2 and node 3 are not connected"],
    ),
    "a rejected process": (
        rejecting("removed"),
        ["node 4 was removed from the cluster, but still runs at four:1"],
    ),
    "a reason of a later version": (rejecting("from 2030"), []),
    "a rejected node reports only its rejection": (
        rejecting("full", is_rejected=True, awaits="waiting"),
        ["node 4 at four:1 cannot join, because the cluster has the maximum number of nodes"],
    ),
    "a foreign cluster": (
        rejecting("other_cluster"),
        ["node 4 at four:1 belongs to another cluster, whose data is separate from this one's"],
    ),
    "a removed node reports only its removal": (
        cluster_status(
            node_status(1),
            node_status(2, connected=False),
            slots=[slot_status(0, 0, ALL)],
            removed="2026-12-21 at 05:28 UTC",
        ),
        ["node 1001 was removed from the cluster on 2026-12-21 at 05:28 UTC"],
    ),
    "a leaving node is down": (three_nodes(node_status(4, connected=False, state="leaving", health="no leader")), []),
    "a member that rejects clients": (three_nodes(health="lags"), ["node 3 is not serving clients: lags"]),
    "only a large lag is a problem": (
        cluster_status(node_status(1), node_status(2, lag_entries=5), node_status(3, lag_entries=12_345), slots=[LED]),
        ["node 3 is 12,345 Raft log entries behind"],
    ),
    "differing settings are listed with their nodes": (
        cluster_status(*map(node_status, ALL), slots=[LED], settings_differ=["token_auth_on", "1002:manager_uid"]),
        [("configuration differs from the cluster's settings: token_auth_on (node 1001), manager_uid (node 1002)")],
    ),
    "a backup in time": (cluster_status(slots=[], last_backup=BackupStatus(1, 7_199, 7_200)), []),
    "an overdue copy": (
        cluster_status(slots=[], last_backup=BackupStatus(1, 5, 7_200, 1, 7_200)),
        ["the off-site copy is overdue: no backup has been copied to another machine for over 2 h"],
    ),
    "a cluster without a backup": (
        cluster_status(slots=[], needs_first_backup=True),
        ["a backup is due: the cluster has had none since it was created or restored, so a lost disk loses data"],
    ),
    "an overdue backup": (
        cluster_status(slots=[], last_backup=BackupStatus(1, 7_200, 7_200)),
        ["a backup is overdue: the last complete backup is over 2 h old"],
    ),
    "a backup from the future": (
        cluster_status(slots=[], last_backup=BackupStatus(1, -86_400, 7_200)),
        ["a backup may be overdue: the last backup is dated 1 d in the future, so a clock is or was wrong"],
    ),
    "versions that differ": (
        cluster_status(node_status(1), node_status(2, version="2"), node_status(3), slots=[LED]),
        ["the cluster is running mixed versions: 1, 2"],
    ),
    "versions whose order as text is wrong": (
        cluster_status(
            node_status(1, version="0.10.0"),
            node_status(2, version="0.9.0"),
            node_status(3, version="0.10.0.dev0"),
            slots=[LED],
        ),
        ["the cluster is running mixed versions: 0.9.0, 0.10.0.dev0, 0.10.0"],
    ),
    "a front that has refused a reload": (
        cluster_status(slots=[], fronts=[replace(front(7, "a:1"), reload_failed=True)]),
        ["front 7 could not reload its configuration or certificate, and is still using the previous version"],
    ),
    "two fronts whose configuration was copied": (
        cluster_status(
            node_status(1), slots=[slot_status(0, 1, [1])], fronts=[front(7, "a:1"), front(7, "b:1"), front(8, "c:1")]
        ),
        ["several fronts use the id 7: a:1, b:1"],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("status", "texts"), CASES.values(), ids=CASES)
def test_problems_of_a_cluster_are_reported_with_advice(status: ClusterStatus, texts: list[str]) -> None:
    found = check_cluster(status)
    assert [each.text for each in found] == texts
    assert all(each.advice and each.of for each in found)


def test_only_problems_that_cost_no_fault_tolerance_let_an_upgrade_continue() -> None:
    found = [each for status, _ in CASES.values() for each in check_cluster(status)]
    harmless = {each.name for each in found if not blocks_upgrade(each)}
    assert harmless == {"backup", "fronts", "rejected", "standby", "two_voters", "versions"}
    assert not blocks_upgrade(*check_node(7, NodeMetrics(lossy_peers=[2])))
    assert not blocks_upgrade(*check_node(7, NodeMetrics(lists_no_other_node=True)))
    assert not blocks_upgrade(*check_node(7, NodeMetrics(purge_overdue_s=1, purge_waits_for_reader=True)))


@pytest.mark.parametrize("refusal", Refusal)
def test_a_rejection_is_an_error_for_the_rejected_node_and_between_clusters(refusal: Refusal) -> None:
    (problem,) = check_cluster(rejecting(refusal))
    assert f"{problem.text}; {problem.advice}" == refusal.explain(4, "four:1")
    assert blocks_upgrade(problem) == (refusal in (Refusal.OTHER_CLUSTER, Refusal.OTHER_RESTORE, Refusal.OUTDATED))
    if not refusal.is_foreign and refusal is not Refusal.OUTDATED:
        assert [each.level for each in check_cluster(rejecting(refusal, is_rejected=True))] == ["error"]


@pytest.mark.parametrize("awaits", ["", "a majority"], ids=["serving", "waiting"])
def test_an_outdated_member_is_not_called_missing(awaits: str) -> None:
    nodes = [node_status(number, connected=number != 3) for number in (1, 2, 3)]
    outdated = [RejectedProcess(3, "three:1", "f", Refusal.OUTDATED)]
    status = cluster_status(*nodes, slots=[slot_status(0, 1, (1, 2, 3))], rejected=outdated, awaits=awaits)
    problems = check_cluster(status)
    assert [each.name for each in problems] == ["outdated_peer", "outdated_peer" if awaits else "thin"]
    assert any("serves no clients" in each.text for each in problems) == bool(awaits)
    assert problems[0].advice.startswith("back up, stop all nodes, upgrade them and start them again")


def hook(name: str, failing: bool = False, refuses: bool = False) -> HookStatus:
    return HookStatus(name=name, counts={}, answer_ms=5, error="HTTP 500", failing=failing, refuses=refuses)


NODE_CASES = {
    "a purge that waits for a backup in time": (NodeMetrics(purge_waits_for_reader=True), []),
    "copies that the archive could not cover": (
        NodeMetrics(restarted_copies=[2, 5]),
        [
            "warning node 7 has restarted a copy of slots 2, 5: its disk was nearly full, or its log archive lacks the "
            "entries since the copy began"
        ],
    ),
    "a copy that does not fit": (
        NodeMetrics(copy_lacks_bytes=3 << 30),
        ["error node 7 can't catch up, because it needs 3.0 GiB more disk space for a copy of the data"],
    ),
    "a purge that a backup delays": (
        NodeMetrics(purge_overdue_s=700, purge_waits_for_reader=True),
        [
            "warning node 7 still has erased content 11 min after its deadline: a running backup or a copy to another "
            "node delays the purge"
        ],
    ),
    "a purge that is overdue for another reason": (
        NodeMetrics(purge_overdue_s=700),
        ["warning node 7 still has erased content 11 min after its deadline: the purge has not finished"],
    ),
    "a full disk": (
        NodeMetrics(
            usage=ResourceUsage(
                disk="full", disk_free_bytes=GIB // 2, disk_reserve_bytes=GIB, disk_pending_bytes=GIB // 2
            )
        ),
        ["error node 7 has stopped storing new data: it has 512 MiB of free disk space, and needs 2.5 GiB"],
    ),
    "a disk that fills up": (
        NodeMetrics(usage=ResourceUsage(disk="low", disk_free_bytes=GIB * 3 // 2, disk_reserve_bytes=GIB)),
        ["warning node 7 has 1.5 GiB left on its data disk, and stops storing new data below 1.0 GiB"],
    ),
    "a node that is slow": (
        NodeMetrics(halts_s=60, disk_slow_s=60),
        [
            "warning node 7 is slow: its event loop is blocked repeatedly",
            "warning node 7 is slow: its disk writes slowly",
        ],
    ),
    "a clock that was put back": (
        NodeMetrics(clock_jump_s=-28_800.5),
        ["warning node 7 started with a clock that was 8 h behind the newest timestamp in its Raft log"],
    ),
    "a clock a little behind the log": (NodeMetrics(clock_jump_s=-59), []),
    "a clock an hour ahead of the others": (
        NodeMetrics(clock_ahead_s=3_600),
        ["warning the clock of node 7 is 1 h ahead of the other nodes"],
    ),
    "a clock behind the others": (
        NodeMetrics(clock_ahead_s=-60),
        ["warning the clock of node 7 is 1 min behind the other nodes"],
    ),
    "a store of files that is not ours": (
        NodeMetrics(file_store_problem="foreign", file_store_detail="/files belongs to another installation"),
        ["error node 7 cannot store files: /files belongs to another installation"],
    ),
    "a store that was moved, so that the nodes have to restart": (
        NodeMetrics(file_store_problem="moved", file_store_detail="the files have left"),
        ["warning node 7 cannot store files: the files have left"],
    ),
    "keys that may not write": (
        NodeMetrics(file_store_problem="unreachable", file_store_detail="denied", file_store_failed_step="write"),
        ["error node 7 cannot store files: denied"],
    ),
    "keys that may not delete": (
        NodeMetrics(file_store_problem="unreachable", file_store_detail="denied", file_store_failed_step="delete"),
        ["warning the file store of node 7 is failing: denied"],
    ),
    "a clone in the file store": (
        NodeMetrics(file_store_problem="unreachable", file_store_failed_step="clone"),
        ["error this cluster and a copy of it (a clone) use the same file store, so neither deletes files"],
    ),
    "a store that a starting node has not claimed yet": (NodeMetrics(file_store_problem="unclaimed", uptime_s=59), []),
    "a store that stays unclaimed": (
        NodeMetrics(file_store_problem="unclaimed", file_store_detail="node 2 is about to claim it", uptime_s=60),
        ["warning node 7 cannot store files: node 2 is about to claim it"],
    ),
    "files that are being deleted": (NodeMetrics(file_deletion_overdue_s=899), []),
    "files that are not deleted": (
        NodeMetrics(file_deletion_overdue_s=900),
        ["warning the deletion of files is 15 min overdue, so an erasure may miss its deadline"],
    ),
    "an outdated front": (
        NodeMetrics(outdated_fronts=[2001]),
        ["error front 2001 is refused, because its version is older than 0.16"],
    ),
    "no more files can be opened": (
        NodeMetrics(file_limit=1_024),
        ["error node 7 is rejecting connections: it has reached its limit of 1,024 open files"],
    ),
    "events that wait": (
        NodeMetrics(webhook_records=5, webhook_oldest_s=90.5, webhook_refused=1_200),
        ["warning webhook events have waited for 1 min", "warning webhook events rejected by the backend: 1,200"],
    ),
    "backlogs that are old, long or large, and dropped events": (
        NodeMetrics(
            usage=ResourceUsage(disk_reserve_bytes=10 * GIB),
            backlogs=[
                Backlog("refused", 9, GIB, 0),
                Backlog("webhook", 1_000, 500, 30),
                Backlog("bot:slow", 999, 400, 299),
                Backlog("plugin:index", 1, 40, 300),
                Backlog("dropped", 1_200, 0, 0),
            ],
        ),
        [
            "warning the queue refused has a backlog that can fill the disk: 9 waiting, 1.0 GiB",
            "warning the queue webhook has a backlog that can fill the disk: 1,000 waiting, 500 B",
            "warning the queue plugin:index has a backlog that can fill the disk: 1 waiting, 40 B",
            "warning webhook events that were dropped, because of a size limit or a removed webhook: 1,200",
        ],
    ),
    "a back end that does not check messages": (
        NodeMetrics(asked=[hook("http://a/", True), hook("http://b/"), hook("http://c/", True, True)]),
        [
            "error the pre-send hook http://a/ is not responding: HTTP 500; messages are stored unchecked",
            "error the pre-send hook http://c/ is not responding: HTTP 500; senders are disconnected",
        ],
    ),
    "a plugin that does not check messages, beside a back end that is down": (
        NodeMetrics(
            asked=[hook("words", True, True), hook("http://b/", True)],
            unreached=[UnreachableBackend("beforeSend", "wukong.beforeSend", "b:80", "x")],
        ),
        [
            "error the backend at b:80 (wukong.beforeSend) is unreachable: x; it cannot check messages",
            "error the pre-send hook words is not responding: HTTP 500; senders are disconnected",
        ],
    ),
    "a plugin that does not run": (
        NodeMetrics(plugins_failing={"a.wkp": "it ended with status 3"}),
        ["warning the plugin a.wkp is not running on node 7: it ended with status 3"],
    ),
    "plugins in wukong.beforeSend that check no messages": (
        NodeMetrics(plugins_absent={"broken": True, "misspelled": False}),
        [
            "warning the plugin broken is not running on node 7 as a pre-send hook; messages are held back",
            "warning the plugin misspelled is not running on node 7 as a pre-send hook; messages are stored unchecked",
        ],
    ),
    "bots in a rehearsal": (
        NodeMetrics(are_bots_off=True),
        [
            (
                "warning bots are off, because this server runs a site's data without its configuration, as in a "
                "rehearsed restore"
            )
        ],
    ),
    "a bot that does not respond": (
        NodeMetrics(bots_failing=[FailingProgram("helper\n", "HTTP 503", 700)]),
        ["warning the bot helper\\n has not responded for 11 min: HTTP 503"],
    ),
    "authentication is off": (
        NodeMetrics(open_to_clients="0.0.0.0:5100", open_api="0.0.0.0:5001"),
        [
            "warning clients that can reach 0.0.0.0:5100 can log in as any user: tokenAuthOn is off",
            "warning programs in the private network of 0.0.0.0:5001 can read and send all messages: managerToken is "
            "not set",
        ],
    ),
    "a node requires tokens before the cluster does": (
        NodeMetrics(tokens_wanted=True),
        [
            (
                "warning tokenAuthOn is on in a node's configuration, but off in the cluster's settings, so other "
                "nodes may accept clients without a valid token"
            )
        ],
    ),
    "a certificate that expires soon": (
        NodeMetrics(certificate_left_s=5 * 86_400 + 9),
        ["warning node 7: the TLS certificate for clients expires in 5 d"],
    ),
    "an expired certificate": (
        NodeMetrics(certificate_left_s=0),
        ["error node 7: the TLS certificate for clients has expired, so clients reject it"],
    ),
    "a proxy's certificate that expires soon": (
        NodeMetrics(proxy_certificate_left_s=13 * 86_400 + 9),
        ["warning node 7: the TLS certificate of its proxy expires in 13 d"],
    ),
    "a proxy's expired certificate": (
        NodeMetrics(proxy_certificate_left_s=0),
        ["warning node 7: the TLS certificate of its proxy has expired, so clients reject it"],
    ),
    "a proxy's valid certificate": (NodeMetrics(proxy_certificate_left_s=14 * 86_400), []),
    "a valid certificate": (NodeMetrics(certificate_left_s=90 * 86_400), []),
    "back ends that are down": (
        NodeMetrics(
            unreached=[
                UnreachableBackend("webhook", "webhook.httpAddr", "h:80", "nothing listens there"),
                UnreachableBackend("datasource", "datasource.addr", "ds:80", "x"),
            ]
        ),
        [
            (
                "error the webhook at h:80 (webhook.httpAddr) is unreachable: nothing listens there; events are "
                "queued until it is back"
            ),
            "error the data source at ds:80 (datasource.addr) is unreachable: x; its lists are not being updated",
        ],
    ),
    "an index that is being built": (
        NodeMetrics(search_percent=40, search_waits_s=11),
        [
            "warning search results from node 7 may be incomplete: its search index is 40 % complete",
        ],
    ),
    "a busy thread beside idle cores": (
        NodeMetrics(workers_for_load=6),
        ["warning node 7 has too few worker processes for its load: its CPU and memory limits allow 6 workers"],
    ),
    "busy workers, and room for more": (
        NodeMetrics(workers=2, workers_for_load=3),
        ["warning node 7 has too few worker processes for its load: its CPU and memory limits allow 3 workers"],
    ),
    "as many busy workers as fit": (NodeMetrics(workers=6, workers_for_load=6), []),
    "two links that lose packets": (
        NodeMetrics(lossy_peers=[2, 3]),
        [f"warning many packets from node 7 to node {other} are lost" for other in (2, 3)],
    ),
    "too little memory for the chats": (
        NodeMetrics(needs_memory=True),
        ["warning node 7 needs more memory: logins and chat lists often wait for disk reads"],
    ),
    "a read-only directory": (
        NodeMetrics(read_only_directories=["/var/log/wukong"]),
        ["warning node 7 cannot write to /var/log/wukong, because the directory is read-only for the server"],
    ),
    "no mark": (
        NodeMetrics(may_start_empty=True),
        ["warning node 7 has no place for a mark outside its disk, so it could start an empty site without it"],
    ),
    "the configuration of a single node in a cluster": (
        NodeMetrics(lists_no_other_node=True),
        [
            (
                "warning the configuration of node 7 lists no other nodes, so it may start a second cluster if it "
                "loses its disk"
            )
        ],
    ),
    "a protection that only other nodes have": (
        NodeMetrics(lacks_protections=["wukong.beforeSend"]),
        ["warning the configuration of node 7 lacks settings that other nodes have: wukong.beforeSend"],
    ),
    "a slip in the configuration": (
        NodeMetrics(has_unsafe_config=True),
        ["warning a mistake in the configuration of node 7 leaves a protection off"],
    ),
    "a refused reload": (
        NodeMetrics(reload_failed=True),
        [("error node 7 could not reload its configuration or certificate, and is still using the previous version")],
    ),
    "workers that keep failing": (
        NodeMetrics(workers_failing=True),
        ["warning workers of node 7 have failed repeatedly in the last hour, which disconnects their clients"],
    ),
    "a clock that has jumped ahead": (
        NodeMetrics(doubted_jump_s=172_800),
        ["warning the clock of node 7 has jumped ahead by 2 d, or the node was inactive for that long"],
    ),
    "a search process that does not respond": (
        NodeMetrics(search_unresponsive_s=21, search_waits_s=21),
        ["warning searches on node 7 fail: its search process is not responding"],
    ),
    "internal errors": (
        NodeMetrics(has_internal_errors=True),
        ["warning node 7 has had internal errors in the last 10 min"],
    ),
    "damaged data": (
        NodeMetrics(is_damaged=True),
        ["error node 7 has found damaged or unreadable data in its database"],
    ),
    "a healthy node": (NodeMetrics(), []),
}


@pytest.mark.slow
@pytest.mark.parametrize(("metrics", "texts"), NODE_CASES.values(), ids=NODE_CASES)
def test_problems_of_a_node_are_reported(metrics: NodeMetrics, texts: list[str]) -> None:
    found = check_node(7, metrics)
    assert [f"{each.level} {each.text}" for each in found] == texts
    assert all(each.advice and each.of for each in found)


def test_a_node_that_is_ignored_because_of_its_copy_is_not_to_be_replaced() -> None:
    status = replace(three_nodes(connected=False), rejected=[RejectedProcess(3, "copy:1", "", Refusal.COPY)])
    [away] = [each for each in check_cluster(status) if each.name == "away"]
    assert away.advice.startswith("stop the copy")


def test_a_backend_is_blamed_only_if_no_node_reaches_it() -> None:
    found = check_node(2, NodeMetrics(unreached=[UnreachableBackend("webhook", "webhook.httpAddr", "h:80", "x")]))
    assert merge_problems(collect_node_problems({1: found, 2: found})) == found
    [problem] = collect_node_problems({1: [], 2: found})
    assert (problem.name, problem.level, problem.of) == ("back_ends", "error", "node 2")
    assert problem.text.startswith("node 2 cannot reach h:80 (webhook.httpAddr): x")


def test_every_rule_is_tested_and_translated() -> None:
    found = [each for status, _ in CASES.values() for each in check_cluster(status)]
    found += [each for metrics, _ in NODE_CASES.values() for each in check_node(7, metrics)]
    found += check_cluster(rejecting(Refusal.OUTDATED, awaits="a majority"))
    found += check_cluster(ClusterStatus("", 1, [], [], awaits="its data", lacks_data=True))
    found += list(collect_node_problems({1: [], 7: found}))
    assert {each.name for each in found} == set(re.findall(r"@\w+_rule\ndef (\w+)", inspect.getsource(health_rules)))
    folder = CONSOLE_DIRECTORY
    known = set(re.findall(r'^  "(.*?)": "', (folder / "zh.js").read_text(), re.MULTILINE))
    explained = [*found, *EXPLANATIONS.values()]
    assert {text for each in explained for text in (each.template, each.advice)} - known == set()


def test_problems_are_sorted_by_severity_and_merged() -> None:
    def waits(wait_s: int, event_count: int) -> object:
        return warning("webhook", "{event_count} wait for {wait_s}", "", wait_s=wait_s, event_count=event_count)

    found = merge_problems([waits(70, 999), waits(130, 2), error("node 2", "{node} is gone", "", node=2)])
    assert [each.text for each in found] == ["2 is gone", "1,001 wait for 2 min"]
    assert found[1].values == {"wait_s": 130, "event_count": 1_001}


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("node", 1001, "1001"),
        ("x_count", 1001, "1,001"),
        ("x_bytes", 900, "900 B"),
        ("x_bytes", 5 << 40, "5.0 TiB"),
        ("x_s", 59, "59 s"),
        ("x_s", 7_200, "2 h"),
        ("x_s", 864_000, "10 d"),
        ("slots", [1, 2], "slots 1, 2"),
        ("why", "{why}", "{why}"),
    ],
)
def test_values_are_formatted_by_the_unit_in_their_name(name: str, value: object, text: str) -> None:
    assert format_value(name, value) == text
    assert error("", f"{{{name}}}", "", **{name: value}).text == text
