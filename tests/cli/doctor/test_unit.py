"""The doctor compares the configured directories with the sandbox of deploy/wukong.service."""

import shutil
from pathlib import Path

import pytest

from tests.support.server import ROOT
from wukong.cli.doctor import unit
from wukong.cli.setup.services import render_server_unit
from wukong.config import Config, load_config

CONFIG_PATH = Path("/var/lib/wukong/wk.yaml")
FILES = {"WK_WUKONG_FILES_URL": "https://im.example.com", "WK_WUKONG_FILES_DIR": "/mnt/shared files"}


@pytest.fixture(autouse=True)
def drop_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(unit, "UNITS_DIRECTORY", tmp_path)
    for name in ("wukong.service", "wukong-backup.service"):
        shutil.copy(ROOT / "deploy" / name, tmp_path)
    (tmp_path / "wukong.service.d").mkdir()
    return tmp_path / "wukong.service.d/override.conf"


def config_of(variables: dict[str, str]) -> Config:
    return load_config(None, {"WK_ROOTDIR": "/var/lib/wukong/wukongdata", **variables}, local_defaults=True)[0]


def check(path: Path = CONFIG_PATH, **variables: str) -> list[str]:
    return [f"{each.level} {each.text}: {each.advice}" for each in unit.check_units(path, config_of(variables))]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("variables", "path"),
    [
        (FILES, "/mnt/shared files"),
        ({"WK_DATADIR": "/var/lib/wukong-2", "WK_WUKONG_FILES_DIR": "/var/lib/wukong/files"}, "/var/lib/wukong-2"),
        ({"WK_LOGGER_DIR": "/var/log/chat"}, "/var/log/chat"),
        (
            {"WK_ROOTDIR": "/srv", "WK_DATADIR": "/var/lib/wukong/data", "WK_PLUGIN_INSTALL": "https://a.test/a.wkp"},
            "/srv/plugins",
        ),
    ],
)
def test_a_directory_outside_the_sandbox_is_an_error_until_the_unit_names_it(
    drop_in: Path, variables: dict[str, str], path: str
) -> None:
    (error,) = check(**variables)
    assert error.startswith(f"error {path} (") and "ReadWritePaths" in error
    drop_in.write_text(f'[Service]\nReadWritePaths=/other \\\n  "-{path}"\n')
    assert check(**variables)[0].startswith("ok")
    drop_in.with_name("reset.conf").write_text("[Service]\nReadWritePaths=\n")
    assert check(**variables) == [error]


def test_the_advised_command_opens_every_directory(tmp_path: Path) -> None:
    variables = FILES | {"WK_DATADIR": "/home/op/data", "WK_LOGGER_DIR": "/var/log/100%"}
    assert ["wukong setup" in each for each in check(**variables)] == [True] * 3
    (tmp_path / "wukong.service").write_text(render_server_unit(config_of(variables), CONFIG_PATH))
    assert check(**variables)[0].startswith("ok")


def test_a_home_directory_stays_hidden(drop_in: Path) -> None:
    drop_in.write_text("[Service]\nReadWritePaths=/home/op\n")
    assert "ProtectHome" in check(WK_DATADIR="/home/op/data")[0]


def test_only_a_sandbox_around_this_configuration_counts(drop_in: Path) -> None:
    assert check(Path("/etc/other.yaml"), **FILES) == []
    drop_in.write_text("[Service]\nProtectSystem=no\n")
    assert check(**FILES)[0].startswith("ok")
