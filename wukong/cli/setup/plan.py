"""The changes that `wukong setup` makes to a machine. All are collected first, so that a refusal changes nothing."""

import difflib
import os
import pwd
import secrets
import stat
from pathlib import Path
from typing import Final, NamedTuple

from wukong.cli.common.output import os_errors_at
from wukong.errors import WukongError
from wukong.util.process import sync_file

USER: Final = "wukong"


class Change(NamedTuple):
    path: Path
    """With the plan's root."""
    text: str | None
    """None for a directory."""
    is_private: bool
    """Whether only the server's user may read it."""
    difference: str
    """Describes what is replaced. Empty if the path does not exist yet."""


class Plan:
    """Changes below a root directory. Only those below `/` set owners."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.changes: list[Change] = []
        self.unchanged: list[Path] = []
        self.notes: list[str] = []
        self.is_for_this_machine = root.resolve() == Path("/")

    def locate(self, path: Path) -> Path:
        return self.root / path.relative_to("/")

    def read(self, path: Path) -> str | None:
        """Return a file's text, or None if it does not exist."""
        try:
            return self.locate(path).read_bytes().decode(errors="surrogateescape")
        except FileNotFoundError:
            return None

    def add_file(self, path: Path, text: str, *, is_private: bool = False) -> None:
        old, target = self.read(path), self.locate(path)
        if old == text:
            self.unchanged.append(target)
            return
        if target.is_symlink() and target.resolve() == Path(os.devnull):
            raise WukongError(f"{target} is masked; run `systemctl unmask {target.name}`, or leave it out with --only")
        difference = "" if old is None else _describe_difference(target, old, text, hides_values=is_private)
        self.changes.append(Change(target, text, is_private, difference))

    def add_directory(self, path: Path) -> None:
        """Give the server's user a directory that is missing or empty, such as a new disk's."""
        target = self.locate(path)
        if not target.exists():
            self.changes.append(Change(target, None, True, ""))
        elif not target.is_dir():
            raise WukongError(f"{target} is not a directory; move it, or name another place")
        elif self.is_for_this_machine and target.stat().st_uid != _find_user().pw_uid:
            if set(os.listdir(target)) <= {"lost+found"}:
                self.changes.append(Change(target, None, True, f"{target}: gets the owner {USER} and the mode 700"))
            else:
                self.notes.append(f"{target} belongs to another user: make sure that {USER} can write there")

    def apply(self) -> None:
        is_owner_needed = self.is_for_this_machine and any(change.is_private for change in self.changes)
        user = _find_user() if is_owner_needed else None
        # The server's user has to pass through new parent directories, whatever root's umask is.
        umask = os.umask(0o022)
        try:
            for change in self.changes:
                with os_errors_at(change.path):
                    _apply(change, user if change.is_private else None)
        finally:
            os.umask(umask)


def _find_user() -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(USER)
    except KeyError:
        raise WukongError(f"there is no user {USER}; create it as docs/install.md says") from None


def _describe_difference(path: Path, old: str, new: str, *, hides_values: bool) -> str:
    lines = difflib.unified_diff(
        old.splitlines(), new.splitlines(), str(path), f"{path} (new)", n=0 if hides_values else 2, lineterm=""
    )
    shown = [f"{line.partition('=')[0]}=(hidden)" if hides_values and "=" in line else line for line in lines]
    return "\n".join(shown).encode(errors="replace").decode() or f"{path}: only its line ends differ"


def _apply(change: Change, owner: pwd.struct_passwd | None) -> None:
    # A link stays, and its target gets the change.
    path = change.path.resolve()
    path.parent.mkdir(parents=True, exist_ok=True)
    if change.text is None:
        path.mkdir(exist_ok=True)
        _set_access(path, 0o700, owner)
        return
    usual_mode = stat.S_IMODE(path.stat().st_mode) if path.exists() else 0o644
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(change.text.encode(errors="surrogateescape"))
            file.flush()
            _set_access(file.fileno(), 0o600 if change.is_private else usual_mode, owner)
            sync_file(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _set_access(file: Path | int, mode: int, owner: pwd.struct_passwd | None) -> None:
    os.chmod(file, mode)
    if owner is not None:
        os.chown(file, owner.pw_uid, owner.pw_gid)
