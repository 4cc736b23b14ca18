"""Checks of `wukong doctor` for a front (`cluster.role: proxy`): its health, ports and connections to nodes."""

from typing import Final

from wukong.cli.doctor import cluster, peers, ports, settings
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, CheckResult
from wukong.cluster.links.handshake import FRONT, secrets_of_front
from wukong.cluster.probe import query_peer
from wukong.config import Config

CHECK: Final = "front"


async def check_front(config: Config, token: str) -> list[CheckResult]:
    """Check a running front over its API, or test a stopped one's ports and connections to its nodes."""
    report = await cluster.query_node(f"http://{config.http_addr.from_here}", token)
    if report.unauthorized:
        return [
            CheckResult(
                CHECK,
                NOTE,
                "the front requires its managerToken, so it was not checked",
                "pass the token with --token or WUKONG_TOKEN",
            )
        ]
    if report.unhealthy_reason:
        advice = "check that node, cluster.seed and cluster.secret"
        return [CheckResult(CHECK, ERROR, f"the front does not serve clients: {report.unhealthy_reason}", advice)]
    if not report.connect_error:
        return [CheckResult(CHECK, OK, "the front serves clients"), *await settings.check_tls(config, is_running=True)]
    results = [CheckResult(CHECK, NOTE, "no front is running with this configuration"), *ports.check_ports(config, 0)]
    results += await settings.check_tls(config, is_running=False)
    secrets = secrets_of_front(config.cluster.secrets)
    for seed in config.cluster.seeds:
        peer_report = await query_peer(config.cluster.node_id, seed.node_id, seed.host, seed.port, secrets, FRONT)
        results.append(peers.evaluate_peer(f"node {seed.node_id} at {seed.address}", peer_report, cluster=0))
    return results
