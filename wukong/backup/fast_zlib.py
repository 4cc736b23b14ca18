"""The module `zlib`, replaced by that of isal where it is installed. It has the same formats, and is much faster."""

import zlib
from contextlib import suppress
from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    with suppress(ImportError):
        from isal import isal_zlib as zlib

__all__ = ["zlib"]
