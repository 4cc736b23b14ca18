import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_script_for_every_shell(wukong: RunWukong, shell: str) -> None:
    found = json_output(wukong("completion", shell, "--json"))
    assert found["shell"] == shell
    assert "_WUKONG_COMPLETE" in found["script"]
    assert wukong("completion", shell).stdout.strip() == found["script"].strip()


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("bash") is None, reason="no bash here")
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (["do"], "doctor"),
        (["cluster", "rep"], "replace"),
        (["top", "--on"], "--once"),
        (["send", "--type", "per"], "person"),
    ],
)
def test_bash_completes_commands_options_and_channel_types(tmp_path: Path, line: list[str], expected: str) -> None:
    program = tmp_path / "wukong"
    # The program's name decides which variable Typer reads.
    program.write_text(f"#!{sys.executable}\nfrom wukong.cli.main import main\n\nmain()\n")
    program.chmod(0o755)
    words = " ".join(f'"{word}"' for word in ["wukong", *line])
    script = f'eval "$(wukong completion bash)"; COMP_WORDS=({words}); COMP_CWORD={len(line)}\n'
    script += '_wukong_completion wukong; echo "${COMPREPLY[*]}"'
    finished = subprocess.run(
        ["bash", "-c", script],
        env={**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert expected in finished.stdout.split(), finished.stderr
