"""Checks the nesting of a JSON text without parsing it, in a few passes over its bytes."""

from typing import Final

_OTHER_BYTES: Final = bytes(byte for byte in range(256) if byte not in b'"[]{}')
_OPENINGS: Final = bytes(byte in b"[{" for byte in range(256))
_CLOSINGS: Final = bytes(byte in b"]}" for byte in range(256))


def is_deeper_than(text: bytes, levels: int) -> bool:
    """Whether JSON has over `levels` nested objects and arrays, for up to 100. Other texts give any result."""
    if text.count(b"{") + text.count(b"[") <= levels:
        return False
    brackets = _brackets_outside_strings(text)
    # The depths are the running sums of +1 and -1 for each bracket, which a loop would need over 10 ms to add up. If
    # these steps are the digits of a number in base 256, their running sums are the digits of that number / 255.
    steps = int.from_bytes(brackets.translate(_OPENINGS)) - int.from_bytes(brackets.translate(_CLOSINGS))
    depths = (abs(steps) // 255).to_bytes(len(brackets))
    return bool(depths.translate(None, delete=bytes(range(levels + 1))))


def _brackets_outside_strings(text: bytes) -> bytes:
    marks = text.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, delete=_OTHER_BYTES)
    # Two adjacent quotes enclose no bracket. Without them, few pieces are left.
    return b"".join(marks.replace(b'""', b"").split(b'"')[::2])
