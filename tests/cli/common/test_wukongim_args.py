"""WuKongIM's command line `wukongim --config wk.yaml` works with `wukong` too."""

from pathlib import Path

import pytest

from tests.support.forkserver import run_wukong
from tests.support.server import ServerProcess
from wukong.cli.common.wukongim_args import is_wukongim_option, translate_arguments


@pytest.mark.parametrize(
    ("line", "expected", "mode"),
    [
        ("--config wk.yaml", "serve --config wk.yaml", None),
        ("--config=wk.yaml --mode=release --noStdout", "serve --config wk.yaml", "release"),
        ("-i --config missing.yaml", "serve", None),
        ("--ignoreMissingConfig=false --config missing.yaml", "serve --config missing.yaml", None),
        ("--mode debug --data d --pingback 127.0.0.1:1 --odd", "serve --odd --data d", "debug"),
    ],
)
def test_wukongims_options_are_translated(line: str, expected: str, mode: str | None) -> None:
    assert is_wukongim_option(line.split()[0])
    arguments, environ = translate_arguments(line.split(), {"A": "b"})
    assert (" ".join(arguments), environ.pop("DEFAULT_WK_MODE", None), environ) == (expected, mode, {"A": "b"})


def test_daemon_option_is_refused_with_advice() -> None:
    status, _, complaint = run_wukong("--config", "wk.yaml", "-d")
    assert status == 2
    assert "is not supported; remove the option. To run the server in the background, use systemd" in complaint


@pytest.mark.slow
def test_wukongims_command_line_starts_the_server(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    server.command = ()
    server.start()
    assert server.stop() == 0
