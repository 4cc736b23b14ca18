"""Checks that the systemd service may write into the configured directories.

The doctor runs outside the service's sandbox, so its own permissions don't show that. It reads the unit's files,
because `systemctl show` needs D-Bus for users other than root.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from wukong.cli.doctor.check_result import ERROR, OK, CheckResult, not_checked
from wukong.config import Config
from wukong.util import paths

CHECK: Final = "service"
UNITS_DIRECTORY: Final = Path("/etc/systemd/system")

# See systemd.exec(5).
_WRITABLE_BELOW: Final = {
    "ReadWritePaths": "/",
    "BindPaths": "/",
    "StateDirectory": "/var/lib",
    "LogsDirectory": "/var/log",
    "CacheDirectory": "/var/cache",
    "RuntimeDirectory": "/run",
}
_SETTINGS: Final = (*_WRITABLE_BELOW, "ExecStart", "WorkingDirectory", "ProtectSystem", "ProtectHome", "PrivateTmp")
_HOMES: Final = ("/home", "/root", "/run/user")
_TEMPORARY: Final = ("/tmp", "/var/tmp")
_TRUE: Final = {"1", "yes", "true", "on"}

Settings = dict[str, list[str]]
"""The words of each setting of a unit."""


def check_units(config_path: Path, config: Config) -> list[CheckResult]:
    """Check each service that starts a server with this configuration file."""
    try:
        units = paths.list_dir(UNITS_DIRECTORY, "wukong*.service")
    except OSError as error:
        return [not_checked(CHECK, f"{UNITS_DIRECTORY} cannot be read: {error.strerror}")]
    results = []
    for unit in units:
        try:
            settings = _read_settings(unit)
        except (OSError, ValueError) as error:
            results.append(not_checked(CHECK, f"{unit} cannot be read: {error}"))
            continue
        named = (Path(word.removeprefix("--config=")).resolve() for word in settings["ExecStart"])
        if "serve" in settings["ExecStart"] and config_path.resolve() in named:
            faults = list(_find_faults(unit.name, settings, config))
            results += faults or [CheckResult(CHECK, OK, f"{unit.name} can write to the configured directories")]
    return results


def _read_settings(unit: Path) -> Settings:
    """Read a unit with its drop-ins, as `systemctl edit` writes them. An empty assignment resets a setting."""
    settings: Settings = defaultdict(list)
    for path in (unit, *paths.list_dir(unit.with_name(f"{unit.name}.d"), "*.conf")):
        for line in path.read_text(encoding="utf-8").replace("\\\n", " ").splitlines():
            name, _, value = (part.strip() for part in line.partition("="))
            if name in _SETTINGS:
                settings[name] = [*settings[name], *shlex.split(value.replace("%%", "%"))] if value else []
    return settings


def _find_faults(unit: str, settings: Settings, config: Config) -> Iterator[CheckResult]:
    def has_value(name: str, values: set[str]) -> bool:
        return bool(values.intersection(settings[name][-1:]))

    writable = [Path(base, word.lstrip("-+")) for name, base in _WRITABLE_BELOW.items() for word in settings[name]]
    writable += map(Path, ("/dev", *(_TEMPORARY if has_value("PrivateTmp", _TRUE) else ())))
    for key, directory in config.written_directories().items():
        path = Path("/", *settings["WorkingDirectory"][-1:], directory).resolve()
        if has_value("ProtectHome", _TRUE) and any(map(path.is_relative_to, _HOMES)):
            text = f"{unit} cannot reach {path} ({key}), because ProtectHome hides home directories"
            yield CheckResult(CHECK, ERROR, text, "run `wukong setup` as root, and restart the service")
        elif has_value("ProtectSystem", {"strict"}) and not any(
            path.is_relative_to(each.resolve()) for each in writable
        ):
            advice = f"run `wukong setup` as root, or add ReadWritePaths=-{path} to the unit; then restart the service"
            yield CheckResult(CHECK, ERROR, f"{path} ({key}) is read-only for {unit}", advice)
