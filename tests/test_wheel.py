"""The wheel: its contents, its locked dependencies, and the build's leftovers."""

import shutil
import subprocess
import sys
from importlib.metadata import distribution
from pathlib import Path
from zipfile import ZipFile

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.downloads import download_environment
from tests.support.locked import require_locked_versions
from tests.test_repository import PROJECT, ROOT, files_of_the_project

# The build downloads setuptools.
pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    for path in files_of_the_project():
        name = path.relative_to(ROOT)
        if len(name.parts) == 1 or name.parts[0] in ("wukong", "sdk"):
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, tmp_path / name, follow_symlinks=False)
    return tmp_path


def build_wheel(project: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", project / "dist", project]
    return subprocess.run(command, env=download_environment(), capture_output=True, text=True, check=False)


def plant_leftovers(project: Path, package: str) -> Path:
    """Put a module into the build directory that setuptools uses by default."""
    planted = project / "build/lib" / package / "stale.py"
    planted.parent.mkdir(parents=True)
    planted.touch()
    return planted


@pytest.mark.slow
@pytest.mark.long
def test_the_wheel_has_exactly_the_package_and_leaves_nothing_for_the_build_of_another_version(clone: Path) -> None:
    package = {path.relative_to(clone).as_posix() for path in (clone / "wukong").rglob("*") if path.is_file()}
    planted = plant_leftovers(clone, "wukong")
    (clone / "wukongdata/plugins").mkdir(parents=True)
    (clone / "wukongdata/plugins/private.py").touch()
    built = build_wheel(clone)
    assert built.returncode == 0, built.stderr
    with ZipFile(next(clone.glob("dist/*-py3-none-any.whl"))) as wheel:
        assert {name for name in wheel.namelist() if ".dist-info/" not in name} == package
        for name in ("wukong-client.js", "elements.js", "wukong-media.js"):
            assert wheel.read(f"wukong/static/chat_demo/{name}") == (ROOT / "sdk/js" / name).read_bytes()
    assert {path for path in (clone / "build").rglob("*") if path.is_file()} == {planted}


@pytest.mark.slow
@pytest.mark.long
def test_the_wheel_of_the_sdk_has_no_leftovers(clone: Path) -> None:
    plant_leftovers(clone / "sdk", "wukong_client")
    built = build_wheel(clone / "sdk")
    assert built.returncode == 0, built.stderr
    with ZipFile(next(clone.glob("sdk/dist/*.whl"))) as wheel:
        assert "wukong_client/stale.py" not in wheel.namelist()


def test_the_extra_locked_has_the_versions_of_the_lock_file() -> None:
    """scripts/lock writes both."""
    extras = PROJECT["optional-dependencies"]
    lock = [Requirement(line) for line in (ROOT / "requirements.lock").read_text().splitlines() if line[0] != "#"]
    pins = {(each.name, each.specifier) for each in map(Requirement, extras["locked"])}
    assert pins <= {(each.name, each.specifier) for each in lock}

    require_locked_versions()
    names = {name for name, _ in pins}
    direct = [Requirement(line) for line in (*PROJECT["dependencies"], *extras["grpc"], *extras["console"])]
    indirect = [
        Requirement(line)
        for each in map(Requirement, extras["locked"])
        if not each.marker or each.marker.evaluate()
        for line in distribution(each.name).requires or ()
    ]
    needed = {each.name for each in direct + indirect if not each.marker or each.marker.evaluate({"extra": ""})}
    assert set(map(canonicalize_name, needed)) <= names
