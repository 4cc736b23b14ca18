"""The part of the build that pyproject.toml cannot express."""

from tempfile import TemporaryDirectory

from setuptools import setup

# setuptools packs all that it finds in its build directory. In ./build, that includes the modules of other versions.
with TemporaryDirectory() as build:
    setup(options={"build": {"build_base": build}})
