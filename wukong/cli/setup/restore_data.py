"""The steps of `wukong setup --restore` that write the server's own files. They run as the server's user."""

import os
import shlex
import shutil
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from wukong.backup.access import LOST_AND_FOUND
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import find_rows
from wukong.backup.restore import Target, restore, restored_formation
from wukong.backup.restore_point import RestorePoint, choose_point
from wukong.channel.schema import row_keys
from wukong.channel.state import State
from wukong.cli.backup.job_directory import JobDirectory
from wukong.cli.backup.new_store import NewStore
from wukong.cli.backup.plan import make_plan
from wukong.cli.backup.shared import ProgressLine, name_files
from wukong.cli.common.output import os_errors_at, warn, with_details
from wukong.cli.setup.child import report_progress
from wukong.cli.setup.plan import Plan
from wukong.cli.setup.restore_refusals import WRITTEN_PROCEDURE, Refusal
from wukong.cli.setup.services import HOME
from wukong.config import Config
from wukong.errors import DataError
from wukong.files.store import OWNER_NAME
from wukong.store import datadir
from wukong.util import paths

_UNFINISHED_NAMES: Final = {"store", "wal", "node.tmp", "lock"}
"""What a killed restore leaves in the data directory, and a server that has then refused to start."""


class _Attempt(msgspec.Struct):
    """Recorded before a run writes data, so that the next run can tell that data from any other."""

    data_dir: str
    cluster: int
    point: str = ""
    is_finished: bool = False
    missing_files: str = ""


class DataRestore:
    """Restores the messages and uploaded files, or continues an earlier run."""

    def __init__(self, plan: Plan, config: Config, backups: Path) -> None:
        self._config, self._backups = config, backups
        self._record = plan.locate(HOME / ".restore.json")
        self.data_dir = plan.locate(config.data_dir)
        self.files_dir = config.files_dir and plan.locate(config.files_dir)

    def check_target(self) -> None:
        self._find_attempt()

    def describe(self) -> tuple[str, str]:
        """Return the identity of the restore point, and the restore plan."""
        attempt = self._find_attempt()
        lineage, point = self._choose_point()
        if attempt.is_finished:
            self._check_earlier_result(attempt, point)
        self._open_store(lineage, point, attempt)
        report_progress("reading later changes")
        return point.identity, make_plan(lineage, point).text + "".join(
            f"{each}\n" for each in lineage.describe_detours()
        )

    def restore(self, identity: str) -> str:
        """Restore the point that the operator has confirmed. Returns a description of the missing uploads, if any."""
        with JobDirectory(self._backups).lock():
            attempt = self._find_attempt()
            if attempt.is_finished:
                self._save(attempt)
                return attempt.missing_files
            lineage, point = self._choose_point()
            if point.identity != identity:
                raise DataError(f"the backups in {self._backups} have just changed; run the command again")
            store, node = self._open_store(lineage, point, attempt), self._config.cluster.node_id
            attempt.point = identity
            self._save(attempt)
            on_progress = ProgressLine("restoring", report_progress, point.rows_bytes)

            def restore_files(states: Sequence[State]) -> None:
                store.fill(on_progress.show_files, states)
                attempt.missing_files = name_files(store.lost_files) if store.lost_files else ""
                self._save(attempt)

            with os_errors_at(self.data_dir):
                self._delete_unfinished()
                formation = restored_formation(attempt.cluster, [node], identity)
                restore(point, Target(node, self.data_dir), formation, on_progress, restore_files)
            attempt.is_finished = True
            self._save(attempt)
            return attempt.missing_files

    def _find_attempt(self) -> _Attempt:
        """Return the earlier attempt that this run continues, or a new one. Refuses any other data."""
        names = set(os.listdir(self.data_dir)) - {LOST_AND_FOUND} if paths.exists(self.data_dir) else set()
        earlier = msgspec.json.decode(self._record.read_bytes(), type=_Attempt) if paths.exists(self._record) else None
        if earlier and earlier.data_dir == str(self.data_dir):
            if not earlier.is_finished and names <= _UNFINISHED_NAMES:
                return earlier
            info = datadir.read_info(self.data_dir) if "node.json" in names else None
            if info and not info.starts and info.formation and info.formation.cluster == earlier.cluster:
                return msgspec.structs.replace(earlier, is_finished=True)
        if names:
            raise Refusal(f"{self.data_dir} already contains data")
        return _Attempt(str(self.data_dir), datadir.random_id())

    def _check_earlier_result(self, attempt: _Attempt, point: RestorePoint) -> None:
        """Refuse the result of a finished attempt, unless it is what this run would restore."""
        info = datadir.read_info(self.data_dir)
        if attempt.point != point.identity:
            difference = "from other backups"
        elif info and info.node_id != self._config.cluster.node_id:
            difference = "for another cluster.nodeId"
        elif self.files_dir and not paths.exists(self.files_dir / OWNER_NAME):
            difference = f"without the uploaded files in {self.files_dir}"
        else:
            return
        refusal = Refusal(f"{self.data_dir} contains data that an earlier run has restored {difference}")
        directories = " and ".join(str(each) for each in (self.data_dir, self.files_dir) if each)
        raise with_details(refusal, f"To restore again, first move {directories} aside")

    def _delete_unfinished(self) -> None:
        for path in (self.data_dir / name for name in _UNFINISHED_NAMES):
            if paths.is_dir(path):
                shutil.rmtree(path)
            path.unlink(missing_ok=True)

    def _save(self, attempt: _Attempt) -> None:
        with os_errors_at(self._record):
            datadir.write_durably(self._record, msgspec.json.encode(attempt))

    def _choose_point(self) -> tuple[Lineage, RestorePoint]:
        if len(Lineage(self._backups).current_histories()) > 1:
            raise Refusal(f"{self._backups} contains two installations, or backups that have diverged")
        on_progress = ProgressLine("checking the backups", report_progress)
        try:
            lineage, point = choose_point(self._backups, None, on_progress)
        except DataError as error:
            error.add_note(f"  This command only restores the newest backup. For another, see {WRITTEN_PROCEDURE}")
            raise
        # The configuration doesn't list the nodes that have joined through cluster.seed.
        if (node_count := len(find_rows(*point.sources[0].rows, [row_keys.NODE]))) > 1:
            raise Refusal(f"the backups are those of a cluster of {node_count} nodes")
        if (files := point.backup.manifest.files) and files.store == "bucket":
            raise Refusal("the uploaded files are in a bucket")
        datadir.check_slot_count(self._config.wukong.slot_count, len(point.sources), "the backup")
        return lineage, point

    def _open_store(self, lineage: Lineage, point: RestorePoint, attempt: _Attempt) -> NewStore:
        try:
            store = NewStore(lineage, point, f"{attempt.cluster:x}", self.files_dir, is_left_out=False, is_alone=True)
            store.check_choice()
        except DataError as error:
            reason = f"{self.files_dir} cannot be used for the uploaded files"
            refusal = Refusal(reason if self.files_dir else "the configuration lacks wukong.files.url")
            raise with_details(refusal, f"`wukong restore` would report: {error}") from None
        return store


def write_settings(config_file: Path, content: bytes, config: Config) -> list[str]:
    """Write the configuration, and next to it the backend's secrets, if there are any. Returns the paths."""
    secrets = {
        "WK_BACKENDTOKEN": config.backend_token,
        "WK_WUKONG_TOKENSECRET": next(iter(config.wukong.token_secrets), ""),
        "WK_WUKONG_WEBHOOKSECRET": config.wukong.webhook_secret,
    }
    variables = "".join(f"{name}={shlex.quote(value)}\n" for name, value in secrets.items() if value)
    files = {config_file: content} | ({config_file.with_name("backend.env"): variables.encode()} if variables else {})
    for path, data in files.items():
        if paths.exists(path) and path.read_bytes() != data:
            warn(f"the previous {path.name} was kept as {path.rename(f'{path}.old-{int(time.time())}')}")
        # This also replaces an identical file, which others may be able to read.
        with os_errors_at(path):
            datadir.write_durably(path, data)
    return list(map(str, files))
