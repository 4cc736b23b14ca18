"""A site of the last release keeps its 16 slots without a setting, also on nodes that start empty."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.recovery.data_copies import read_seqs, send
from tests.support.cluster import DEFAULT_SLOTS, ClusterProcesses
from tests.support.released import released_program
from tests.support.server import ROOT


@pytest.mark.cluster
async def test_nodes_that_found_join_or_are_upgraded_take_the_slots_of_0_16(tmp_path: Path) -> None:
    with closing(ClusterProcesses(tmp_path, settings=DEFAULT_SLOTS, proxied=False)) as cluster:
        first, second, third = cluster
        # The old program decides, and only counts founders with its own number.
        first.program = second.program = released_program("0.16")
        await asyncio.to_thread(cluster.start)
        assert [len(node.slots()) for node in cluster] == [16, 16, 16]
        await send(third, b"first")

        assert second.stop() == 0
        second.program = ROOT
        await asyncio.to_thread(second.start)

        old_disk = third.disk()
        third.kill()
        shutil.rmtree(third.data_dir)
        await asyncio.to_thread(third.start)
        await asyncio.to_thread(cluster.wait_taken_in, third, old_disk)
        for node in cluster:
            assert (len(node.slots()), await read_seqs(node)) == (16, [1])
        assert third.complaints() == []

        assert third.stop() == 0
        third.program = first.program
        await asyncio.to_thread(third.start)
        assert await read_seqs(third) == [1]
