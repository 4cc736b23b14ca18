"""The changes that `wukong setup` makes to a machine. All are collected first, so that a refusal changes nothing."""

import difflib
import os
import pwd
import re
import secrets
import shlex
import signal
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from wukong.cli.common.output import confirm, os_errors_at, warn
from wukong.errors import WukongError
from wukong.util import paths
from wukong.util.process import sync_file

USER: Final = "wukong"
_STOP_SIGNALS: Final = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT}
# Elsewhere, a directory may steer other programs, as a drop-in directory of systemd does.
_USUAL_PLACE: Final = re.compile(r"/(var/lib|var/log|srv|home)/wukong[^/]*(/.*)?|/(?!(home|opt|srv|tmp|var)(/|$)).+")
_SYSTEM_PLACE: Final = re.compile(
    r"/(bin|boot|dev|etc|lib\w*|nix|proc|root|run|sbin|snap|sys|usr|var/spool)(/.*)?|/opt/wukong[^/]*/.*|/home/.*/\..*"
    r"|/var/lib/(apt|cloud|dpkg|polkit-1|rpm|snapd|systemd)/.*"
)


class Change(NamedTuple):
    path: Path
    """With the plan's root."""
    text: str | None
    """None for a directory."""
    is_private: bool
    """Whether only the server's user may read it."""
    difference: str
    """Describes what is replaced. Empty if the path does not exist yet."""
    is_for_nginx: bool = False
    real_path: Path | None = None
    """For a directory or a private file, where the path's symbolic links led when it was planned."""


class UnusualDirectory(NamedTuple):
    """One that the operator has to confirm, because the server's user can edit the configuration that specifies it."""

    path: Path
    setting: str
    is_in_system: bool


class Plan:
    """Changes below a root directory. Those below another root than `/` set owners only if a user is given."""

    def __init__(self, root: Path, user: pwd.struct_passwd | None = None) -> None:
        self.root = root
        self._user = user
        self.changes: list[Change] = []
        self.unchanged: list[Path] = []
        self.notes: list[str] = []
        self.takeovers: list[str] = []
        """What our site would take from other sites. Only a person at a terminal can agree to that."""
        self.unusual_directories: list[UnusualDirectory] = []
        self.ports_to_reopen: list[int] = []
        """Ports on which nginx needs a new socket, which takes a restart instead of a reload."""
        self.check: Callable[[], None] = lambda: None
        """Tests the written files of nginx, and raises an exception to have them rolled back."""
        self.is_for_this_machine = root.resolve() == Path("/")

    def locate(self, path: Path) -> Path:
        return self.root / path.relative_to("/")

    def read(self, path: Path) -> str | None:
        """Return a file's text, or None if it does not exist."""
        try:
            return self.locate(path).read_bytes().decode(errors="surrogateescape")
        except FileNotFoundError:
            return None

    def add_file(self, path: Path, text: str, *, is_private: bool = False, is_for_nginx: bool = False) -> None:
        old, target = self.read(path), self.locate(path)
        real = _follow_own_links(target) if is_private else None
        if old == text:
            self.unchanged.append(target)
            return
        if paths.is_symlink(target) and target.resolve() == Path(os.devnull):
            raise WukongError(
                f"{target} is masked; run `systemctl unmask {target.name}`, or use --only to install only the other "
                "parts"
            )
        difference = "" if old is None else _describe_difference(target, old, text, hides_values=is_private)
        self.changes.append(Change(target, text, is_private, difference, is_for_nginx, real))

    def add_directory(self, path: Path, setting: str = "") -> None:
        """Give the server's user a directory that is missing or empty, such as a new disk's.

        setting: the one that specifies the directory, unless root has chosen it."""
        target, difference = self.locate(path), ""
        real = Path(os.path.realpath(target))
        # Only a loop resolves to a link.
        if not paths.is_symlink(real) and paths.exists(real):
            if not paths.is_dir(real):
                raise WukongError(f"{target} is not a directory; move it, or specify another path")
            if (owner := self._find_owner()) is None or real.stat().st_uid == owner.pw_uid:
                return
            if not set(os.listdir(real)) <= {"lost+found"}:
                self.notes.append(f"{target} belongs to another user; make sure that {USER} can write there")
                return
            difference = f"{target}: the owner becomes {USER}, and the mode 700"
        if not setting:
            real = _follow_own_links(target)
        self.changes.append(Change(target, None, True, difference, real_path=real))
        root = self.root.resolve()
        place = str("/" / real.relative_to(root) if real.is_relative_to(root) else real)
        if setting and ((is_system := bool(_SYSTEM_PLACE.fullmatch(place))) or not _USUAL_PLACE.fullmatch(place)):
            self.unusual_directories.append(UnusualDirectory(real, setting, is_system))

    def confirm_unusual_directories(self, *, can_ask: bool, yes: bool = False) -> None:
        """yes: confirms them, except among the system's own files, where the user could become root."""
        if not (unusual := [each for each in self.unusual_directories if each.is_in_system or not yes]):
            return
        text = f"the user {USER} would get a directory in an unusual place, and might control other programs through it"
        if not can_ask:
            error = WukongError(
                f"{text}. If you have chosen it, confirm that in a terminal without --yes and --json, or first run:"
            )
            for path, setting, _ in unusual:
                error.add_note(f"  install -d -o {USER} -g {USER} -m 700 {shlex.quote(str(path))}  # {setting}")
            raise error
        for line in (f"{text}:", *(f"  {each.setting}: {each.path}" for each in unusual)):
            warn(line)
        confirm("Have you chosen this place yourself?")

    def _find_owner(self) -> pwd.struct_passwd | None:
        return self._user or (find_user() if self.is_for_this_machine else None)

    def apply(self) -> None:
        user = self._find_owner() if any(change.is_private for change in self.changes) else None
        # The server's user has to pass through new parent directories, whatever root's umask is.
        umask = os.umask(0o022)
        try:
            if for_nginx := [change for change in self.changes if change.is_for_nginx]:
                with _undoing_on_failure() as undo:
                    for change in for_nginx:
                        _apply_reversibly(change, undo)
                    self.check()
            for change in self.changes:
                if not change.is_for_nginx:
                    with os_errors_at(change.path):
                        _apply(change, user if change.is_private else None)
        finally:
            os.umask(umask)


@contextmanager
def _undoing_on_failure() -> Iterator[ExitStack]:
    """Run the stack's callbacks after an error, Ctrl-C or a lost terminal. Signals wait until that is done."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
    try:
        with ExitStack() as undo:
            yield undo
            if signal.sigpending() & _STOP_SIGNALS:
                raise WukongError("the setup was interrupted, and nothing was changed")
            undo.pop_all()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _apply_reversibly(change: Change, undo: ExitStack) -> None:
    path = change.path.resolve()
    with os_errors_at(change.path):
        for parent in reversed(path.parents):
            if not paths.exists(parent):
                parent.mkdir()
                undo.callback(parent.rmdir)
        old = path.read_bytes().decode(errors="surrogateescape") if paths.exists(path) else None
        _apply(change, None)
    undo.callback(path.unlink if old is None else partial(_apply, change._replace(text=old), None))


def _follow_own_links(path: Path, links: tuple[Path, ...] = ()) -> Path:
    """Resolve a path, but refuse the links of other users, because the server's user must not choose what it gets.

    links: those that have led to this path."""
    real = Path("/")
    for name in path.absolute().parts:
        if not paths.is_symlink(real := Path(os.path.normpath(real / name))):
            continue
        if real.lstat().st_uid not in (0, os.geteuid()):
            raise WukongError(
                f"{real} is a symbolic link that belongs to another user; remove it, or create it as root"
            )
        if real in links:
            raise WukongError(f"{real} is a symbolic link that leads back to itself; remove it")
        real = _follow_own_links(real.parent / real.readlink(), (*links, real))
    return real


def find_user() -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(USER)
    except KeyError:
        raise WukongError(f"the user {USER} does not exist; create it as described in docs/install.md") from None


def _describe_difference(path: Path, old: str, new: str, *, hides_values: bool) -> str:
    lines = difflib.unified_diff(
        old.splitlines(), new.splitlines(), str(path), f"{path} (new)", n=0 if hides_values else 2, lineterm=""
    )
    shown = [f"{line.partition('=')[0]}=(hidden)" if hides_values and "=" in line else line for line in lines]
    return "\n".join(shown).encode(errors="replace").decode() or f"{path}: only the line endings change"


def _apply(change: Change, owner: pwd.struct_passwd | None) -> None:
    # A link stays, and its target gets the change.
    path = change.real_path or change.path.resolve()
    if change.text is None:
        _make_directory(path, owner)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    old = path.stat() if paths.exists(path) else None
    usual_mode = stat.S_IMODE(old.st_mode) if old else 0o644
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(change.text.encode(errors="surrogateescape"))
            file.flush()
            if old and os.geteuid() == 0:
                os.fchown(file.fileno(), old.st_uid, old.st_gid)
            _set_access(file.fileno(), 0o600 if change.is_private else usual_mode, owner)
            sync_file(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _make_directory(path: Path, owner: pwd.struct_passwd | None) -> None:
    """Follows no symbolic link, because the owner of a parent directory may have added one since the plan was made."""
    with ExitStack() as descriptors:
        folder = None
        for name in path.parts:
            with suppress(FileExistsError, IsADirectoryError):
                os.mkdir(name, dir_fd=folder)
            folder = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
            descriptors.callback(os.close, folder)
        assert folder is not None
        _set_access(folder, 0o700, owner)


def _set_access(file: int, mode: int, owner: pwd.struct_passwd | None) -> None:
    os.chmod(file, mode)
    if owner is not None:
        os.chown(file, owner.pw_uid, owner.pw_gid)
