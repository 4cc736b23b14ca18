"""Compares the installed packages with requirements.lock."""

from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

import pytest
from packaging.requirements import Requirement


def read_locked_versions() -> dict[str, str]:
    """Return the locked version of each package that this platform needs."""
    lines = (Path(__file__).parents[2] / "requirements.lock").read_text().splitlines()
    rows = [Requirement(line) for line in lines if not line.startswith("#")]
    return {row.name: str(row.specifier).removeprefix("==") for row in rows if not row.marker or row.marker.evaluate()}


def has_locked_versions() -> bool:
    """Whether all packages are installed as by our scripts. Plain pip and uv choose other versions."""
    try:
        return all(version(name) == locked for name, locked in read_locked_versions().items())
    except PackageNotFoundError:
        return False


def require_locked_versions() -> None:
    """Skip a test that reads what the locked packages depend on, if other versions are installed."""
    __tracebackhide__ = True
    if not has_locked_versions():
        pytest.skip("needs the package versions of requirements.lock, which scripts/test installs")
