"""The PEP 517 build backend, which generates the package `wukong_client` before setuptools builds it."""

from pathlib import Path

import source
from setuptools.build_meta import *  # noqa: F403 - the calls themselves

# Each call comes to a fresh process. A source package has the files, and no server beside it.
if source.SERVER.is_dir():
    source.make(Path(__file__).parent / "wukong_client")
