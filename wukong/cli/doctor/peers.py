"""Checks that the other nodes are reachable over the cluster port and have the same secret."""

from collections.abc import Iterable
from typing import Final

from wukong.api.monitoring.backend_checks import describe_error
from wukong.cli.common.output import format_count
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, CheckResult
from wukong.cluster.links.handshake import (
    RefusalReason,
)
from wukong.cluster.probe import TIMEOUT_S, PeerReport
from wukong.cluster.refusals import OTHER_RESTORE, OTHER_RESTORE_ADVICE
from wukong.store.datadir import Formation

CHECK: Final = "peers"


def evaluate_peer(
    name: str, report: PeerReport, *, cluster: int, slots: int | None = None, founders: tuple[tuple[int, int], ...] = ()
) -> CheckResult:
    """Turn the test connection to another node into a check result: unreachable, wrong secret, other cluster, or ok.

    `cluster` is the id of this node's cluster (0: none), and `founders` are its first voters. `slots` is the number
    that this node's data or configuration requires, if any.
    """
    info = report.info
    if report.connect_error:
        text = f"missing peer: {name} cannot be reached: {describe_error(report.connect_error)}"
        advice = "start it, open the firewall, or correct its address"
    elif report.reason is RefusalReason.PROOF:
        text = f"wrong secret: {name} uses a different cluster.secret than this configuration"
        advice = "set the same cluster.secret on every node, and reload or restart the nodes that you changed"
    elif report.reason is RefusalReason.IDENTITY:
        text, advice = (
            f"{name}: {report.refusal}",
            "correct cluster.initNodes on this node, or cluster.nodeId on that node",
        )
    elif report.reason is RefusalReason.VERSION:
        text, advice = f"mixed versions: {name}: {report.refusal}", "run the same version on every node"
    elif report.refusal:
        text = f"the program at the address of {name} is not a cluster node: {report.refusal}"
        advice = "correct its address"
    elif info is None:
        return CheckResult(CHECK, NOTE, f"{name} accepts the secret, but sent no information within {TIMEOUT_S:g} s")
    elif cluster and info.cluster and info.cluster != cluster:
        text = f"{name} belongs to another cluster ({info.cluster:x}); this node belongs to {cluster:x}"
        advice = "check the configured address, and the data directories of both nodes"
    elif info.is_of_other_restore(Formation(cluster, founders)):
        text, advice = f"{name} {OTHER_RESTORE}", OTHER_RESTORE_ADVICE
    elif info.disk and slots not in (None, info.slots) and (info.cluster or not info.adopts_slots):
        text = f"{name} has {format_count(info.slots, 'slot')}, but this node has {slots}"
        advice = "remove wukong.slotCount and cluster.slotCount from the configuration of the node that is new"
    else:
        return CheckResult(CHECK, OK, f"{name} is reachable and has the same secret")
    return CheckResult(CHECK, ERROR, text, advice)


def evaluate_removal(node: int, disk: int, reports: Iterable[PeerReport]) -> list[CheckResult]:
    """Check whether the other nodes report that this node was removed from the cluster."""
    removal_times = (report.info.removal_time(node, disk) for report in reports if report.info is not None)
    if not (removal_time := next(filter(None, removal_times), "")):
        return []
    text = f"node {node} was removed from the cluster on {removal_time}"
    return [
        CheckResult(CHECK, ERROR, text, "stop it; to use its machine again, rename its data directory and start it")
    ]
