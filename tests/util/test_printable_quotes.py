"""Secrets with quotation marks or invisible characters, probably copied by mistake, cause a warning."""

from pathlib import Path

import pytest

from wukong.config import config_keys, load_config
from wukong.config.keys import environment_name
from wukong.util.printable import describe_stray_characters

STRANGE = [
    '"hunter2-hunter2-hunter2-hunter2-"',
    "'hunter2-hunter2-hunter2-hunter2-'",
    "“hunter2-hunter2-hunter2-hunter2-”",
    "\ufeffhunter2-hunter2-hunter2-hunter2-",
    "hunter2\u200b-hunter2-hunter2-hunter2-",
]
SECRETS = [
    key.path
    for key in config_keys()
    if key.value_type.sensitive
    and not key.value_type.nested
    and key.path not in ("auth.users", "auth.moderators", "wukong.files.url", "wukong.files.s3.endpoint")
    and "ddr" not in key.path
]


@pytest.mark.slow
@pytest.mark.parametrize("text", STRANGE)
@pytest.mark.parametrize("path", SECRETS)
def test_every_secret_is_checked_from_files_and_environment(tmp_path: Path, path: str, text: str) -> None:
    file = tmp_path / "wk.yaml"
    file.write_text(f"{path}: {'|-' if text[0] in chr(34) + chr(39) else ''}\n  {text}\n")
    required = {"WK_MANAGERTOKEN": "another-token"} if path == "backendToken" else {}
    # With files on, one key of a bucket would require the others.
    required["WK_WUKONG_FILES_ADDR"] = "127.0.0.1:0"
    for source, environ in ((file, {}), (None, {environment_name(path): text})):
        _, warnings = load_config(source, {"HOME": "/home/op", **required, **environ}, local_defaults=True)
        (warning,) = [each for each in warnings if "part of the value" in each]
        assert warning.startswith(path)
        assert "hunter2" not in warning


def test_a_line_end_after_a_secret_is_ignored() -> None:
    config, warnings = load_config(None, {"WK_MANAGERTOKEN": "a-token\r"}, local_defaults=True)
    assert (config.manager_token, warnings) == ("a-token", [])


@pytest.mark.parametrize("text", ["", "a", "it's", '"', "a b", "密码", "x'y'z"])
def test_an_ordinary_value_is_left_alone(text: str) -> None:
    assert describe_stray_characters(text) == ""
