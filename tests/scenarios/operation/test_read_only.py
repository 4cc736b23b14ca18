"""A server in a sandbox like the systemd service's, in which configured directories are read-only."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.files import file_settings
from tests.support.forkserver import run_wukong
from tests.support.server import ServerProcess
from tests.support.waiting import until

pytestmark = pytest.mark.slow
UNSHARE = ["unshare", "--map-root-user", "--mount"]


def sandboxed_server(directory: Path, *read_only: str) -> ServerProcess:
    if sys.platform != "linux" or subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this user cannot create a mount namespace")
    server = ServerProcess(directory, {"logger": {"dir": "logs"}, "wukong": {"slotCount": 1, "files": file_settings()}})
    script = ""
    for path in map(directory.joinpath, read_only):
        path.mkdir(exist_ok=True)
        script += f"mount --bind -o ro '{path}' '{path}'\n"
    script += f"exec '{sys.executable}' -m wukong serve --config '{directory}/wk.yaml'"
    server.before = f"import os; os.execvp('unshare', {[*UNSHARE, 'sh', '-ec', script]!r})"
    return server


def test_a_read_only_data_directory_fails_the_start_and_the_log_names_the_units_setting(tmp_path: Path) -> None:
    server = sandboxed_server(tmp_path, "data")
    server.launch()
    assert server.wait() == 1
    assert "ReadWritePaths" in server.log_tail()


async def test_the_log_the_status_and_the_doctor_name_the_units_setting_for_each_directory(tmp_path: Path) -> None:
    names = ("files", "logs", "plugins")
    server = sandboxed_server(tmp_path, *names)
    (tmp_path / "plugins/a.wkp").touch(0o700)

    def is_advised(name: str, text: str) -> bool:
        return any(name in line and "ReadWritePaths" in line for line in text.replace(str(tmp_path), "").splitlines())

    def read_status() -> str:
        with server.open("/cluster/status", 10) as response:
            return str(response.read())

    try:
        server.start()
        await until(lambda: all(is_advised(name, server.log_tail()) for name in names))
        await until(lambda: all(f"{tmp_path / name}" in read_status() for name in names))
        for command in (["cluster", "status"], ["doctor"]):
            _, output, _ = run_wukong(*command, "--api", server.http_url)
            assert output.count("ReadWritePaths") == len(names), output
    finally:
        server.kill()
