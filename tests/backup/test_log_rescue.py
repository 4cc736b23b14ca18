"""Incremental backups from the log of a single server whose database is damaged."""

import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from tests.backup.backup_files import applied, everything_of, make, point_of
from wukong.backup.lineage import Lineage
from wukong.backup.log_rescue import back_up_log
from wukong.backup.offline import back_up_directories
from wukong.backup.restore import Target, restore, restored_formation
from wukong.channel.commands import Command, RaiseFormat, SendMessage, encode_command, encode_entry, encode_pack
from wukong.channel.messages.messages import FIRST_MS
from wukong.channel.schema.ids import ChannelId
from wukong.constants import GROUP
from wukong.errors import DataError
from wukong.node.archive.files import ArchiveFiles
from wukong.raft.log import NO_OP_COMMAND, REGULAR
from wukong.raft.wal import Wal
from wukong.store.generations import slot_prefix
from wukong.store.rocks import RocksStore

pytestmark = pytest.mark.slow
HELLO = SendMessage(ChannelId(GROUP, "lunch"), False, "ann", b"hello", trusted=True)


class Server:
    """The data directory of node 1. The logs of its two slots begin after index 9."""

    def __init__(self, folder: Path, nodes: tuple[int, ...] = (1,), cluster: int = 77) -> None:
        self.data, self.backups = folder / "data", folder / "backups"
        formation = restored_formation(cluster, nodes)
        seed = make(folder / "seed" / "1", [("rows", 9, 2, [applied(9, 2)])] * 2)
        restore(point_of(seed.path), Target(1, self.data), formation)
        self.archive = ArchiveFiles(self.data / "archive", 2, dict(formation.members)[1])

    def write(self, command: Command = HELLO, after_ms: int = 1) -> None:
        with closing(Wal.open(self.data / "wal", node_id=1, group_count=2)) as wal:
            log = wal.logs[0]
            pack = encode_pack(1, 5, log.last_index - 8, 0, FIRST_MS + after_ms, [encode_command(command)])
            log.add(bytes((REGULAR,)) + encode_entry([pack]), log.last_index + 1, 2)
            wal.append(log.pop_records())
            batch = wal.next_batch()
            assert batch is not None
            wal.write(batch)

    def file(self, pattern: str) -> Path:
        return max(self.data.glob(pattern))


@pytest.fixture
def server(tmp_path: Path) -> Server:
    """A single server with one message in a backup, and a second one only in its log."""
    server = Server(tmp_path)
    server.write()
    back_up_directories(server.backups, [server.data])
    server.write(after_ms=5_000)
    return server


@pytest.mark.parametrize(
    "damage",
    [
        lambda server: server.file("store/MANIFEST-*").write_bytes(b"damaged" * 9),
        lambda server: server.file("store/*.sst").unlink(),
        lambda server: server.file("store/CURRENT").unlink(),
        lambda server: shutil.rmtree(server.data / "store"),
        lambda server: [each.unlink() for each in server.data.glob("store/*")],
    ],
)
def test_the_log_alone_gives_the_same_facts_as_the_intact_database(
    server: Server, tmp_path: Path, damage: Callable[[Server], object]
) -> None:
    server.write(RaiseFormat(9), after_ms=6_000)
    expected = back_up_directories(tmp_path / "intact", [server.data]).backup.manifest
    damage(server)
    before = everything_of(server.data)
    with pytest.raises(DataError, match="--incremental"):
        back_up_directories(server.backups, [server.data])
    (_, manifest), lost_end = back_up_log(server.backups, server.data)
    assert everything_of(server.data) == before
    assert manifest.base and manifest.is_confirmed and not lost_end
    assert [part.end for part in manifest.slots] == [part.end for part in expected.slots]
    assert (manifest.entries, manifest.began_ms) == (9, expected.began_ms)
    assert point_of(server.backups).positions == [(12, 2), (9, 2)]


@pytest.mark.parametrize("ahead_ms", [8_000, 10**10])
def test_a_clock_that_went_back_does_not_look_like_a_fork(server: Server, ahead_ms: int) -> None:
    server.write(RaiseFormat(14), after_ms=ahead_ms)
    server.write(after_ms=7_000)
    back_up_log(server.backups, server.data)
    back_up_directories(server.backups, [server.data])
    assert len(Lineage(server.backups).branches) == 1


def test_a_node_of_a_cluster_is_refused(tmp_path: Path) -> None:
    node = Server(tmp_path, nodes=(1, 2))
    back_up_directories(node.backups, [node.data])
    with pytest.raises(DataError, match="Replace a disk"):
        back_up_log(node.backups, node.data)


def test_the_logs_of_another_server_an_old_copy_and_a_clone_are_refused(server: Server, tmp_path: Path) -> None:
    with pytest.raises(DataError, match="has no backup of the server"):
        back_up_log(server.backups, Server(tmp_path / "other", cluster=78).data)
    clone = Server(tmp_path / "clone")
    for _ in range(3):
        with pytest.raises(DataError, match="doesn't continue"):
            back_up_log(server.backups, clone.data)
        clone.write(after_ms=2)


def test_the_archive_is_used_unless_it_is_damaged_or_has_a_gap(tmp_path: Path) -> None:
    server = Server(tmp_path)
    make(server.backups / "1", [("rows", index, 2, [applied(index, 2)]) for index in (4, 9)], cluster="4d")
    for base in (3, 5, 7):
        server.archive.append(0, [(NO_OP_COMMAND, index, 2) for index in range(base, base + 3)], base)
    server.write()
    for file in list(server.data.glob("archive/*")):
        content = file.read_bytes()
        for damage in (lambda path: path.write_bytes(path.read_bytes()[:-1] + b"?"), Path.unlink):
            damage(file)
            with pytest.raises(DataError, match="doesn't reach back"):
                back_up_log(server.backups, server.data)
        file.write_bytes(content)
    assert [each.name for each in server.backups.iterdir()] == ["1"]
    assert back_up_log(server.backups, server.data).backup.manifest.pairs == 6


def test_a_damaged_backup_is_not_used_as_the_base(server: Server) -> None:
    damaged = back_up_log(server.backups, server.data).backup
    file = damaged.path / "slot-000.log"
    file.write_bytes(file.read_bytes()[::-1])
    server.write(after_ms=6_000)
    assert back_up_log(server.backups, server.data).backup.manifest.base == damaged.manifest.base
    assert point_of(server.backups).positions[0] == (12, 2)
    next(server.backups.glob("*/slot-001.rows")).unlink()
    with pytest.raises(DataError, match="no intact backup"):
        back_up_log(server.backups, server.data)


def test_damage_in_the_log_is_reported_even_in_its_last_write(server: Server) -> None:
    file = server.file("wal/*.wal")
    content = file.read_bytes()
    file.write_bytes(content.replace(b"hello", b"jello", 1))
    with pytest.raises(DataError, match="damaged at byte"):
        back_up_log(server.backups, server.data)
    file.write_bytes(b"jello".join(content.rsplit(b"hello", 1)))
    assert "unreadable" in back_up_log(server.backups, server.data).lost_end


@pytest.mark.parametrize("witness", ["archive", "database"])
def test_a_log_that_has_lost_its_end_is_reported(server: Server, witness: str) -> None:
    if witness == "archive":
        server.archive.append(0, [(NO_OP_COMMAND, 11, 2), (NO_OP_COMMAND, 12, 2)], 0)
    else:
        key, row = applied(12, 2)
        with closing(RocksStore(str(server.data / "store"))) as store:
            store.write({slot_prefix(0, 0) + key: row})
    assert "newest changes are lost" in back_up_log(server.backups, server.data).lost_end
