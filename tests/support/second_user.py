"""A real second user for tests that run as root, whom file modes don't stop."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from tests.support.server import ROOT

NOBODY = 65_534
BECOME_NOBODY = f"import os; os.setgroups([]); os.setgid({NOBODY}); os.setuid({NOBODY})\n"


@cache
def is_available() -> bool:
    """Whether this process can become that user, who can then run the program and use temporary files."""
    if os.geteuid():
        return False
    paths = [ROOT / "wukong/__init__.py", os.__file__, Path(sys.prefix, "pyvenv.cfg"), tempfile.gettempdir()]
    script = 'for path; do test -r "$path" || exit 1; done'
    command = ["sh", "-c", script, "sh", *paths]
    return not subprocess.run(command, user=NOBODY, group=NOBODY, extra_groups=[], cwd="/", check=False).returncode


@contextmanager
def public_folder(tmp_path: Path) -> Iterator[Path]:
    """Yield a folder that all users can enter, unlike `tmp_path`, into which it is moved in the end."""
    folder = Path(tempfile.mkdtemp(prefix="wukong-test-"))
    folder.chmod(0o755)
    try:
        yield folder
    finally:
        shutil.move(folder, tmp_path)


@contextmanager
def deny_access(path: Path) -> Iterator[None]:
    """Take all permissions from a path in a `public_folder`. A process of root's acts as the second user meanwhile."""
    mode, uid = path.stat().st_mode, os.geteuid()
    path.chmod(0)
    os.seteuid(uid or NOBODY)
    try:
        yield
    finally:
        os.seteuid(uid)
        path.chmod(mode)


def give_to(uid: int, *paths: Path) -> None:
    subprocess.run(["chown", "-R", f"{uid}:{uid}", *paths], check=True)
