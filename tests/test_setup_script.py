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
# The step that FAIL names fails, and the one that STALL names waits for Ctrl-C.
# Like pip, this Python skips a package that has a record.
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
elif "!= (3, 14)" in sys.argv[-1]:
    sys.exit(Path(sys.argv[0]).parent.name == "unsupported")
elif "ensurepip" in sys.argv[-1]:
    step("ensurepip")
elif "config" in sys.argv:
    print("index-url")
elif sys.argv[-3:] == ["--constraint", "requirements.lock", "uv"]:
    step("uv")
    shutil.copy(sys.argv[0], Path(sys.argv[0]).with_name("uv"))
elif sys.argv[1:3] == ["python", "install"]:
    folder = Path(os.environ["UV_PYTHON_INSTALL_DIR"], f"cpython-{{sys.argv[-1]}}.1-linux/bin")
    folder.mkdir(parents=True)
    step("download")
    shutil.copy(sys.argv[0], folder / f"python{{sys.argv[-1]}}")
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
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    project = tmp_path / "a clone"
    for name in ("pyproject.toml", "requirements.lock", "scripts/setup", "scripts/docs/requirements.txt"):
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, project / name)
    (project / "python").write_text(PYTHON)
    (project / "python").chmod(0o755)
    monkeypatch.setenv("PYTHON", str(project / "python"))
    return project


@pytest.fixture
def unsupported_python(project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only Python on a PATH that otherwise has just the tools that the script needs."""
    folder = tmp_path / "unsupported"
    folder.mkdir()
    for tool in ("bash", "cat", "cksum", "dirname", "id", "rm"):
        (folder / tool).symlink_to(shutil.which(tool) or tool)
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("PYTHON")
    return shutil.copy(project / "python", folder / "python3")


@contextmanager
def running_setup(project: Path, kind: str, stall: str = "") -> Iterator[subprocess.Popen[str]]:
    """Start the script as a terminal's foreground job. With `stall`, wait until it has reached that step."""
    reader, writer = os.pipe()
    # The tests may run in the background, where Ctrl-C is ignored.
    launcher = "import os, signal, sys; signal.signal(signal.SIGINT, signal.SIG_DFL); os.execvp('bash', sys.argv[1:])"
    with subprocess.Popen(
        [sys.executable, "-c", launcher, "bash", project / "scripts/setup", kind],
        env={**os.environ, "STALL": stall, "STALLED": str(writer)},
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


def run_failing_setup(project: Path) -> str:
    with running_setup(project, "runtime") as setup:
        output = setup.communicate(timeout=60)[1]
    assert setup.returncode == 1, output
    return output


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


@pytest.mark.slow
def test_after_an_installation_the_tests_are_compiled_again(project: Path) -> None:
    install(project, "runtime")
    (project / ".venv/compiled-quick").touch()
    install(project, "dev")
    assert not (project / ".venv/compiled-quick").exists()


@pytest.mark.slow
def test_a_failed_update_fails_the_script_and_is_repeated(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(project, "runtime")
    (project / "requirements.lock").write_text("rocksdict==2")
    monkeypatch.setenv("FAIL", "install")
    run_failing_setup(project)
    monkeypatch.delenv("FAIL")
    assert "Installing Wukong" in install(project, "runtime")


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.usefixtures("unsupported_python")
def test_without_a_supported_python_one_is_downloaded_once_even_if_the_project_moves(project: Path) -> None:
    assert "Downloading Python 3.14" in install(project, "runtime")
    assert [path.name for path in (project / ".python").iterdir()] == ["cpython-3.14.1-linux"]
    assert install(project, "runtime") == ""
    output = install(project.rename(project.with_name("moved")), "runtime")
    assert "Creating .venv" in output and "Downloading" not in output


@pytest.mark.slow
@pytest.mark.usefixtures("unsupported_python")
@pytest.mark.parametrize("step", ["venv", "uv", "download"])
def test_ctrl_c_ends_the_download_of_python_quietly_and_the_next_run_repeats_it(project: Path, step: str) -> None:
    with running_setup(project, "runtime", stall=step) as setup:
        os.killpg(setup.pid, signal.SIGINT)
        output = setup.communicate(timeout=60)[1]
    assert setup.returncode == 130 and len(output.splitlines()) == 1
    assert "Downloading Python 3.14" in install(project, "runtime")


@pytest.mark.slow
@pytest.mark.usefixtures("unsupported_python")
@pytest.mark.parametrize("step", ["ensurepip", "uv", "download"])
def test_if_the_download_of_python_fails_the_script_says_how_to_install_it(
    project: Path, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAIL", step)
    output = run_failing_setup(project)
    assert "Downloading Python 3.14" in output and "uv python install 3.14" in output
    assert ("sudo apt install" in output) == (step == "ensurepip")


def test_a_python_that_the_user_has_named_is_not_replaced_by_a_download(
    project: Path, unsupported_python: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHON", str(unsupported_python))
    assert run_failing_setup(project).startswith("Wukong needs Python")


def test_without_any_python_the_script_only_says_how_to_install_one(project: Path, unsupported_python: Path) -> None:
    unsupported_python.unlink()
    assert run_failing_setup(project).startswith("Wukong needs Python")
