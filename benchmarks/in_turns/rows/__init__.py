"""The rows of `in_turns`. Each module is a group, and gets a table of its own."""

from importlib import import_module

from benchmarks.in_turns.scenarios import DECLARED, GROUPS

for _group in GROUPS:
    import_module(f"{__name__}.{_group}")
SCENARIOS = sorted(DECLARED, key=lambda scenario: GROUPS.index(scenario.group))
