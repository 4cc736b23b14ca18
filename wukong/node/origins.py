"""Numbers of the origins, the processes that propose commands. A node's core has the node's id, a worker its own."""

from typing import Final

from wukong.limits import MAX_NODE_ID

_STEP: Final = MAX_NODE_ID + 1


def origin_of(node: int, worker: int) -> int:
    """worker: counts from 1; 0 for the core."""
    return node + worker * _STEP


def node_of(origin: int) -> int:
    return origin % _STEP


def worker_of(origin: int) -> int:
    """The number of an origin's worker; 0 for a core."""
    return origin // _STEP
