"""Pytest plugin of `scripts/test`: prints the files and the groups of tests that took the most time.

It also names each failed test at once, because pytest does so only at the end, which may be an hour later.

The times include setup and teardown. Tests run in several processes, so the sum exceeds the duration of the run.
"""

from collections import defaultdict

import pytest

_SHOWN_ROWS = 20

_seconds_by_file: dict[str, float] = defaultdict(float)
_seconds_by_group: dict[str, float] = defaultdict(float)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    _seconds_by_file[report.nodeid.partition("::")[0]] += report.duration
    if group := dict(report.user_properties).get("group"):
        _seconds_by_group[str(group)] += report.duration
    # A report has a node in the main process, if one of the other processes has made it.
    if report.failed and hasattr(report, "node"):
        report.node.config.pluginmanager.getplugin("terminalreporter").write_line(f"\nFailed: {report.nodeid}")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for title, seconds in (("slowest files", _seconds_by_file), ("slowest groups", _seconds_by_group)):
        if seconds:
            terminalreporter.section(title)
        for name in sorted(seconds, key=seconds.__getitem__, reverse=True)[:_SHOWN_ROWS]:
            terminalreporter.write_line(f"{seconds[name]:8.1f} s  {name}")
