"""The cases, and what the command exchanges with the process that runs them."""

from typing import Literal

import msgspec

from benchmarks.day_mix import DAY

Unit = Literal["calls", "reads", "instructions", "cpu", "stacks"]

CALLS_PREFIX = "calls_"
"""Marks a case whose apps use the calls of docs/calls.md instead of a back end's routes."""
_APP_CASES = ["day", "start_50", "start_200", "first_sync_50", "first_sync_200", "history", "clear_unread", "login_50"]
CASES = ["day", *DAY, "login_50", "pairs", "reply_20", *(CALLS_PREFIX + case for case in _APP_CASES)]
"""In the order in which they run. The calls come last, because their apps stay connected and receive messages."""


class Plan(msgspec.Struct, frozen=True):
    """The settings of a measurement. The command's options describe the fields."""

    cases: tuple[str, ...] = tuple(case for case in CASES if case != "reply_20")
    """Earlier commits have no threads."""
    unit: Unit = "calls"
    nodes_count: int = 1
    is_cold: bool = False
    together_count: int = 16
    times: int = 1


class Job(msgspec.Struct):
    """A plan with the configuration file and the ports of each node, and the port of the webhook."""

    plan: Plan
    configs: list[str]
    tcp_ports: list[int]
    http_ports: list[int]
    webhook_port: int


class Cost(msgspec.Struct):
    """The cost of one operation. details: its parts by function, kind of row or call stack."""

    value: float
    details: dict[str, float] = {}


Results = dict[str, dict[str, Cost]]
"""By case, then by unit."""
