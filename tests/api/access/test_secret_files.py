"""Generated secrets in the data directory."""

import os
import stat
from pathlib import Path

import pytest

from wukong.api.access.secret_files import OPERATOR_TOKEN_FILE, load_or_create_secret
from wukong.errors import DataError


def test_a_secret_is_generated_once_and_readable_only_by_its_owner(tmp_path: Path) -> None:
    path = tmp_path / OPERATOR_TOKEN_FILE
    umask = os.umask(0)
    try:
        made = load_or_create_secret(path)
    finally:
        os.umask(umask)
    assert len(made) == 64
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert load_or_create_secret(path) == made == path.read_text()
    assert load_or_create_secret(tmp_path / "other") != made


@pytest.mark.parametrize("mode", [0o644, 0o640, 0o604, 0o620])
def test_a_secret_that_other_users_could_access_is_replaced(tmp_path: Path, mode: int) -> None:
    path = tmp_path / OPERATOR_TOKEN_FILE
    made = load_or_create_secret(path)
    path.chmod(mode)
    anew = load_or_create_secret(path)
    assert anew != made
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    path.chmod(mode)
    assert load_or_create_secret(path, accept_readable=True) == anew
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


@pytest.mark.parametrize("text", ["", "short", "\n" * 64, "a" * 65])
def test_an_invalid_secret_is_replaced(tmp_path: Path, text: str) -> None:
    path = tmp_path / OPERATOR_TOKEN_FILE
    path.write_text(text)
    path.chmod(0o600)
    assert len(load_or_create_secret(path)) == 64


def test_a_symbolic_link_is_not_followed(tmp_path: Path) -> None:
    known = tmp_path / "known"
    known.write_text("a" * 64)
    known.chmod(0o600)
    path = tmp_path / OPERATOR_TOKEN_FILE
    path.symlink_to(known)
    assert load_or_create_secret(path) != known.read_text()
    assert known.read_text() == "a" * 64


@pytest.mark.skipif(os.geteuid() != 0, reason="this user cannot give a file away")
def test_a_secret_owned_by_another_user_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / OPERATOR_TOKEN_FILE
    made = load_or_create_secret(path)
    os.chown(path, 12_345, -1)
    assert load_or_create_secret(path) != made


def test_a_directory_at_the_secrets_path_is_an_error(tmp_path: Path) -> None:
    (tmp_path / OPERATOR_TOKEN_FILE).mkdir()
    with pytest.raises(DataError, match=str(tmp_path / OPERATOR_TOKEN_FILE)):
        load_or_create_secret(tmp_path / OPERATOR_TOKEN_FILE)
