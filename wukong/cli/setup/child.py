"""Runs a step of `wukong setup --restore` in a child process of the server's user.

That user can write `backup.env`, which is a shell script, so the child may run any code. It therefore gets neither
root's terminal nor root's variables, and it answers only with JSON and with text that is escaped before it is printed.
"""

import os
import pwd
import signal
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO, Final, NoReturn

import msgspec

from wukong.cli.common.output import EXIT_USAGE, explain_error, with_details
from wukong.cli.common.progress import progress
from wukong.errors import WukongError
from wukong.limits import MIB
from wukong.util import paths
from wukong.util.printable import printable

_SERVICE_PATH: Final = "/opt/wukong/bin:/usr/local/bin:/usr/bin"
_MARK: Final = b"\0"
"""Begins a line with a message. All other lines are the output of the child's programs, such as restic."""
_LINE_LIMIT_BYTES: Final = 64 * MIB


class _Progress(msgspec.Struct, tag=True):
    text: str
    done: int
    total: int | None


class _Failure(msgspec.Struct, tag=True):
    text: str
    notes: list[str]
    status: int


class _Success(msgspec.Struct, tag=True):
    value: Any


def report_progress(text: str, done: int = 0, total: int | None = None) -> None:
    """In the child, update the parent's progress bar."""
    _send(_Progress(text, done, total))


class Child:
    """user: None to remain the current user."""

    def __init__(self, user: pwd.struct_passwd | None, home: Path) -> None:
        self._user, self._home = user, home

    def run[T](self, step: Callable[[], T], result_type: type[T]) -> T:
        """Return the result of a step, or raise its error. The child ends with this process, even if that is killed."""
        sys.stdout.flush()
        (reader, writer), (lifeline, parent_end) = os.pipe(), os.pipe()
        if not (pid := os.fork()):
            os.close(parent_end)
            self._serve(step, writer, lifeline)
        os.close(writer)
        os.close(lifeline)
        with open(reader, "rb") as lines:
            try:
                return msgspec.convert(_receive(lines), result_type)
            finally:
                os.close(parent_end)
                os.waitpid(pid, 0)

    def read(self, path: Path) -> bytes:
        """Read a file that the operator has named. The child does that if its user could redirect the path."""
        if self._user is None:
            return path.read_bytes()
        path, uid = path.absolute(), self._user.pw_uid
        if paths.is_symlink(path) or any(paths.is_symlink(each) or each.stat().st_uid == uid for each in path.parents):
            return self.run(path.read_bytes, bytes)
        # In /tmp, the file's owner could replace it with a link.
        with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
            return file.read()

    def _serve(self, step: Callable[[], object], output: int, lifeline: int) -> NoReturn:
        try:
            # Without a controlling terminal, the child cannot type into root's shell.
            os.setsid()
            for source, target in ((os.open(os.devnull, os.O_RDONLY), 0), (output, 1), (output, 2)):
                os.dup2(source, target)
            sys.stdout = sys.stderr = open(2, "w", buffering=1, errors="replace", closefd=False)  # noqa: SIM115
            self._leave_root()
            threading.Thread(target=_end_with_parent, args=[lifeline], daemon=True).start()
            _send(_Success(step()))
        except (WukongError, OSError, ValueError) as error:
            text, status = explain_error(error)
            _send(_Failure(printable(text), list(map(printable, getattr(error, "__notes__", ()))), status))
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(0)

    def _leave_root(self) -> None:
        if user := self._user:
            os.initgroups(user.pw_name, user.pw_gid)
            os.setgid(user.pw_gid)
            os.setuid(user.pw_uid)
        path = f"{_SERVICE_PATH}:{os.environ.get('PATH', os.defpath)}"
        os.environ.clear()
        os.environ.update(PATH=path, HOME=str(self._home))
        tempfile.tempdir = None
        os.chdir("/")
        os.umask(0o077)


def _end_with_parent(lifeline: int) -> None:
    os.read(lifeline, 1)
    os.killpg(os.getpid(), signal.SIGKILL)


def _send(message: _Progress | _Failure | _Success) -> None:
    with open(1, "wb", closefd=False) as pipe:
        pipe.write(b"\n" + _MARK + msgspec.json.encode(message) + b"\n")


def _receive(lines: BinaryIO) -> object:
    with progress(is_verbose=False) as update:
        while line := lines.readline(_LINE_LIMIT_BYTES):
            if not line.startswith(_MARK):
                if text := line.decode(errors="replace").rstrip():
                    sys.stderr.write(f"{printable(text)}\n")
                continue
            match msgspec.json.decode(line[1:], type=_Progress | _Failure | _Success):
                case _Progress(text, done, total):
                    update(printable(text), done, total)
                case _Failure(text, notes, status):
                    kind = ValueError if status == EXIT_USAGE else WukongError
                    raise with_details(kind(text), "\n".join(note.removeprefix("  ") for note in notes))
                case _Success(value):
                    return value
    raise WukongError("the restore has ended unexpectedly, perhaps for lack of memory; run the command again")
