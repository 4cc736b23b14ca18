"""Log files in `logger.dir`: content, rotation, and a full disk."""

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import until
from wukong.app import log_files
from wukong.app.log_files import LogFileHandler


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    found = logging.Logger("node")
    yield found
    for handler in found.handlers:
        handler.close()


def test_errors_are_in_a_second_file(logger: logging.Logger, tmp_path: Path) -> None:
    handler = LogFileHandler(tmp_path / "logs")
    logger.addHandler(handler)
    logger.info("%s came", "ann")
    logger.error("a disk failed")
    handler.close()
    assert (tmp_path / "logs/info.log").read_text() == "ann came\na disk failed\n"
    assert (tmp_path / "logs/error.log").read_text() == "a disk failed\n"
    assert (tmp_path / "logs").stat().st_mode & 0o077 == 0


def test_files_are_rotated(logger: logging.Logger, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_files, "MAX_FILE_BYTES", 100)
    handler = LogFileHandler(tmp_path)
    logger.addHandler(handler)
    for number in range(60):
        logger.info("line %04d", number)
    handler.close()
    names = sorted(path.name for path in tmp_path.glob("info.log*"))
    assert names == ["info.log", "info.log.1", "info.log.2", "info.log.3", "info.log.4"]
    assert "line 0059" in (tmp_path / "info.log").read_text()


@pytest.mark.parametrize("creates_file", [False, True])
async def test_renamed_files_are_reopened(logger: logging.Logger, tmp_path: Path, creates_file: bool) -> None:
    handler = LogFileHandler(tmp_path)
    logger.addHandler(handler)
    logger.error("before")
    await until((tmp_path / "error.log").read_text)
    for name in ("info", "error"):
        (tmp_path / f"{name}.log").rename(tmp_path / f"{name}.old")
        if creates_file:
            (tmp_path / f"{name}.log").touch()
    logger.info("after")
    handler.close()
    texts = [(tmp_path / name).read_text() for name in ("info.old", "error.old", "info.log", "error.log")]
    assert texts == ["before\n", "before\n", "after\n", ""]


def test_lines_stay_in_the_renamed_file_if_no_new_one_can_be_opened(logger: logging.Logger, tmp_path: Path) -> None:
    handler = LogFileHandler(tmp_path / "logs")
    logger.addHandler(handler)
    (tmp_path / "logs").rename(tmp_path / "old")
    logger.info("kept")
    handler.close()
    assert (tmp_path / "old/info.log").read_text() == "kept\n"


def test_full_disk_is_reported_once(logger: logging.Logger, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "info.log").symlink_to("/dev/full")
    handler = LogFileHandler(tmp_path)
    logger.addHandler(handler)
    logger.info("one")
    logger.info("two")
    handler.close()
    (message,) = capsys.readouterr().err.splitlines()
    assert "info.log cannot be written" in message
    assert "No space left on device" in message
