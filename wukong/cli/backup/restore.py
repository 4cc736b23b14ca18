"""`wukong restore`: its options, and the choice between a new cluster and messages for a running one."""

import asyncio
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from wukong.cli.backup.shared import BackupPath, read_time
from wukong.cli.common import options
from wukong.cli.common.command import command
from wukong.cli.common.output import Result, warn
from wukong.cli.common.progress import progress
from wukong.constants import GROUP

DEFAULT_NODE = 1_001


@command
def restore(
    path: BackupPath,
    as_json: bool,
    data_dir: Annotated[
        list[Path],
        typer.Option(
            "--data-dir",
            help="Empty directory that becomes the node's dataDir. Repeat the option for each node.",
            metavar="DIR",
            parser=options.path,
        ),
    ] = [],  # noqa: B006
    node_id: Annotated[
        list[int],
        typer.Option("--node-id", help="The node's cluster.nodeId. Specify one for each --data-dir.", metavar="ID"),
    ] = [DEFAULT_NODE],  # noqa: B006
    nodes: Annotated[
        str | None,
        typer.Option(
            "--nodes",
            help="The ids of all nodes of the new cluster, such as 1,2,3, if this command restores only some.",
            metavar="IDS",
        ),
    ] = None,
    files_dir: Annotated[
        Path | None,
        typer.Option(
            "--files-dir",
            help="Empty directory for the uploaded files (wukong.files.dir). Several machines can restore into it.",
            metavar="DIR",
            parser=options.path,
        ),
    ] = None,
    without_files: Annotated[
        bool,
        typer.Option(
            "--without-files",
            help="Do not restore uploaded files, because the new cluster will adopt the existing directory.",
        ),
    ] = False,
    until: Annotated[
        str | None,
        typer.Option(
            "--until",
            help='Restore the cluster as it was at this time, such as "2026-03-01 14:05:30 UTC". A time without a '
            "zone is local time.",
            metavar="TIME",
        ),
    ] = None,
    cluster_id: Annotated[
        str,
        typer.Option(
            "--cluster-id",
            help="Hexadecimal id of the new cluster. Use the same id on every machine of one restore.",
            metavar="HEX",
        ),
    ] = "",
    channel: Annotated[
        str | None,
        typer.Option(
            "--channel",
            help="Restore only this channel's messages, into the running cluster at --api. For a one-to-one chat, "
            "write alice@bob. Without --deleted-since, this also undoes erasures.",
            metavar="CHANNEL",
        ),
    ] = None,
    kind: Annotated[int, options.channel_type_option("group with --channel, otherwise all types")] = 0,
    deleted_since: Annotated[
        str | None,
        typer.Option(
            "--deleted-since",
            help="Restore the messages that retention has deleted since this time, into the running cluster at --api.",
            metavar="TIME",
        ),
    ] = None,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run", help="Show the plan without restoring anything. With --deleted-since, count the messages."
        ),
    ] = False,
    unverified: Annotated[
        bool,
        typer.Option(
            "--unverified",
            help="With --deleted-since, also restore messages whose latest edits or erasures may be missing from "
            "the backups.",
        ),
    ] = False,
    files_from: Annotated[
        Path | None,
        typer.Option(
            "--files-from",
            help="With --channel or --deleted-since, another backup directory that contains the messages' files.",
            metavar="DIR",
            parser=options.path,
        ),
    ] = None,
    api: options.Api = options.DEFAULT_API,
    token: options.Token = "",
) -> Result:
    """Restore a backup as a new server or cluster, or restore deleted messages into a running cluster.

    A new cluster can have any number of nodes, and each node needs an empty data directory.

    Example: wukong restore /backups --data-dir /data --node-id 1001

    To include the uploaded files: wukong restore /backups --data-dir /data --files-dir /files

    To show only the plan: wukong restore /backups --dry-run

    To restore a point in time: wukong restore /backups --data-dir /data --until "2026-03-01 14:05:30 UTC"

    For three nodes: wukong restore /backups --data-dir a --node-id 1 --data-dir b --node-id 2 --data-dir c --node-id 3

    On each of three machines: wukong restore /backups --data-dir /data --node-id 1 --nodes 1,2,3 --cluster-id 5eed

    To restore the deleted messages of one channel: wukong restore /backups --channel lunch --type group

    To undo a wrong retention policy: wukong restore /backups --deleted-since "2026-03-01 14:00 UTC" --dry-run
    """
    is_for_running_cluster = bool(channel or deleted_since is not None)
    if until is not None and not data_dir and (is_for_running_cluster or not dry_run):
        raise typer.BadParameter("--until needs --data-dir, because restoring to an earlier time creates a new cluster")
    if (unverified or (dry_run and channel)) and deleted_since is None:
        raise typer.BadParameter(
            "--deleted-since is required when you use --unverified, or --dry-run together with --channel"
        )
    if channel == "" and not data_dir:
        # An unset variable in a script must not select all channels.
        raise typer.BadParameter("--channel is empty; specify a channel id")
    if nodes == "" and len(data_dir) == 1:
        # With an unset variable in a script, each machine would get a cluster of its own.
        warn("--nodes is empty, so this restores a single node. For a cluster, list the ids of all its nodes")
    if data_dir if is_for_running_cluster else not (data_dir or dry_run):
        raise typer.BadParameter(
            "specify either --data-dir to restore a new node, or --channel or --deleted-since to restore messages "
            "into a running cluster"
        )
    if (files_dir and without_files) or (is_for_running_cluster and (files_dir or without_files)):
        raise typer.BadParameter(
            "--files-dir and --without-files each require --data-dir, and cannot be combined with each other"
        )
    if files_from and not is_for_running_cluster:
        raise typer.BadParameter("--files-from needs --channel or --deleted-since")
    if not is_for_running_cluster:
        from wukong.cli.backup.new_cluster import restore_nodes

        return restore_nodes(
            path,
            data_dir,
            node_id,
            nodes or "",
            cluster_id,
            until,
            files_dir,
            is_without_files=without_files,
            is_dry_run=dry_run,
            as_json=as_json,
        )
    from wukong.cli.backup.channel import restore_channel
    from wukong.cli.backup.restore_client import run_restore
    from wukong.cli.backup.undelete import restore_deleted

    kind = kind or (GROUP if channel else 0)
    work = partial(restore_channel)
    if deleted_since is not None:
        since = read_time("--deleted-since", deleted_since)
        work = partial(restore_deleted, since=since, is_dry_run=dry_run, with_unverified=unverified)
    with progress(is_verbose=deleted_since is not None) as update:
        work = partial(work, path=path, channel_id=channel or "", kind=kind, progress=update, files_from=files_from)
        return asyncio.run(run_restore(options.parse_api_urls(api), token, work))
