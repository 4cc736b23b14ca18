"""Scales limits of a node's background work by the slots that it leads, so that they don't depend on their number."""

from collections.abc import Sequence

from wukong.channel.state import State
from wukong.node.proposals.origins import node_of


def scale_by_share(limit: int, states: Sequence[State], slots_count: int) -> int:
    """The part of a limit per node that a process gets if it works for `slots_count` slots; at least 1.

    The cluster's total is the limit times its running nodes. So the only leader among three nodes gets three times the
    limit, and each of two workers on a single node gets half of it."""
    running = {node_of(origin) for origin, row in states[0].origins.items() if not row.ended}
    return max(1, round(limit * max(1, len(running)) * slots_count / len(states)))
