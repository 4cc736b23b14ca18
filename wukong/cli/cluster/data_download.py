"""Downloads the database and search index of a running node into a new node's data directory."""

import asyncio
import shutil
import time
from contextlib import aclosing
from http import HTTPStatus
from pathlib import Path
from typing import Final

from wukong import __version__
from wukong.backup import data_copy
from wukong.backup.data_copy import CopyStart
from wukong.backup.room import server_room_bytes
from wukong.cli.backup.owner import give_to_owner, switch_to_owner
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.common.backup_session import START_TIMEOUT_S, release
from wukong.cli.common.frames import read_frames
from wukong.cli.common.output import Result, interruptible, os_errors_at, warn
from wukong.cli.common.progress import ProgressCallback, progress
from wukong.cli.container.storage import nearest_existing
from wukong.client.errors import ApiRefused
from wukong.config import Config
from wukong.errors import DataError, ProtocolError
from wukong.search.index_files import is_index_intact
from wukong.store.datadir import check_slot_count
from wukong.store.disk_usage import read_disk_usage
from wukong.store.own_files import SEARCH_FOLDER
from wukong.util import paths
from wukong.util.metrics import format_bytes

_WITHOUT_COPY: Final = "or start the new node with an empty data directory"


async def copy_from_node(config: Config, urls: list[str], token: str) -> Result:
    """Fill the data directory of a configuration. Leaves it empty if that fails."""
    started, directory, node_id = time.monotonic(), config.data_dir.absolute(), config.cluster.node_id
    owned = nearest_existing(directory)
    top = directory if owned == directory else owned / directory.relative_to(owned).parts[0]
    switch_to_owner(owned)
    with os_errors_at(directory), data_copy.filling(directory), progress() as update:
        give_to_owner(top, like=owned)
        async with FailoverClient(urls, token) as admin:
            start = await _begin(admin, config)
            try:
                _check_fit(start, config)
                _warn_of_likely_mistakes(start, config)
                await _download(admin, start, directory, update)
            finally:
                await release(admin.nodes[0], start.backup)
        with interruptible():
            rows_count, has_index = _check_copy(start, directory, update)
            update("writing to disk")
            data_copy.complete(directory, node_id, start)
        give_to_owner(top, like=owned)
    source, size_bytes, seconds = start.backup.node, sum(start.files.values()), time.monotonic() - started
    text = f"Copied {format_bytes(size_bytes)} from node {source} to {directory} in {seconds:.1f} s."
    value = {"node": node_id, "source": source, "data_dir": str(directory), "bytes": size_bytes, "rows": rows_count}
    value |= {"search_index": has_index, "seconds": round(seconds, 3)}
    return Result(value, f"{text}\nStart node {node_id} now.")


async def _begin(admin: FailoverClient, config: Config) -> CopyStart:
    admin.timeout_s = START_TIMEOUT_S
    try:
        return await admin.ask(CopyStart, "POST", "/backup/data/begin", body={"search": config.wukong.search_on})
    except ApiRefused as refusal:
        if refusal.http_status != HTTPStatus.NOT_FOUND:
            raise
        raise DataError(
            f"{admin.nodes[0].base_url} is not the API of a node with version {__version__}. Check --api, and install "
            f"the same version on both nodes, {_WITHOUT_COPY}"
        ) from None


def _check_fit(start: CopyStart, config: Config) -> None:
    """Raise unless the new node can use and hold the offered files."""
    backup, directory = start.backup, config.data_dir
    if backup.version != __version__:
        raise DataError(
            f"node {backup.node} runs version {backup.version}, but this is {__version__}. Install the same version "
            f"on both nodes, {_WITHOUT_COPY}"
        )
    if backup.node == config.cluster.node_id:
        raise DataError(
            f"the configuration has cluster.nodeId {backup.node}, which is the id of the node at --api. Give the new "
            "node its own id"
        )
    check_slot_count(config.wukong.slot_count, len(backup.slots), "the cluster")
    if not all(map(data_copy.is_copied_name, start.files)):
        raise ProtocolError(f"node {backup.node} has offered a file that does not belong in a data directory")
    usage, size_bytes = read_disk_usage(directory), sum(start.files.values())
    if usage.total_bytes and usage.free_bytes < size_bytes + (room_bytes := server_room_bytes(usage.total_bytes)):
        raise DataError(
            f"the disk of {directory} has {format_bytes(usage.free_bytes)} free, but the copy needs "
            f"{format_bytes(size_bytes)}, and the node {format_bytes(room_bytes)} more. Enlarge that disk"
        )


def _warn_of_likely_mistakes(start: CopyStart, config: Config) -> None:
    """Warn while the operator can still interrupt the copy."""
    node_id, source = config.cluster.node_id, start.backup.node
    if any(node == node_id for node, _, _ in start.members[0]):
        warn(
            f"node {node_id} is already a member of the cluster, so this copy is for replacing its disk. To add a node "
            "instead, press Ctrl-C, and set an unused cluster.nodeId"
        )
    if config.wukong.search_on and not any(name.startswith(SEARCH_FOLDER) for name in start.files):
        warn(f"node {source} offers no search index, so node {node_id} will build one after its first search")


async def _download(admin: FailoverClient, start: CopyStart, directory: Path, update: ProgressCallback) -> None:
    done_bytes, total_bytes = 0, sum(start.files.values())
    for name, size_bytes in start.files.items():
        (directory / name).parent.mkdir(mode=0o700, exist_ok=True)
        body = {"id": start.backup.id, "name": name, "offset": 0}
        with (directory / name).open("wb") as file:
            async with aclosing(read_frames(admin, "/backup/data/file", body)) as frames:
                async for data in frames:
                    if file.tell() + len(data) > size_bytes:
                        raise ProtocolError(f"node {start.backup.node} has sent too much of {name}")
                    done_bytes += await asyncio.to_thread(file.write, data)
                    body["offset"] = file.tell()
                    percent = 100 * done_bytes // total_bytes
                    update(f"copying {format_bytes(total_bytes)}: {percent}%", done_bytes, total_bytes)
            if file.tell() < size_bytes:
                raise ProtocolError(f"node {start.backup.node} has sent only a part of {name}")


def _check_copy(start: CopyStart, directory: Path, update: ProgressCallback) -> tuple[int, bool]:
    """Fail for damaged rows, and delete a damaged index. Returns the number of rows, and whether there is an index."""
    index = directory / SEARCH_FOLDER
    rows_count = data_copy.check_rows(
        directory, start.backup, lambda count: update(f"checking the database: {count // 1_000_000} million rows")
    )
    if paths.exists(index):
        update("checking the search index")
        if not is_index_intact(index):
            shutil.rmtree(index)
            warn(
                f"the search index of node {start.backup.node} is damaged, so the new node will build one. Also "
                f"stop node {start.backup.node}, delete the folder {SEARCH_FOLDER} in its data directory, and start it"
            )
    return rows_count, paths.exists(index)
