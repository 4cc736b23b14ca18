"""Assumptions about pysyncobj, which hold for one reviewed version of syncobj.py."""

import contextlib
import hashlib
import pickle
import random
import socket
import threading
from pathlib import Path
from typing import Any

import pysyncobj.pickle
import pysyncobj.syncobj as syncobj
import pytest
from pysyncobj.version import VERSION

from tests.raft.manual_cluster import CONFIG, ManualCluster, voters
from wukong.raft.core import RaftGroup
from wukong.raft.log import Change, GroupLog


def test_the_core_is_the_reviewed_one() -> None:
    assert VERSION == "0.3.17"
    reviewed = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
    assert hashlib.sha256(Path(syncobj.__file__).read_bytes()).hexdigest() == reviewed


def test_the_library_leaves_no_windows_shim_in_socket() -> None:
    assert socket.inet_ntop(socket.AF_INET, b"\x7f\0\0\1") == "127.0.0.1"


def group(node_id: int = 1, others: tuple[int, ...] = ()) -> RaftGroup:
    log = GroupLog(0)
    log.set_members(voters(node_id, *others))
    return RaftGroup(node_id, log, 1, CONFIG, random.Random(0), 0.0)


def files_and_threads() -> set[object]:
    """The open files and the threads of this process. Leftovers of earlier tests may end at any time."""
    found: set[object] = set(threading.enumerate())
    for descriptor in list(Path("/proc/self/fd").glob("*")):
        with contextlib.suppress(FileNotFoundError):
            found.add((descriptor, descriptor.readlink()))
    return found


def test_64_groups_open_no_files_and_start_no_threads() -> None:
    before = files_and_threads()
    groups = [group() for _ in range(64)]
    assert files_and_threads() - before == set()
    assert len(groups) == 64


def test_a_running_cluster_pickles_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    def forbidden(*_: Any, **__: Any) -> None:
        raise AssertionError("pickle")

    for module in (pysyncobj.pickle, pickle):
        for name in ("dumps", "loads", "dump", "load"):
            monkeypatch.setattr(module, name, forbidden)
    cluster = ManualCluster()
    cluster.elect(1)
    cluster.settle()
    cluster.propose(1, b"a", b"x" * 200_000)
    cluster.settle()
    assert cluster[1].raw.change_members(Change("learn", 4))
    cluster.settle()
    assert cluster[2].values == [b"a", b"x" * 200_000]


def test_the_core_does_not_apply_its_own_kinds_of_commands() -> None:
    raft = group()
    raft.log.add(b"\x03" + b"cos\nsystem\n(S'false'\ntR.", 2, 0)  # a code version change, pickled
    raft._SyncObj__raftCommitIndex = 2
    raft._SyncObj__applyLogEntries()
    assert raft.committed == [raft.log[1]]


def test_the_core_keeps_no_snapshot_of_its_own() -> None:
    with pytest.raises(AssertionError, match="dump"):
        group()._SyncObj__loadDumpFile(False)


def test_election_times_are_drawn_from_the_given_source() -> None:
    def times(seed: int) -> list[float]:
        log = GroupLog(0)
        log.set_members(voters(1, 2, 3))
        raft = RaftGroup(1, log, 1, CONFIG, random.Random(seed), 0.0)
        return [raft._SyncObj__generateRaftTimeout() for _ in range(5)]

    assert times(1) == times(1) != times(2)
    assert all(0.4 <= seconds <= 1.4 for seconds in times(3))
