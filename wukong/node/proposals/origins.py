"""Numbers of the origins, the processes that propose commands. A node's core has the node's id, a worker its own."""

from typing import Final

from wukong.limits import MAX_NODE_ID

_STEP: Final = MAX_NODE_ID + 1
# All incarnations of a process are equal modulo this number, and differ from those of the previous process. That
# matters when the log of the last process is not applied yet, or the clock was set back.
INCARNATION_MODULUS: Final = 4_096
_WORKER_STARTS_COUNT: Final = 64
"""Successive starts of a worker under one core that get different start numbers."""


def origin_of(node: int, worker: int) -> int:
    """worker: counts from 1; 0 for the core."""
    return node + worker * _STEP


def node_of(origin: int) -> int:
    return origin % _STEP


def worker_of(origin: int) -> int:
    """The number of an origin's worker; 0 for a core."""
    return origin // _STEP


def worker_start_number(core_start_number: int, earlier_starts: int) -> int:
    """The `start_number` of a worker's `Node`, which differs from its predecessor's also if the core has restarted."""
    return (core_start_number * _WORKER_STARTS_COUNT + earlier_starts % _WORKER_STARTS_COUNT) % INCARNATION_MODULUS
