"""Priorities for systemd's journal."""

import os
import re
import subprocess
import sys

import pytest

PROGRAM = """
import logging, sys
from wukong.app.logs import configure_logging
from wukong.cli.common.output import warn
configure_logging(level="DEBUG", log_format=sys.argv[1], node_id=1)
log = logging.getLogger("x")
for write in (log.debug, log.info, log.warning, log.error, log.critical):
    write("text")
try:
    raise ValueError("of two\\nlines")
except ValueError:
    log.exception("failed")
warn("text")
"""


def first_characters(log_format: str, *, is_journal: bool) -> str:
    """Run a process that logs to a pipe, which may be the journal's. Return the prefixes of its lines."""
    reading, writing = os.pipe()
    status = os.fstat(writing)
    stream = f"{status.st_dev}:{status.st_ino if is_journal else status.st_ino + 1}"
    command = [sys.executable, "-c", PROGRAM, log_format]
    with open(reading, encoding="utf-8") as lines:
        subprocess.run(command, env={**os.environ, "JOURNAL_STREAM": stream}, stderr=writing, check=True, timeout=30)
        os.close(writing)
        return " ".join(line[:3] for line in lines)


@pytest.mark.slow
@pytest.mark.parametrize(("log_format", "traceback_lines"), [("console", "3,4"), ("json", "0")])
def test_each_line_has_its_priority_in_the_journal_alone(log_format: str, traceback_lines: str) -> None:
    # Newer versions of Python also show the line of source of a program from `-c`.
    expected = f"<7> <6> <4> <3> <2> <3>( <3>){{{traceback_lines}}} <3>"
    assert re.fullmatch(expected, first_characters(log_format, is_journal=True))
    assert "<" not in first_characters(log_format, is_journal=False)
