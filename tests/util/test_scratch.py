"""No temporary copy of messages outlasts its process."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import until
from wukong.util.scratch import remove_abandoned_scratch, scratch_directory, scratch_prefix

WRITE_AND_WAIT = """
from wukong.util.scratch import large_scratch_root, scratch_directory
with scratch_directory("restore", large_scratch_root()) as path:
    (path / "rows").write_text("a message")
    print(flush=True)
    input()
"""


async def test_a_directory_is_deleted_when_its_process_group_is_killed(tmp_path: Path) -> None:
    with subprocess.Popen(  # noqa: ASYNC220
        [sys.executable, "-c", WRITE_AND_WAIT],
        env=os.environ | {"TMPDIR": str(tmp_path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        process.stdout.readline()
        assert os.listdir(tmp_path)
        os.killpg(process.pid, signal.SIGKILL)
    await until(lambda: not os.listdir(tmp_path))


def test_only_abandoned_directories_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with scratch_directory("restore", tmp_path) as used:
        abandoned, foreign = tmp_path / f"{scratch_prefix('import')}1", tmp_path / "wukong-import-state"
        for each in (used, abandoned, foreign):
            (each / "rows").mkdir(parents=True)
        remove_abandoned_scratch()
        assert set(tmp_path.iterdir()) == {used, foreign}
    assert list(tmp_path.iterdir()) == [foreign]
