"""Exports a stopped node of WuKongIM v3 with the read-only queries of its tool `wkcli`, in the layout of v3's export.

`wkcli db export` rejects every node of v3.4.6. The queries cannot read edits, streams or tokens per device id.
"""

import hashlib
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final

import msgspec

from wukong.cli.imports import v3_files as files
from wukong.cli.imports.transfer import ImportProgress
from wukong.util import paths
from wukong.util.printable import printable

PAGE_ROWS: Final = 10_000
# wkcli keeps a whole page in memory, and a payload can have a megabyte.
PAGE_MESSAGES: Final = 500
# wkcli silently omits the rows of hash slots beyond its count, so it gets the highest possible count.
_ALL_HASH_SLOTS: Final = 65_535
_PROGRESS_ROWS: Final = 1_000
_ERROR_BYTES: Final = 4_096

_KINDS_BY_TABLE: Final = {
    "meta.user": "meta.users",
    "meta.device": "meta.devices",
    "meta.channel": "meta.channels",
    "meta.subscriber": "meta.subscribers",
    "meta.user_channel_membership": "meta.user_channel_memberships",
    "meta.user_cmd_channel_membership": "meta.user_cmd_channel_memberships",
    "meta.plugin_binding": "meta.plugin_bindings",
    "meta.agent_group_policy": "meta.agent_group_policies",
    "meta.agent_group_member": "meta.agent_group_members",
    "meta.channel_runtime_meta": files.FLOORS,
    "message.channels": "message.channels",
}
# The other tables of v3.4.6. They are internal, or the report and the manual say what happens to their data.
_OTHER_TABLES: Final = re.compile(
    r"message\.message|meta\.(channel_latest|(channel|hashslot)_migration|device_credential|person_directory_task"
    r"|message_(event|update)\w*|mqtt_\w+)"
)
_RENAMED: Final = {"payload": "payload_b64", "publication_metadata": "publication_metadata_b64"}
_DERIVED: Final = ("payload_hash", "payload_size")
# A query is one line without escapes. U+FFFD stands for bytes that are not UTF-8.
_UNQUOTABLE: Final = re.compile("['\n\ufffd]")
# wkcli prints nothing for a failed query. This one follows each, so that some output ends the wait.
_FOLLOWING_QUERY: Final = "describe message.channels"

type Fields = dict[str, Any]  # any: JSON


class _Tool:
    """A running `wkcli db repl`."""

    def __init__(self, process: subprocess.Popen[bytes], errors: IO[bytes], data_dir: str) -> None:
        assert process.stdin and process.stdout
        self._process, self._input, self._output = process, process.stdin, process.stdout
        self._errors, self._data_dir = errors, data_dir

    def list_tables(self) -> set[str]:
        self._send("show tables")
        rows: list[Fields] = []
        while isinstance(row := self._read(), dict):
            rows.append(row)
        return {str(row.get("table")) for row in rows}

    def select(self, source: str, limit: int) -> Iterator[Fields]:
        """Yield the rows of all pages. `source` is a table, with a condition if needed."""
        cursor = ""
        while True:
            self._send(f"select * from {source} limit {limit}{cursor}\n{_FOLLOWING_QUERY}")
            count = 0
            while isinstance(line := self._read(), dict) and "column" not in line:
                count += 1
                yield line
            if isinstance(line, dict):
                raise self._failure(f"the query of {printable(source)} failed")
            if line.returned_rows != count or (line.has_more and not line.next_cursor):
                raise self._failure(f"a page of {printable(source)} has {count:,} of {line.returned_rows:,} rows")
            while isinstance(self._read(), dict):
                pass
            if not line.has_more:
                return
            cursor = f" cursor '{line.next_cursor}'"

    def finish(self) -> None:
        self._input.close()
        if status := self._process.wait():
            raise self._failure(f"wkcli ended with status {status}")

    def _send(self, text: str) -> None:
        # If wkcli has ended, the next read reports that.
        with suppress(BrokenPipeError):
            os.write(self._input.fileno(), f"{text}\n".encode())

    def _read(self) -> Fields | files.PageEnd:
        line = self._output.readline()
        if not line.endswith(b"\n"):
            raise self._failure("wkcli ended early")
        try:
            return files.decode_query_line(line)
        except msgspec.MsgspecError, UnicodeDecodeError:
            raise self._failure("wkcli printed a line that is neither a row nor the end of a page") from None

    def _failure(self, what: str) -> ValueError:
        self._input.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(1)
        self._errors.seek(max(0, self._errors.seek(0, os.SEEK_END) - _ERROR_BYTES))
        last_line = self._errors.read().decode(errors="replace").strip().rpartition("\n")[2]
        message = f' Its last message was "{printable(last_line)}".' if last_line else ""
        return ValueError(
            f"nothing was exported, because {what}.{message} Check that the v3 node is stopped, that {self._data_dir} "
            "is its node.data_dir, and that wkcli is from the same release and runs as the directory's owner"
        )


@contextmanager
def _run_tool(wkcli: str, data_dir: str) -> Iterator[_Tool]:
    options = "db", "--data-dir", data_dir, "--hash-slot-count", str(_ALL_HASH_SLOTS), "--format", "jsonl", "repl"
    command = [*shlex.split(wkcli), *options]
    with tempfile.TemporaryFile("a+b") as errors:
        try:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        except OSError as error:
            raise ValueError(
                f"cannot run {command[0]}: {error.strerror}. Set --wkcli to the path of v3's tool wkcli"
            ) from None
        with process:
            try:
                tool = _Tool(process, errors, data_dir)
                yield tool
                tool.finish()
            finally:
                process.kill()


def export_node(
    wkcli: str, data_dir: str, output: Path, hash_slot_count: int, progress: ImportProgress
) -> dict[str, int]:
    """Write the export of one node, and return the number of rows by kind.

    wkcli: the command that starts the tool, which may be on another machine. Raises ValueError, and leaves no files,
    if anything fails."""
    if paths.list_dir(output):
        raise ValueError(f"{output} is not empty. Delete it, or choose another directory for --output")
    output.mkdir(parents=True, exist_ok=True)
    # The export has tokens in plain text.
    output.chmod(0o700)
    try:
        with _run_tool(wkcli, data_dir) as tool:
            manifest = _write_tables(tool, output, hash_slot_count, progress)
        (output / files.MANIFEST).write_bytes(msgspec.json.format(msgspec.json.encode(manifest)))
    except BaseException:
        for folder in ("meta", "message"):
            shutil.rmtree(output / folder, ignore_errors=True)
        raise
    return {file.kind: file.rows for file in manifest.files}


def count_unqueried(output: Path) -> int:
    """The number of an export's channels whose messages it lacks."""
    (logs,) = (file for file in files.Export(output).files if file.kind == "message.channels")
    with (output / logs.path).open("rb") as lines:
        return sum(msgspec.json.decode(line, type=files.LogName).is_unqueried for line in lines)


def _write_tables(tool: _Tool, output: Path, hash_slot_count: int, progress: ImportProgress) -> files.Manifest:
    tables, written = tool.list_tables(), {}
    for table, kind in _KINDS_BY_TABLE.items():
        # A release without agent groups lacks their tables. The query of any other missing table fails.
        if table in tables or "agent_group" not in table:
            progress.start_stage(f"reading {table}", None)
            rows = _check_order(tool.select(table, PAGE_ROWS), kind, hash_slot_count)
            written[kind] = _write_file(output, kind, _mark_unqueried(rows), progress)
    logs = written["message.channels"]
    progress.start_stage("reading channels", logs.rows)
    messages = _write_file(output, "message.messages", _select_messages(tool, output / logs.path, progress))
    unknown = sorted(table for table in tables - _KINDS_BY_TABLE.keys() if not _OTHER_TABLES.fullmatch(table))
    return files.Manifest(*files.FORMAT, hash_slot_count, [*written.values(), messages], True, unknown)


def _check_order(rows: Iterable[Fields], kind: str, hash_slot_count: int) -> Iterator[Fields]:
    """Pass on the rows, and verify the number of hash slots: wkcli returns rows in the order of their slots."""
    row_type, previous = files.KINDS[kind], 0
    for row in rows:
        slot = files.hash_slot_of(row, row_type, hash_slot_count) if row_type else None
        if slot is not None:
            if slot < previous:
                raise ValueError(
                    f"nothing was exported, because this node does not have {hash_slot_count} hash slots. Set "
                    "--hash-slot-count to cluster.hash_slot_count in v3's configuration"
                )
            previous = slot
        yield row


def _mark_unqueried(rows: Iterable[Fields]) -> Iterator[Fields]:
    return (row | {"is_unqueried": True} if _UNQUOTABLE.search(row.get("channel_key", "")) else row for row in rows)


def _select_messages(tool: _Tool, logs: Path, progress: ImportProgress) -> Iterator[Fields]:
    with logs.open("rb") as lines:
        for line in lines:
            log, count = msgspec.json.decode(line, type=files.LogName), 0
            source = f"message.message where channel_key='{log.channel_key}'"
            for count, row in enumerate(() if log.is_unqueried else tool.select(source, PAGE_MESSAGES), 1):
                yield {_RENAMED.get(name, name): value for name, value in row.items() if name not in _DERIVED}
                if count % _PROGRESS_ROWS == 0:
                    progress.add_messages(_PROGRESS_ROWS)
            progress.add_messages(count % _PROGRESS_ROWS)
            progress.advance()


def _write_file(output: Path, kind: str, rows: Iterable[Fields], progress: ImportProgress | None = None) -> files.File:
    name, count, digest = f"{kind.replace('.', '/')}.jsonl", 0, hashlib.sha256()
    (output / name).parent.mkdir(exist_ok=True)
    with (output / name).open("wb") as file:
        for count, row in enumerate(rows, 1):
            line = msgspec.json.encode(row) + b"\n"
            file.write(line)
            digest.update(line)
            if progress and count % _PROGRESS_ROWS == 0:
                progress.advance(_PROGRESS_ROWS)
    return files.File(name, kind, count, digest.hexdigest())
