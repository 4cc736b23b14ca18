"""scripts/setup after a failure or an interruption, in a project whose Python only imitates the installation."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
RECORD = ".venv/lib/python3/site-packages/rocksdict-1.dist-info"
# The step that FAIL names fails, and the one that STALL names waits for Ctrl-C. Like pip, it skips a package that has a record.
PYTHON = f"""#!{sys.executable} -IS
import os, shutil, signal, sys
from pathlib import Path

def step(name):
    if os.environ.get("FAIL") == name:
        sys.exit(1)
    if os.environ.get("STALL") == name:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
        os.write(int(os.environ["STALLED"]), b"!")
        while signal.sigwait([signal.SIGINT]) and signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
            pass
        sys.exit("Traceback" if name == "venv" else 1)

if "venv" in sys.argv:
    venv = Path(sys.argv[-1])
    shutil.rmtree(venv, ignore_errors=True)
    (venv / "bin").mkdir(parents=True)
    (venv / "pyvenv.cfg").touch()
    shutil.copy(sys.argv[0], venv / "bin/python")
    step("venv")
    (venv / "bin/activate").touch()
elif "config" in sys.argv:
    print("index-url")
elif "install" in sys.argv:
    step("install")
    if "--editable" in sys.argv:
        Path(".venv/bin/wukong").touch(0o755)
    if "requirements.lock" in sys.argv and not os.path.exists("{RECORD}"):
        os.makedirs("{RECORD}")
        step("unpack")
        Path("{RECORD}/INSTALLER").write_text("pip")
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    inputs = ("pyproject.toml", "requirements.lock", "native/Cargo.toml", "native/src/lib.rs")
    for name in (*inputs, "scripts/setup", "scripts/docs/requirements.txt"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "python").write_text(PYTHON)
    (tmp_path / "python").chmod(0o755)
    return tmp_path


@contextmanager
def running_setup(project: Path, kind: str, stall: str = "") -> Iterator[subprocess.Popen[str]]:
    """Start the script as a terminal's foreground job. With `stall`, wait until it has reached that step."""
    reader, writer = os.pipe()
    # The tests may run in the background, where Ctrl-C is ignored.
    launcher = "import os, signal, sys; signal.signal(signal.SIGINT, signal.SIG_DFL); os.execvp('bash', sys.argv[1:])"
    with subprocess.Popen(
        [sys.executable, "-c", launcher, "bash", project / "scripts/setup", kind],
        env={**os.environ, "PYTHON": str(project / "python"), "STALL": stall, "STALLED": str(writer)},
        pass_fds=[writer],
        stderr=subprocess.PIPE,
        text=True,
        process_group=0,
    ) as setup:
        os.close(writer)
        try:
            assert not stall or os.read(reader, 1)
            yield setup
        finally:
            os.close(reader)
            with suppress(ProcessLookupError):
                os.killpg(setup.pid, signal.SIGKILL)


def install(project: Path, kind: str) -> str:
    with running_setup(project, kind) as setup:
        output = setup.communicate(timeout=60)[1]
    assert setup.returncode == 0, output
    return output


@pytest.mark.parametrize(("kind", "step"), [("runtime", "venv"), ("runtime", "unpack"), ("dev", "unpack")])
def test_ctrl_c_ends_an_installation_quietly_and_the_next_run_repairs_it(project: Path, kind: str, step: str) -> None:
    with running_setup(project, kind, stall=step) as setup:
        os.killpg(setup.pid, signal.SIGINT)
        # The output ends only when all of the script's processes have.
        output = setup.communicate(timeout=60)[1]
    assert setup.returncode == 130 and "Traceback" not in output and "cannot create" not in output
    install(project, kind)
    assert (project / ".venv/bin/activate").exists() and (project / RECORD / "INSTALLER").exists()
    assert install(project, kind) == ""


@pytest.mark.parametrize("missing", [f"{RECORD}/INSTALLER", ".venv/bin/wukong"])
def test_an_interrupted_update_is_repaired_although_an_earlier_run_has_finished(project: Path, missing: str) -> None:
    install(project, "runtime")
    (project / missing).unlink()
    install(project, "runtime")
    assert (project / missing).exists()


def test_after_an_installation_the_tests_are_compiled_again(project: Path) -> None:
    install(project, "runtime")
    (project / ".venv/compiled-quick").touch()
    install(project, "dev")
    assert not (project / ".venv/compiled-quick").exists()


def test_a_failed_update_fails_the_script_and_is_repeated(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(project, "runtime")
    (project / "requirements.lock").write_text("rocksdict==2")
    monkeypatch.setenv("FAIL", "install")
    with running_setup(project, "runtime") as setup:
        assert setup.wait(60) == 1
    monkeypatch.delenv("FAIL")
    assert "Installing Wukong" in install(project, "runtime")


@pytest.mark.parametrize(("kind", "venv"), [("runtime", ".venv"), ("docs", "scripts/docs/.venv")])
def test_after_an_upgrade_of_python_the_packages_are_installed_again(project: Path, kind: str, venv: str) -> None:
    install(project, "runtime")
    install(project, kind)
    assert install(project, kind) == ""
    # A real Python without any packages, as the link in a venv leads to after the upgrade.
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", project / "upgraded"], check=True, timeout=60)
    (project / venv / "bin/python").write_text(f'#!/bin/sh\nexec "{project}/upgraded/bin/python" "$@"')
    assert "Installing" in install(project, kind)
    assert install(project, kind) == ""


def test_an_environment_of_conda_is_used_instead_of_deleted(project: Path) -> None:
    for folder in ("bin", "conda-meta"):
        (project / ".venv" / folder).mkdir(parents=True)
    shutil.copy(project / "python", project / ".venv/bin/python")
    install(project, "runtime")
    assert (project / ".venv/conda-meta").exists() and (project / ".venv/bin/wukong").exists()


def test_a_script_says_that_it_waits_for_the_installation_of_another(project: Path) -> None:
    with running_setup(project, "runtime", stall="unpack") as first, running_setup(project, "runtime") as second:
        assert second.stderr is not None and second.stderr.readline().startswith("Waiting for another script")
        os.killpg(first.pid, signal.SIGINT)
        assert second.wait(60) == 0
