"""`wukong restore --data-dir`: creates the data directories of a new cluster from backups."""

import sys
from functools import partial
from pathlib import Path
from typing import Any, Final

import typer

from wukong.backup.lineage import Lineage
from wukong.backup.restore import Target, check_empty, check_ids, restored_formation
from wukong.backup.restore import restore as write
from wukong.backup.restore_point import RestorePoint, choose_point
from wukong.backup.times import format_time
from wukong.cli.backup.new_store import NewStore
from wukong.cli.backup.plan import make_plan
from wukong.cli.backup.shared import read_time, show_progress
from wukong.cli.common.output import EXIT_REFUSED, Result, os_errors_at, print_result
from wukong.errors import DataError
from wukong.store.datadir import random_id
from wukong.util.printable import printable

_REPLACEMENT_STEPS: Final = (
    "Never start the old cluster again.",
    "Repeat the erasures, recalls, bans, logouts and revocations that the restore has undone, and take a full backup.",
)


def restore_nodes(
    path: Path,
    data_dir: list[Path],
    node_id: list[int],
    nodes: str,
    cluster_id: str,
    until: str | None,
    files_dir: Path | None,
    *,
    is_without_files: bool,
    is_dry_run: bool,
    as_json: bool,
) -> Result:
    """Restore some or all nodes of a new cluster. The arguments are the command's options."""
    if data_dir and len(data_dir) != len(node_id):
        raise typer.BadParameter("specify one --node-id per --data-dir")
    try:
        members = [int(member) for member in nodes.split(",")] if nodes else node_id
        cluster = int(cluster_id, 16) if cluster_id else random_id()
        check_ids(cluster, members)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from None
    if not set(node_id) <= set(members):
        raise typer.BadParameter("--nodes must include every id that you pass with --node-id")
    if set(node_id) != set(members) and not cluster_id:
        raise typer.BadParameter(
            "--cluster-id is required when this run restores only some of --nodes; choose a new id, and pass the same "
            "id to each run"
        )
    time = None if until is None else read_time("--until", until)
    if time and nodes and not time.has_zone:
        raise typer.BadParameter(
            "with --nodes, --until needs a time zone, so that all machines restore to the same moment. For this "
            f'machine\'s time zone, pass --until "{format_time(time.ms)}"'
        )
    for directory in data_dir:
        check_empty(directory)
        if files_dir and files_dir.resolve().is_relative_to(directory.resolve()):
            raise typer.BadParameter("--files-dir must not be within --data-dir; choose a separate directory")
    with show_progress("checking the backups") as on_progress:
        lineage, point = choose_point(path, time, on_progress)
    if cluster_id:
        _check_cluster_id(lineage, cluster, point)
    store = NewStore(lineage, point, f"{cluster:x}", files_dir, is_left_out=is_without_files, is_alone=not cluster_id)
    if not is_dry_run:
        store.check_choice()
    plan = make_plan(lineage, point, lists_all=is_dry_run and as_json)
    text = (f"--until was read as {time.description}.\n" if time else "") + plan.text + store.plan()
    text += "".join(f"{printable(line)}\n" for line in lineage.describe_detours())
    value = {
        "from": str(point.backup.path),
        "at_ms": point.at_ms,
        "slot_count": len(point.sources),
        "plan": plan.value,
        "damaged": lineage.faults(),
        "dry_run": is_dry_run,
    }
    if is_dry_run:
        return Result(value, text)
    if as_json:
        sys.stderr.write(text)
    else:
        print_result(Result(None, text), as_json=False)
    formation = restored_formation(cluster, members, point.identity)
    created: list[dict[str, Any]] = []
    for node, directory in zip(node_id, data_dir, strict=True):
        with show_progress(f"restoring node {node}", point.rows_bytes) as on_progress, os_errors_at(directory):
            fill = None if created else partial(store.fill, on_progress.show_files)
            write(point, Target(node, directory), formation, on_progress, fill)
        created.append({"node": node, "data_dir": str(directory), "disk": f"{dict(formation.members)[node]:x}"})
    value |= {"cluster": f"{cluster:x}", "nodes": created, "files": store.to_json()}
    lines = [_describe_cluster(cluster, members, created), *store.describe(), ""]
    lines.append(
        "If this is a rehearsal, delete the restored directories when you are done, because they contain your users' "
        f"messages. Do not back up the rehearsal into {lineage.directory} or into your restic repository."
    )
    steps = [*_REPLACEMENT_STEPS, *store.list_replacement_steps()]
    lines += ["If the new cluster replaces the old one:", *(f"  - {each}" for each in steps)]
    return Result(value, "\n".join(lines), EXIT_REFUSED if store.lost_files else 0)


def _check_cluster_id(lineage: Lineage, cluster: int, point: RestorePoint) -> None:
    """Refuse the id of a cluster with another history, because the nodes of the two could connect to each other."""
    for branch in lineage.branches:
        if branch.cluster == f"{cluster:x}" and (
            branch.cluster != point.branch.cluster or branch.end != point.positions
        ):
            raise DataError(
                f"--cluster-id {cluster:x} is already used by the cluster that was backed up in {branch.newest.path}; "
                "choose a new id. To add a node to that cluster instead, start the node with an empty data directory"
            )


def _describe_cluster(cluster: int, members: list[int], created: list[dict[str, Any]]) -> str:
    lines = ["", *(f"Restored node {each['node']}: {each['data_dir']}" for each in created)]
    lines += [
        f"The new cluster is {cluster:x}, of node{'s' * (len(members) > 1)} {', '.join(map(str, members))}.",
        "Start with dataDir and cluster.nodeId as above"
        + (", and with all nodes in initNodes." if len(members) > 1 else "."),
    ]
    return "\n".join(lines)
