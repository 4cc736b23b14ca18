"""Random faults of nodes and links under load, with a check of all messages, member lists and sessions.

WUKONG_NEMESIS_CYCLES: number of faults on three nodes; a single node gets half as many.
"""

import os
import random
from pathlib import Path

import pytest

from tests.cluster.nemesis import deck, line, run
from tests.support.cluster import SLOT_COUNT

pytestmark = pytest.mark.cluster

CYCLES = int(os.environ.get("WUKONG_NEMESIS_CYCLES", "4"))
# Faults that every change has to pass. scripts/soak-cluster uses all.
SHORT = {1: ["kill-all"], 3: ["kill-leader", "pause-leader", "silence-leader", "mute"]}


@pytest.mark.timeout(120 + 60 * CYCLES)
@pytest.mark.parametrize(("nodes", "slots", "cycles"), [(1, 1, CYCLES // 2), (3, 1, CYCLES), (3, SLOT_COUNT, CYCLES)])
async def test_no_message_is_lost_under_random_faults(tmp_path: Path, nodes: int, slots: int, cycles: int) -> None:
    seed = random.randrange(1 << 32)
    names = deck(random.Random(seed), SHORT[nodes], cycles)
    nemesis = await run(tmp_path, names, seed, nodes=nodes, slots=slots, report=lambda row: print(line(row)))
    assert nemesis.faults == [], "\n".join(nemesis.faults[:20])
    assert nemesis.totals["cycles"] == cycles
    for what in ("acknowledged", "changes", "reads"):
        assert nemesis.totals[what] > 10 * cycles, f"the load did nothing: {nemesis.totals}"


async def test_killing_a_front_loses_no_message(tmp_path: Path) -> None:
    seed = random.randrange(1 << 32)
    nemesis = await run(tmp_path, ["kill-front"], seed, nodes=1, fronts=2, report=lambda row: print(line(row)))
    assert nemesis.faults == [], "\n".join(nemesis.faults[:20])
    assert nemesis.totals["acknowledged"] > 10
