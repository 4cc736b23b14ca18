"""Runs all checks of `wukong doctor`, with or without a configuration, on a running or a stopped server."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from wukong import __version__
from wukong.api.monitoring import backend_checks
from wukong.api.monitoring.health_rules import VERSIONS, mixed_versions, unreachable_backends
from wukong.cli.common.local_server import find_config_file, find_default_config_file
from wukong.cli.doctor import (
    cluster,
    datadir,
    disk,
    file_nodes,
    file_store,
    front,
    machine,
    peers,
    ports,
    settings,
    unit,
)
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, CheckResult, from_problems, not_checked
from wukong.cli.doctor.cluster import NodeReport
from wukong.cluster.links.addresses import split_address
from wukong.cluster.probe import query_peers
from wukong.config import Config
from wukong.store.datadir import running_server_pid
from wukong.util import paths
from wukong.util.process import available_cpus, available_memory_bytes


class Diagnosis(NamedTuple):
    """Results of all checks, and what the support archive needs besides."""

    results: list[CheckResult]
    config: Config | None
    reports: list[NodeReport]


async def run_checks(
    config_path: Path | None, environ: Mapping[str, str], urls: Sequence[str], token: str
) -> Diagnosis:
    """Run all checks of `wukong doctor`: configuration, disk, ports, machine, cluster, files and other nodes.

    `urls`: APIs to query; by default the configured one, if its server runs. `token` overrides the configured one.
    Without a configuration file, that of the queried server is used if it runs on this machine.
    """
    if config_path is None and len(urls) == 1:
        config_path = await asyncio.to_thread(find_config_file, urls[0])
    elif config_path is None and not urls:
        config_path = await asyncio.to_thread(find_default_config_file)
    config, results = settings.read_config(config_path, environ)
    if config is not None and config_path is not None:
        results += unit.check_units(config_path, config)
    if config is not None and config.cluster.is_front:
        results += [*await front.check_front(config, token or config.manager_token), machine.check_file_limit(0)]
        return Diagnosis([*results, machine.check_kernel(), machine.check_time_service()], config, [])
    pid, identity, node = 0, datadir.Identity(), 0
    if config is not None and (blocked := datadir.check_parents(config.data_dir)):
        config, results = None, results + blocked
    elif config is not None and config_path is None and urls and not paths.exists(config.data_dir):
        # The command runs on a machine without a node, to check a cluster.
        config, results = (
            None,
            [
                not_checked(
                    "configuration", "no node was found on this machine; use --config to specify its configuration file"
                )
            ],
        )
    elif config is None:
        results.append(not_checked("data", "ports, disk, data and backends, because the configuration cannot be read"))
    if config is not None:
        token, node = token or config.manager_token, config.cluster.node_id
        pid = running_server_pid(config.data_dir)
        identity, data_results = datadir.check_data(config, pid)
        results += await settings.check_tls(config, is_running=pid != 0)
        results += datadir.check_permissions(config.data_dir)
        results += disk.check_disk(config.data_dir, config.wukong.disk_reserve_bytes) + data_results
        results += ports.check_ports(config, pid)
    results += [machine.check_file_limit(max(pid, 0)), machine.check_kernel(), machine.check_time_service()]
    if config is not None:
        results.append(machine.evaluate_worker_count(config.wukong.workers, available_cpus(), available_memory_bytes()))
    own_url = f"http://{config.http_addr.from_here}" if config is not None else ""
    reports = await cluster.query_nodes(urls or ([own_url] if pid else []), token)
    if any(each.is_copying and each.status and each.status.node == node for each in reports):
        # A node opens its client ports only after it has copied the data.
        results = [each for each in results if each.check != ports.CHECK]
    results += cluster.evaluate_reports(reports, identity, node, stopped="" if pid else own_url)
    if config is not None and not (pid and any(report.status for report in reports)):
        results += from_problems("back ends", unreachable_backends(await backend_checks.find_unreachable(config)))
    results = await _add_file_checks(results, config, pid, reports)
    if not reports and config is not None:
        reason = "its API was not queried; use --api to query another node"
        results.append(CheckResult("api", NOTE, f"no server is running with this configuration: {reason}"))
    versions = {report.version for report in reports}
    versions |= {node.version for report in reports if report.status is not None for node in report.status.nodes}
    if config is not None:
        addresses = peer_addresses(config, reports, is_running=pid != 0)
        peer_reports = await query_peers(addresses, config.cluster.secrets)
        status = next((report.status for report in reports if report.status is not None), None)
        explained_disks = {process.disk for process in status.rejected} if status is not None else set()
        for node, (host, port) in addresses.items():
            if (info := peer_reports[node].info) is not None and f"{info.disk:x}" in explained_disks:
                continue
            name, slots = f"node {node} at {host}:{port}", identity.slot_count or config.wukong.slot_count
            results.append(
                peers.evaluate_peer(
                    name, peer_reports[node], cluster=identity.cluster, slots=slots, founders=identity.founders
                )
            )
        if removal := peers.evaluate_removal(config.cluster.node_id, identity.disk, peer_reports.values()):
            # These errors follow from the removal.
            affected_checks = (cluster.API, cluster.CLUSTER, ports.CHECK)
            results = [each for each in results if each.level != ERROR or each.check not in affected_checks] + removal
        versions |= {report.info.version for report in peer_reports.values() if report.info is not None}
    if versions := versions - {""}:
        version_problems = from_problems(VERSIONS, mixed_versions(versions | {__version__}))
        results += version_problems or [CheckResult(VERSIONS, OK, __version__)]
    return Diagnosis(results, config, reports)


async def _add_file_checks(
    results: list[CheckResult], config: Config | None, pid: int, reports: Sequence[NodeReport]
) -> list[CheckResult]:
    """The cluster's status, the nodes and the configured store may all tell of one problem, which is shown once."""
    statuses = [report.files for report in reports if report.files is not None]
    details = tuple(status.detail for status in statuses if status.detail)
    results = [each for each in results if each.check != cluster.CLUSTER or not each.text.endswith(details)]
    results += file_nodes.evaluate_nodes(reports) + await file_nodes.check_addresses(reports)
    own = [] if config is None else await file_store.check_store(config, pid, statuses)
    return results + [each for each in own if each not in results and not (pid and each.text in details)]


def peer_addresses(config: Config, reports: Sequence[NodeReport], *, is_running: bool) -> dict[int, tuple[str, int]]:
    """Return the cluster ports to test: of the cluster's members, or else of the configured nodes, by node id.

    This node is included only if it runs: then the check shows whether it uses this file's secret.
    """
    if config.cluster.is_single_node:
        return {}
    configured = [*config.cluster.init_nodes, *config.cluster.seeds]
    addresses = {node.node_id: (node.host, node.port) for node in configured}
    members = [node for report in reports if report.status is not None for node in report.status.members()]
    if members:
        # The configuration may still name a removed node, which nobody should be advised to start.
        addresses = {node.id: addresses[node.id] for node in members if node.id in addresses}
    for node in members:
        if (address := split_address(node.addr)) is not None:
            # The cluster's current address of a node takes precedence over the configured one.
            addresses[node.id] = address
    if not is_running:
        addresses.pop(config.cluster.node_id, None)
    return addresses
