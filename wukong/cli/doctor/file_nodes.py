"""Checks what the running nodes report about their files, and where the files' public address leads.

Overdue deletions are among the problems that the cluster reports by itself.
"""

import asyncio
import os
import re
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from wukong.channel.messages.files.ids import FILE_MARKER, ID_CHARS
from wukong.cli.common.output import format_count
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, WARNING, CheckResult, not_checked
from wukong.cli.doctor.cluster import TIMEOUT_S, NodeReport
from wukong.cli.doctor.file_store import CHECK, level_of
from wukong.cli.files.server import NOT_PROBED, OWNED, FileStatus
from wukong.client import AdminClient, ApiError
from wukong.config.values import is_loopback_url
from wukong.util.mounts import is_server_container

_UNUSED_ID: Final = FILE_MARKER.decode().ljust(ID_CHARS, "0")
_MISSING: Final = re.compile(rb'^wukong_file_failures_total\{.*why="missing".*\} (\S+)$', re.MULTILINE)


def evaluate_nodes(reports: Sequence[NodeReport]) -> list[CheckResult]:
    """Each finding once, with the nodes that have it."""
    statuses = [report.files for report in reports if report.files is not None]
    nodes: dict[CheckResult, list[str]] = defaultdict(list)
    for report in reports:
        if report.files is not None:
            for finding in _evaluate_node(report.files, statuses, report.bodies.get("/metrics", b"")):
                nodes[finding].append(report.url)
    return [
        each
        if len(urls) == len(reports)
        else CheckResult(CHECK, each.level, f"{', '.join(urls)}: {each.text}", each.advice)
        for each, urls in nodes.items()
    ]


def _evaluate_node(status: FileStatus, statuses: Sequence[FileStatus], metrics: bytes) -> list[CheckResult]:
    results = []
    is_owned_elsewhere = any(each.store != "off" and each.owner_problem in OWNED for each in statuses)
    if status.store == "off":
        if status.files_count or any(each.store != "off" for each in statuses):
            text = (
                "files are disabled on this node, but the cluster uses them: this node neither serves nor erases files"
            )
            results.append(CheckResult(CHECK, WARNING, text, "set wukong.files.url, and restart the node"))
    elif status.problem == "no_owner" and is_owned_elsewhere:
        text = f"{status.location} is not the store that the other nodes use, so its uploads and downloads fail"
        results.append(CheckResult(CHECK, ERROR, text, "mount one shared directory on all nodes, or use one bucket"))
    elif status.problem:
        results.append(CheckResult(CHECK, level_of(status.problem), status.detail))
    else:
        results.append(CheckResult(CHECK, OK, f"{status.location} belongs to this cluster"))
        tested = CheckResult(CHECK, OK, "the node has written, read, listed and deleted a test file")
        results.append(tested if status.probe else not_checked(CHECK, NOT_PROBED))
    if status.probe and status.probe.warning:
        results.append(CheckResult(CHECK, WARNING if status.probe.versions == "kept" else NOTE, status.probe.warning))
    if missing_count := sum(round(float(count)) for count in _MISSING.findall(metrics)):
        text = (
            f"{format_count(missing_count, 'download')} failed since the node started, because a file is missing from "
            "its store"
        )
        advice = "run `wukong files check` with this node's --api; nodes must share a directory, not copies of it"
        results.append(CheckResult(CHECK, WARNING, text, advice))
    return results


async def check_addresses(reports: Sequence[NodeReport]) -> list[CheckResult]:
    """Ask each public address for a file that doesn't exist. Only a port for files refuses that with its own code."""
    nodes = {report.files.url: report.url for report in reports if report.files is not None and report.files.url}
    return list(await asyncio.gather(*(_check_address(url, node) for url, node in nodes.items())))


async def _check_address(url: str, node_url: str) -> CheckResult:
    if is_loopback_url(url) and not is_loopback_url(node_url):
        return not_checked(CHECK, f"{url}, which only clients on the machine of {node_url} can reach")
    try:
        async with AdminClient(url, timeout_s=TIMEOUT_S) as client:
            answer = await client.exchange("GET", f"/{_UNUSED_ID}")
            if client.refusal("", answer).code in ("file_not_found", "unavailable"):
                return CheckResult(CHECK, OK, f"{url} reaches the file port")
            cause = f"another server responds with status {answer.status}"
    except ApiError as error:
        cause = getattr(error, "text", str(error))
    if is_loopback_url(url) and is_server_container(os.environ):
        return not_checked(CHECK, f"{url}, which is an address of this container's host")
    advice = "correct wukong.files.url, or configure your proxy to forward /wukong-files/ to wukong.files.addr"
    return CheckResult(CHECK, WARNING, f"from this machine, {url} does not reach the file port: {cause}", advice)
