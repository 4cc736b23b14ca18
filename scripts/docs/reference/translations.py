"""The Chinese descriptions of keys and metrics.

Each line of chinese.txt has a name, the checksum of the English text that was translated, and the translation. So a
change of the English text is noticed until someone has looked at the Chinese one.
"""

import zlib
from pathlib import Path

from scripts.docs.reference.common import ROOT, CannotGenerate

CHINESE_FILE = Path(__file__).with_name("chinese.txt")


def checksum(english: str) -> str:
    return f"{zlib.crc32(english.encode()):08x}"


def translate(english: dict[str, str], translations: str) -> dict[str, str]:
    """Return the Chinese text for each name. Raises CannotGenerate if one is missing, outdated or no longer needed."""
    lines = [line.split(" ", 2) for line in translations.splitlines() if line and not line.startswith("#")]
    chinese = {name: text for name, translated, text in lines if translated == checksum(english.get(name, ""))}
    problems = [f"delete the line of {name}" for name, _, _ in lines if name not in english]
    problems += [f"translate: {name} {checksum(text)} {text}" for name, text in english.items() if name not in chinese]
    if problems:
        advice = f"update {CHINESE_FILE.relative_to(ROOT)}, and then run scripts/generate-reference:"
        raise CannotGenerate("\n".join([advice, *problems]))
    return chinese
