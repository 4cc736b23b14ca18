"""Writes the support archive: results, configuration, API responses and log, without secrets or user data.

It is a tar.gz of small files. All content goes through a Redactor, and no file of the data directory is included.
"""

import importlib.metadata
import io
import os
import platform
import sys
import tarfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from wukong import __version__
from wukong.cli.doctor.check_result import CheckResult
from wukong.cli.doctor.cluster import NodeReport
from wukong.cli.doctor.redact import Redactor
from wukong.config import Config, masked_settings

LOG_TAIL_BYTES: Final = 1024 * 1024
"""Only the end of the log is included."""
_FOLDER: Final = "wukong-doctor"
_ROUTES: Final = {
    "/health": "health.json",
    "/cluster/status": "status.json",
    "/varz": "varz.json",
    "/metrics": "metrics.txt",
    "/file/status": "files.json",
}

_README: Final = """\
Collected by `wukong doctor --bundle`. Passwords, tokens and secrets of the configuration are replaced by ***;
messages, members and uids are not collected, but log.txt may contain some. Check the content before you pass it on.

findings.json  results of all checks
config.json    the effective configuration, including defaults
versions.json  of wukong, Python, the system, and the packages that are installed
api-N/         API responses of a node: health, status, varz, metrics, files; url.txt has its address
log.txt        the end of the log that was given with --log
"""


def collect_files(
    findings: Sequence[CheckResult],
    config: Config | None,
    reports: Sequence[NodeReport],
    log_tail: str | None,
    redactor: Redactor,
) -> dict[str, bytes]:
    """Return the files of the support archive by name, with secrets redacted."""
    files: dict[str, bytes] = {
        "README.txt": _README.encode(),
        "findings.json": _json(redactor.redact_value(msgspec.to_builtins(list(findings)))),
        "versions.json": _json(redactor.redact_value(versions())),
    }
    if config is not None:
        files["config.json"] = _json(redactor.redact_value(msgspec.to_builtins(masked_settings(config), enc_hook=str)))
    for number, report in enumerate(reports, 1):
        files[f"api-{number}/url.txt"] = f"{redactor.redact_log(report.url)}\n".encode()
        for route, body in report.bodies.items():
            files[f"api-{number}/{_ROUTES[route]}"] = _redacted(body, redactor)
    if log_tail is not None:
        files["log.txt"] = redactor.redact_log(log_tail).encode()
    return files


def _redacted(body: bytes, redactor: Redactor) -> bytes:
    try:
        return _json(redactor.redact_value(msgspec.json.decode(body)))
    except msgspec.DecodeError:
        return redactor.redact(body.decode(errors="replace")).encode()


def _json(value: object) -> bytes:
    return msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n"


def versions() -> Mapping[str, object]:
    """Return the versions of Wukong, Python, the system and all installed packages."""
    return {
        "wukong": __version__,
        "python": sys.version,
        "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        "cpus": os.cpu_count(),
        "packages": {package.name: package.version for package in importlib.metadata.distributions()},
        "made_at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
    }


def read_log_tail(path: Path) -> str:
    """Read the last LOG_TAIL_BYTES of a log, starting with a complete line. Raises OSError."""
    with path.open("rb") as file:
        start = max(0, file.seek(0, os.SEEK_END) - LOG_TAIL_BYTES)
        file.seek(start)
        text = file.read(LOG_TAIL_BYTES).decode(errors="replace")
    return text.partition("\n")[2] if start else text


def write_archive(path: Path, files: Mapping[str, bytes]) -> None:
    """Write the support archive as a tar.gz that only this user can read. Raises OSError, also if the file exists."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "wb") as file, tarfile.open(fileobj=file, mode="w:gz") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"{_FOLDER}/{name}")
            entry.size, entry.mode, entry.mtime = len(content), 0o600, int(time.time())
            archive.addfile(entry, io.BytesIO(content))
