"""How much of the log a leader keeps for a running snapshot."""

from types import SimpleNamespace

import pytest

from wukong.raft.config import RaftConfig
from wukong.raft.log import FIRST_INDEX, GroupLog
from wukong.raft.trimming import ENTRY_OVERHEAD_BYTES, trim_index


@pytest.mark.parametrize(("group_count", "kept_count"), [(1, 320), (4, 80), (16, 50)])
def test_fewer_groups_each_keep_more_entries_for_a_snapshot(group_count, kept_count):
    log, config = GroupLog(0), RaftConfig(retain_bytes=0, pinned_bytes=320_000)
    for index in range(FIRST_INDEX + 1, 1_000):
        log.add(bytes(1_000 - ENTRY_OVERHEAD_BYTES), index, 1)
    raw = SimpleNamespace(has_peers=True, is_leader=False, log=log)
    end = trim_index(raw, log.last_index, FIRST_INDEX, config, group_count, ())
    assert log.last_index - end == pytest.approx(kept_count, abs=1)
