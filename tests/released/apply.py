"""Applies log entries from stdin with any version of the package `wukong`, and prints the results.

Input and output are msgpack. The output has each entry's outcomes and effects, then the final rows.
"""

import sys
from typing import Any

import msgspec

from wukong.channel.commands import decode_entry
from wukong.channel.machine import apply_pack
from wukong.channel.state import State
from wukong.store.overlay import Overlay

try:
    from wukong.store.memory import MemoryStore  # where the released program has it
except ImportError:
    from tests.support.memory_store import MemoryStore


def plain(value: Any) -> Any:
    """Key struct fields by position, because later versions may append and rename fields."""
    if isinstance(value, msgspec.Struct):
        fields = {str(place): plain(getattr(value, name)) for place, name in enumerate(value.__struct_fields__)}
        return {"struct": type(value).__name__, **fields}
    return [plain(each) for each in value] if isinstance(value, list | tuple) else value


def main() -> None:
    state = State(5, Overlay(MemoryStore()).view(b"slot"))
    results = []
    for index, entry in enumerate(msgspec.msgpack.decode(sys.stdin.buffer.read()), 1):
        outcomes = [apply_pack(state, index, pack) for pack in decode_entry(entry)]
        # Only hints and purges follow from these effects, so they need no format.
        effects = [effect for effect in state.effects if type(effect).__name__ not in ("ChatChanged", "ContentErased")]
        results.append(plain([outcomes, effects]))
        state.effects.clear()
    # With PYTHONUNBUFFERED, sys.stdout would drop the rest of a write that a signal interrupts.
    with open(sys.stdout.fileno(), "wb", closefd=False) as output:
        output.write(msgspec.msgpack.encode([results, state.view.scan()]))


if __name__ == "__main__":
    main()
