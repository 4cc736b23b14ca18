"""The code blocks of a checkout's manual."""

import re
from pathlib import Path
from textwrap import dedent

_BLOCK = re.compile(r"^( *)```(\w*)[^\n]*\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)


class Guide:
    def __init__(self, checkout: Path) -> None:
        self.checkout = checkout

    @property
    def sdk_wheel(self) -> Path:
        """The wheel of the Python SDK, once it is built."""
        (wheel,) = self.checkout.glob("sdk/dist/*.whl")
        return wheel

    def blocks(self, page: str, heading: str, language: str = "sh") -> list[str]:
        """Return the blocks between a heading and the next one, also those in lists."""
        text = (self.checkout / "docs" / page).read_text()
        section = re.split(r"\n\n##+ ", text[text.index(f"# {heading}\n") :])[0]
        return [dedent(code) for _, kind, code in _BLOCK.findall(section) if kind == language]

    def block(self, page: str, heading: str, language: str = "sh") -> str:
        """Return a section's only block."""
        (found,) = self.blocks(page, heading, language)
        return found

    def packages(self, *sections: str) -> list[str]:
        """Return the Debian packages that sections of the page on installation name."""
        text = "".join(self.block("install.md", heading) for heading in sections)
        return " ".join(re.findall(r"^apt install (.*)", text, re.MULTILINE)).split()
