"""The systemd units of the server and the backup job, and the job's settings."""

import re
import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from wukong.cli.backup.saved_settings import CONFIG_VARIABLE
from wukong.cli.setup.plan import Plan
from wukong.cli.setup.template import render
from wukong.config import Config
from wukong.errors import WukongError
from wukong.util import paths

HOME: Final = Path("/var/lib/wukong")
"""Home of the server's user, and the service's StateDirectory."""
SERVER_UNIT: Final = Path("/etc/systemd/system/wukong.service")
BACKUP_UNIT: Final = SERVER_UNIT.with_name("wukong-backup.service")
BACKUP_TIMER: Final = SERVER_UNIT.with_name("wukong-backup.timer")
BACKUP_SETTINGS: Final = Path("/etc/wukong/backup.env")
DEFAULT_BACKUPS: Final = Path("/backups")
_PYTHON: Final = Path("/opt/wukong/bin/python")
_HOMES: Final = frozenset({"/home", "/root", "/run/user"})
"""The directories that ProtectHome hides."""
_FIRST_UNPRIVILEGED_PORT: Final = 1_024
_LOCAL_URL: Final = r"""=["']?http://(127\.[\d.]+|localhost|\[::1\]):\d+/?["']?\s*$"""


def check_python(plan: Plan) -> None:
    """Refuse a venv whose Python is in a home directory, where uv installs it by default. Raises WukongError."""
    link = plan.locate(_PYTHON)
    if paths.is_symlink(link) and any(map((python := link.resolve()).is_relative_to, _HOMES)):
        raise WukongError(
            f"the Python of {link.parents[1]} is in a home directory, which the services cannot read: {python}. Set "
            "UV_PYTHON_INSTALL_DIR, and create the virtual environment again, as in docs/install.md#install-the-command"
        )


def server_directories(config: Config) -> dict[str, Path]:
    """Return the directories outside HOME to which the server writes, by key, without those inside another."""
    # Operators can install plugins into rootDir at any time. The directory of their socket belongs to others too.
    named = config.written_directories() | {"rootDir": _check_path("rootDir", config.root_dir)}
    checked = {key: _check_path(key, path) for key, path in named.items() if key != "plugin.socketPath"}
    found: dict[str, Path] = {}
    for key, path in sorted(checked.items(), key=lambda item: item[1]):
        if not any(map(path.is_relative_to, (HOME, *found.values()))):
            found[key] = path
    return found


def render_server_unit(config: Config, config_file: Path) -> str:
    directories = server_directories(config)
    # The server starts without its files, but not without the others.
    writable = [_quote(f"-{path}" if key == "wukong.files.dir" else path) for key, path in directories.items()]
    if socket := config.plugin.socket_path:
        writable.append(_quote(f"-{_check_path('plugin.socketPath', Path(socket)).parent}"))
    has_low_port = any(0 < address.port < _FIRST_UNPRIVILEGED_PORT for address in config.listeners().values())
    return render(
        SERVER_UNIT.name,
        config=_quote(_check_path("--config", config_file)).replace("$", "$$"),
        data_dir=_quote(_check_path("dataDir", config.data_dir)),
        writable=" ".join(writable),
        capability="CAP_NET_BIND_SERVICE" if has_low_port else "",
        **_sandbox_showing([config_file, *directories.values()]),
    )


def render_backup_unit(backups: Path, config_file: Path = HOME / "wk.yaml") -> str:
    _check_path("--backups", backups)
    # The shell's script is in single quotes, so its argument needs double ones. systemd halves each backslash.
    in_shell = re.sub(r"[$`]", r"\\\\\g<0>", _quote(backups)).replace("$", "$$")
    sandbox = _sandbox_showing([backups, config_file])
    return render(BACKUP_UNIT.name, backups=_quote(backups), backups_in_shell=in_shell, **sandbox)


def find_config_file(plan: Plan) -> Path:
    """Return the configuration of the installed service, or the default."""
    return _find_argument(plan, SERVER_UNIT, r"(?:--config|-c)[ =]", "--config") or HOME / "wk.yaml"


def find_backups(plan: Plan) -> Path:
    """Return the directory of the installed backup job, or the default."""
    return _find_argument(plan, BACKUP_UNIT, "wukong-backup ", "--backups") or DEFAULT_BACKUPS


def _find_argument(plan: Plan, unit: Path, before: str, option: str) -> Path | None:
    """Return the path that follows a pattern in a unit's command; None if the unit is not installed."""
    if not (text := plan.read(unit)):
        return None
    found = re.search(rf"""^ExecStart=.*[ /]{before}("/[^"]*"|/[^\s']*)""", text, re.MULTILINE)
    if found is None:
        raise ValueError(
            f"{plan.locate(unit)} has a custom ExecStart command, so `wukong setup` cannot detect the path for "
            f"{option}; specify {option}"
        )
    return Path(found[1].strip('"').replace("\\", "").replace("$$", "$").replace("%%", "%"))


def with_unix_line_ends(text: str) -> str:
    """A shell would read the line endings and the byte order mark of a Windows editor as part of the settings."""
    return re.sub(r"\r+$", "", text.removeprefix("\ufeff"), flags=re.MULTILINE)


def update_backup_settings(config: Config, config_file: Path, old: str) -> str:
    """Return the job's settings with the present token and local port. Other lines stay, such as a cluster's URLs."""
    lines = re.findall(r".*\n|.+", with_unix_line_ends(old))
    saved_config = f"{CONFIG_VARIABLE}={shlex.quote(str(config_file))}\n"
    # An existing site has to opt in, because its repository then contains live secrets.
    if not lines:
        lines.append(saved_config)
    for number in _find_assignments(lines, CONFIG_VARIABLE)[-1:]:
        if not any(_assigns(lines[number], f"{CONFIG_VARIABLE}={value}") for value in ("", config_file)):
            lines[number] = saved_config
    url = f"http://{config.http_addr.from_here}"
    if not (numbers := _find_assignments(lines, "WUKONG_API")):
        lines.insert(0, f"WUKONG_API={shlex.quote(url)}\n")
    elif re.search(_LOCAL_URL, lines[numbers[-1]]) and not _assigns(lines[numbers[-1]], f"WUKONG_API={url}"):
        lines[numbers[-1]] = f"WUKONG_API={shlex.quote(url)}\n"
    if not (token := config.manager_token):
        return "".join(lines)
    if not token.isprintable():
        raise ValueError("managerToken: contains a line break or another control character; remove it")
    assignment = f"WUKONG_TOKEN={shlex.quote(token)}\n"
    if not (numbers := _find_assignments(lines, "WUKONG_TOKEN")):
        lines.insert(1 if lines[0].endswith("\n") else 0, assignment)
    elif not _assigns(lines[numbers[-1]], f"WUKONG_TOKEN={token}"):
        lines[numbers[-1]] = assignment
    return "".join(lines)


def _find_assignments(lines: list[str], name: str) -> list[int]:
    return [number for number, line in enumerate(lines) if re.match(rf"\s*(export\s+)?{name}=", line)]


def _assigns(line: str, assignment: str) -> bool:
    try:
        return assignment in shlex.split(line)
    except ValueError:
        return False


def _sandbox_showing(needed: Iterable[Path]) -> dict[str, str]:
    """Return the strictest values of ProtectHome and PrivateTmp that hide none of the paths."""
    parents = {str(parent) for path in needed for parent in (path, *path.parents)}
    return {
        "protect_home": "read-only" if parents & _HOMES else "yes",
        "private_tmp": "no" if parents & {"/tmp", "/var/tmp"} else "yes",
    }


def _check_path(name: str, path: Path) -> Path:
    if not path.is_absolute() or ".." in path.parts:
        raise ValueError(f"{name}: must be an absolute path without `..`, not {path}")
    if not str(path).isprintable() or re.search(r"""["'\\]""", str(path)):
        raise ValueError(f"{name}: the path must not contain quotation marks, backslashes or control characters")
    return path


def _quote(path: Path | str) -> str:
    """Format a checked path as one word of a unit's setting."""
    text = str(path).replace("%", "%%")
    return text if re.fullmatch(r"[\w/.-]+", text, re.ASCII) else f'"{text}"'
