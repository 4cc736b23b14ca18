import errno
import os
import stat
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output
from wukong.cli.cluster.secret import generate_secret
from wukong.cli.common.private_files import write_if_absent
from wukong.limits import MIN_CLUSTER_SECRET_CHARS


def test_secrets_are_long_and_random(wukong: RunWukong) -> None:
    secrets = {wukong("cluster", "secret").stdout.strip() for _ in range(3)}
    assert len(secrets) == 3
    assert all(len(each) >= MIN_CLUSTER_SECRET_CHARS and each.isascii() for each in secrets)


def test_secret_file_is_private_and_never_overwritten(wukong: RunWukong, tmp_path: Path) -> None:
    path = tmp_path / "secret"
    assert json_output(wukong("cluster", "secret", str(path), "--json"))["made"] is True
    first = path.read_text()
    assert len(first.strip()) >= MIN_CLUSTER_SECRET_CHARS
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert json_output(wukong("cluster", "secret", str(path), "--json"))["made"] is False
    assert path.read_text() == first
    assert [each.name for each in tmp_path.iterdir()] == ["secret"], "a draft was left"


def test_missing_directory_is_an_error(wukong: RunWukong, tmp_path: Path) -> None:
    result = wukong("cluster", "secret", str(tmp_path / "missing" / "secret"))
    assert result.exit_code == 1
    assert "missing" in result.stderr


@pytest.mark.parametrize("command", [("config", "init"), ("cluster", "secret")])
def test_full_disk_is_explained(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: tuple[str, str]
) -> None:
    def full(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr("os.fsync", full)
    path = tmp_path / "file"
    result = wukong(*command, str(path))
    assert result.exit_code == 1
    assert (
        result.stderr
        == f"wukong: {path}: No space left on device; free up space on that disk, or specify another path\n"
    )


def test_failed_write_leaves_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    with pytest.raises(OSError, match="No space"):
        write_if_absent(tmp_path / "secret", generate_secret())
    assert list(tmp_path.iterdir()) == []
