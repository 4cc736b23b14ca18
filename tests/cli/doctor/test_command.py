import tarfile
from pathlib import Path

import psutil
import pytest

from tests.cli.conftest import RunWukong
from tests.support.server import ServerProcess
from wukong.cli.common import local_server
from wukong.cli.doctor import checks
from wukong.cli.doctor.check_result import CheckResult
from wukong.cli.doctor.command import _lines_of


def test_output_for_a_running_node(node: ServerProcess, wukong: RunWukong) -> None:
    result = wukong("doctor", "--config", node.directory / "wk.yaml")
    assert f"ok      api: {node.http_url} is healthy" in result.stdout
    assert result.stdout.splitlines()[-1].endswith(("no problems found", "warnings", "warning"))


def test_configuration_of_the_queried_server_is_found(
    node: ServerProcess, wukong: RunWukong, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The tests' servers have no command line of their own; test_local_server.py tests the search for it.
    monkeypatch.setattr(checks, "find_config_file", {node.http_url: node.directory / "wk.yaml"}.get)
    result = wukong("doctor", "--api", node.http_url)
    assert (result.exit_code, "the server listens on all its ports" in result.stdout) == (0, True), result.stdout


def test_configuration_of_the_server_in_the_default_directory_is_found(
    node: ServerProcess, wukong: RunWukong, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the default settings, the doctor would check other ports and another file store than the server's."""
    command_line = ["wukong", "serve", "--config", str(node.directory / "wk.yaml")]
    monkeypatch.setattr(psutil.Process, "cmdline", lambda self: command_line)
    monkeypatch.setattr(local_server, "_default_data_dir", lambda: node.data_dir)
    assert f"ok      api: {node.http_url} is healthy" in wukong("doctor").stdout


def test_cluster_is_checked_from_another_machine(node: ServerProcess, wukong: RunWukong) -> None:
    result = wukong("doctor", "--api", node.http_url)
    assert result.exit_code == 0
    assert "is healthy" in result.stdout
    assert "not checked: no node was found on this machine" in result.stdout
    quiet = wukong("doctor", "--api", node.http_url, "--quiet").stdout
    assert not any(line.startswith(("ok", "note")) for line in quiet.splitlines())
    assert wukong("doctor", "--bundle", node.directory / "wk.yaml").exit_code == 2, "the file is there already"


def test_invalid_configuration_does_not_stop_other_checks(wukong: RunWukong, tmp_path: Path) -> None:
    file = tmp_path / "wk.yaml"
    file.write_text("httpAddr: nonsense\n")
    result = wukong("doctor", "--config", file)
    assert result.exit_code == 1
    assert "wk.yaml:1: httpAddr" in result.stdout
    assert "files:" in result.stdout
    assert "not checked: ports" in result.stdout


def test_result_and_advice_are_separate_lines() -> None:
    assert _lines_of(CheckResult("disk", "error", "full", "free some")).plain.splitlines() == [
        "error   disk: full",
        "        -> free some",
    ]
    assert _lines_of(CheckResult("disk", "ok", "fine")).plain == "ok      disk: fine"


def test_the_password_in_the_url_of_an_api_is_masked(node: ServerProcess, wukong: RunWukong, tmp_path: Path) -> None:
    bundle = tmp_path / "bundle.tar.gz"
    result = wukong("doctor", "--api", node.http_url.replace("://", "://ann:HIDDEN@"), "--bundle", bundle)
    with tarfile.open(bundle) as archive:
        content = b"".join(archive.extractfile(each).read() for each in archive)
    assert "://***@" in result.stdout
    assert "HIDDEN" not in result.stdout + content.decode()
