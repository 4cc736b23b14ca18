import json
from pathlib import Path

import pytest

from wukong.cli.doctor import bundle
from wukong.cli.doctor.check_result import CheckResult
from wukong.cli.doctor.cluster import NodeReport
from wukong.cli.doctor.redact import Redactor
from wukong.config import load_config


def test_all_files_are_redacted(tmp_path: Path) -> None:
    config, _ = load_config(None, {"WK_DATADIR": str(tmp_path), "WK_MANAGERTOKEN": 'se"cret-1'}, local_defaults=True)
    report = NodeReport(
        "http://u:se-2@h:1", bodies={"/health": b'{"status":"se\\"cret-1"}', "/metrics": b'x{l="se-2"} 1\n'}
    )
    redactor = Redactor({'se"cret-1', "se-2"})
    files = bundle.collect_files(
        [CheckResult("a", "ok", 'se"cret-1')], config, [report], 'tail se"cret-1 se-2\n', redactor
    )
    assert [name for name, content in files.items() if b"cret-1" in content or b"se-2" in content] == []
    assert json.loads(files["api-1/health.json"]) == {"status": "***"}
    assert files["log.txt"] == b"tail *** ***\n"
    assert "aiohttp" in json.loads(files["versions.json"])["packages"]


@pytest.mark.slow
def test_bundle_without_configuration_and_log() -> None:
    assert {"config.json", "log.txt"} & bundle.collect_files([], None, [], None, Redactor(set())).keys() == set()


def test_log_tail_starts_with_a_complete_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = tmp_path / "log"
    log.write_text("first line\nsecond line\nthird\n")
    assert bundle.read_log_tail(log) == "first line\nsecond line\nthird\n"
    monkeypatch.setattr(bundle, "LOG_TAIL_BYTES", 12)
    assert bundle.read_log_tail(log) == "third\n"


def test_archive_never_overwrites_a_file(tmp_path: Path) -> None:
    (tmp_path / "x.tar.gz").touch()
    with pytest.raises(FileExistsError):
        bundle.write_archive(tmp_path / "x.tar.gz", {})
