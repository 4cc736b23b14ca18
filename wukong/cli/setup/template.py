"""The templates of the files that `wukong setup` writes. scripts/generate-deploy makes the samples in deploy/ of them.

`@name` stands for a value. The lines between `@if name` and `@end name` are left out if that value is empty.
"""

import re
from pathlib import Path
from string import Template
from typing import Final

_DIRECTORY: Final = Path(__file__).parent / "templates"
_SECTION: Final = re.compile(r"^@if (\w+)\n(.*?)^@end \1\n", re.MULTILINE | re.DOTALL)


class _Template(Template):
    delimiter = "@"  # nginx and systemd use the dollar sign


def render(name: str, **values: object) -> str:
    """Fill in a template. The caller has checked or quoted the values."""
    text = (_DIRECTORY / name).read_text(encoding="utf-8")
    return _Template(_SECTION.sub(lambda found: found[2] if values[found[1]] else "", text)).substitute(values)
