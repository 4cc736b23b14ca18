import os
import re
import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.forkserver import run_wukong
from tests.support.ports import free_port
from wukong import __version__
from wukong.cli.main import COMMAND_GROUPS

pytestmark = pytest.mark.slow


def test_version() -> None:
    assert run_wukong("version") == (0, f"{__version__}\n", "")


@pytest.mark.parametrize(
    ("shell", "status", "complaint"),
    [
        ("{} | true", 0, ""),
        ("{} >&-", 0, ""),
        ("{} >&- 2>&- <&-", 0, ""),
        ("{} >/dev/full", 1, "wukong: the output cannot be written: No space left on device\n"),
        ("PYTHONIOENCODING=ascii {}", 0, ""),
    ],
)
def test_unwritable_output_is_reported_without_a_traceback(
    shell: str, status: int, complaint: str, tmp_path: Path
) -> None:
    (tmp_path / "wukong").mkdir()
    server = '{"api": "http://127.0.0.1:1", "tcp": "", "token": ""}'
    (tmp_path / "wukong/servers.json").write_text('{"current": "", "servers": {"午餐": ' + server + "}}")
    command = f"set -o pipefail; {shell.format(f'{shlex.quote(sys.executable)} -m wukong context list')}"
    environment = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path)}
    finished = subprocess.run(["bash", "-c", command], env=environment, capture_output=True, text=True, check=False)
    assert (finished.returncode, finished.stderr) == (status, complaint)


@pytest.mark.parametrize(
    ("command", "file"), [("config init wk.yaml", "wk.yaml"), ("context add a", "/wukong/servers.json")]
)
def test_full_disk_is_reported_with_the_path(command: str, file: str, tmp_path: Path) -> None:
    shell = f"ulimit -f 0; exec {shlex.quote(sys.executable)} -m wukong {command}"
    environment = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path)}
    finished = subprocess.run(
        ["bash", "-c", shell], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert (finished.returncode, finished.stderr.strip().endswith(f"{file}: File too large")) == (1, True)


def test_version_as_json(wukong: RunWukong) -> None:
    assert json_output(wukong("version", "--json")) == {"version": __version__, "codec": "plain"}


def test_help_lists_the_commands() -> None:
    status, shown_all, _ = run_wukong("--help")
    assert status == 0
    # Each command is listed under its heading.
    parts = re.split(r"─ (\w+) ─", shown_all)
    shown = dict(zip(parts[1::2], parts[2::2], strict=True))
    listed = {heading: re.findall(r"^│ ([\w-]+) ", shown[heading], re.MULTILINE) for heading in COMMAND_GROUPS}
    assert listed == {heading: list(commands) for heading, commands in COMMAND_GROUPS.items()}


def test_single_command_is_the_same_as_in_the_full_program(wukong: RunWukong) -> None:
    call = ("channel", "add", "--help")
    alone, among_all = run_wukong(*call)[1], wukong(*call).stdout
    assert alone.partition("Add members")[2] == among_all.partition("Add members")[2] != ""


def test_missing_group_name_is_suggested(wukong: RunWukong) -> None:
    assert "wukong cluster status" in wukong("status").stderr


@pytest.mark.parametrize(
    ("arguments", "heavy"),
    [
        ("--help", "aiohttp rocksdict uvloop cryptography wukong.app wukong.client"),
        ("channel members lunch", "aiohttp http.client rocksdict uvloop cryptography wukong.app"),
        ("send lunch hi --uid ann", "aiohttp rocksdict uvloop wukong.app"),
    ],
)
def test_command_imports_only_its_modules(arguments: str, heavy: str) -> None:
    code = "import atexit, sys; from wukong.cli.main import main; sys.argv = ['wukong', *sys.argv[1].split()]; "
    code += f"atexit.register(lambda: print([each for each in {heavy.split()} if each in sys.modules])); main()"
    environment = {**os.environ, **dict.fromkeys(("WUKONG_API", "WUKONG_TCP"), f"127.0.0.1:{free_port()}")}
    finished = subprocess.run(
        [sys.executable, "-c", code, arguments],
        env=environment, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert finished.stdout.endswith("[]\n"), finished


def test_ctrl_c_ends_a_command_without_a_traceback() -> None:
    """Ctrl-C ends a command that waits, without a traceback."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        command = [sys.executable, "-m", "wukong", "channel", "members", "g", "--api", address]
        child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        connection, _ = listener.accept()
        with connection:
            assert connection.recv(1)  # the command has sent its request and waits for the response
            child.send_signal(signal.SIGINT)
            output, errors = child.communicate(timeout=30)
    assert child.returncode == 130
    assert (output, errors) == ("", "")
