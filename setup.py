"""The parts of the build that pyproject.toml cannot express."""

import os
from tempfile import TemporaryDirectory

from setuptools import setup
from setuptools_rust import Binding, RustExtension

codec = RustExtension(
    "wukong._native",
    "native/Cargo.toml",
    binding=Binding.NoBinding,
    args=["--locked"],
    debug=False,
    # Without cargo, or if its build fails, the package is plain Python.
    optional=os.environ.get("WUKONG_REQUIRE_CODEC") != "1",
)

# setuptools packs all that it finds in its build directory. In ./build, that includes the modules of other versions.
with TemporaryDirectory() as build:
    setup(rust_extensions=[codec], options={"build": {"build_base": build}})
