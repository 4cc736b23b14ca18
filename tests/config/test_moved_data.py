from pathlib import Path

import pytest

from tests.config.loading import QUIET
from wukong.config import load_config
from wukong.config.moved_data import moved_data_warnings


def test_a_new_node_can_start_in_a_deleted_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (file := tmp_path / "wk.yaml").write_text(f"rootDir: {tmp_path}/root")
    (deleted := tmp_path / "deleted").mkdir()
    with monkeypatch.context() as patch:
        patch.chdir(deleted)
        deleted.rmdir()
        config, _ = load_config(file, QUIET, local_defaults=False, detect_ip=lambda: "")
        assert moved_data_warnings(config, {}) == []
