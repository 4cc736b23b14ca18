"""Health checks of WuKongIM's compose files work with the image's replacement for `wget`."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.fake_server import FakeServer, in_thread

pytestmark = pytest.mark.slow


@pytest.fixture
def port() -> Iterator[int]:
    with in_thread(FakeServer()) as node:
        yield node.port


def wget(line: str, folder: Path) -> tuple[int, str]:
    ended = subprocess.run(
        [sys.executable, "-P", "-m", "wukong.cli.container.wget", *line.split()],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return ended.returncode, ended.stdout


@pytest.mark.parametrize(
    "options", ["-q -Y off -O /dev/null", "--spider -q", "--no-verbose --tries=1 --spider", "-qO- -T 5", "-t 1 -O x"]
)
def test_common_health_check_commands(port: int, options: str, tmp_path: Path) -> None:
    assert wget(f"{options} http://localhost:{port}/health", tmp_path)[0] == 0
    assert wget(f"{options} http://localhost:{port}/other", tmp_path)[0] == 1


def test_content_is_written_to_the_requested_output(port: int, tmp_path: Path) -> None:
    assert wget(f"-qO- 127.0.0.1:{port}/health", tmp_path) == (0, '{"status": "ok"}')
    assert wget(f"-q http://127.0.0.1:{port}/health", tmp_path) == (0, "")
    assert (tmp_path / "health").read_text() == '{"status": "ok"}'


def test_unreachable_server_is_a_failure(unused_address: str, tmp_path: Path) -> None:
    assert wget(f"-q --spider http://{unused_address}/health", tmp_path)[0] == 1
