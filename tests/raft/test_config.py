"""How the Raft settings follow from the configuration."""

import dataclasses

from msgspec.structs import replace

from wukong.config import Config
from wukong.raft.config import RaftConfig


def test_the_timers_follow_from_the_heartbeat_and_the_election_timeout() -> None:
    for heartbeat_ms, tick_ms in ((300, 200), (6, 5)):
        limits = dataclasses.replace(Config().wukong, heartbeat_ms=heartbeat_ms, election_ms=1_000)
        raft = RaftConfig.of(dataclasses.replace(Config(), wukong=limits), slot_count=1)
        assert (raft.heartbeat_ms, raft.tick_ms) == (heartbeat_ms, tick_ms)
        assert (raft.election_min_ms, raft.election_max_ms) == (1_000, 2_000)
        assert raft.quorum_timeout_ms == 2_000 + heartbeat_ms


def test_a_size_limit_only_lowers_the_limits_of_the_log() -> None:
    config = RaftConfig(retain_bytes=5, pinned_bytes=20, trim_bytes=30)
    assert config.with_log_size(10) == replace(config, retain_bytes=0, pinned_bytes=10, trim_bytes=10)
    assert config.with_log_size(40) == replace(config, retain_bytes=0)
