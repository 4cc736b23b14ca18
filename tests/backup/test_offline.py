"""Backups from data directories of stopped nodes."""

import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.backup.backup_files import applied, everything_of, make, point_of, select_backup
from tests.released.write import DATA
from wukong.backup import offline
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import backup_chain, verify, write_manifest
from wukong.backup.restore import Target, restore, restored_formation
from wukong.backup.restore_point import choose_point
from wukong.backup.times import parse_time
from wukong.channel.commands import SendMessage, encode_command, encode_entry, encode_pack
from wukong.channel.messages.messages import FIRST_MS, messages_between
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.constants import GROUP
from wukong.errors import DataError
from wukong.node.archive.files import ArchiveFiles
from wukong.node.node import APPLIED_KEY
from wukong.raft.log import NO_OP_COMMAND, REGULAR
from wukong.raft.wal import Wal
from wukong.store.datadir import DataDir
from wukong.store.generations import slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore

LUNCH = ChannelId(GROUP, "lunch")
FORMATION = restored_formation(77, [1, 2, 3])
SLOTS = 2


def data_of(
    tmp_path: Path, node: int, *, messages: int, term: int = 4, sender: str = "alice", has_replies: bool = False
) -> Path:
    """Data directory of a node whose log has messages in slot 1, in entries of this term, that its store lacks."""
    contents = [("rows", 9, 2, [applied(9, 2)])] * SLOTS
    backup = make(tmp_path / f"made-{node}", contents, number="1")
    directory = tmp_path / f"data-{node}"
    restore(point_of(backup.path), Target(node, directory), FORMATION)
    with closing(Wal.open(directory / "wal", node_id=node, group_count=SLOTS)) as wal:
        log = wal.logs[1]
        log.add(NO_OP_COMMAND, 10, term)
        for number in range(1, messages + 1):
            said = encode_command(SendMessage(LUNCH, False, sender, b"%d of term %d" % (number, term), trusted=True))
            pack = encode_pack(term, 5, number, number - 1 if has_replies else 0, 1_700_000_000_000, [said])
            log.add(bytes((REGULAR,)) + encode_entry([pack]), 10 + number, term)
        wal.append(log.pop_records())
        batch = wal.next_batch()
        assert batch is not None
        wal.write(batch)
    return directory


def payloads(backups: Path, tmp_path: Path) -> list[bytes]:
    """Payloads of the messages in a restored node."""
    target = tmp_path / "restored"
    restore(point_of(backups), Target(2, target), FORMATION)
    with closing(RocksStore(str(target / "store"))) as store:
        state = State(1, Overlay(store).view(slot_prefix(1, 0)))
        found = messages_between(state, channel_part(LUNCH), is_cmd=False, first=1, last=100, limit=100)
        return [message.payload for message in found]


@pytest.mark.slow
@pytest.mark.parametrize("named", ["itself", "its parent"])
def test_uncommitted_log_entries_are_included_and_the_directory_is_unchanged(tmp_path: Path, named: str) -> None:
    directory = data_of(tmp_path / "node", 1, messages=5)
    shutil.rmtree(tmp_path / "node" / "made-1")
    before = everything_of(tmp_path / "node")
    backups = tmp_path / "backups"
    taken = offline.back_up_directories(backups, [directory if named == "itself" else directory.parent])
    assert everything_of(tmp_path / "node") == before
    assert taken.uncommitted_entries == 5
    assert verify(backup_chain(select_backup(backups))) == []
    part = taken.backup.manifest.slots[1]
    assert (part.index, part.term) == (15, 4)
    assert payloads(backups, tmp_path) == [b"%d of term 4" % number for number in range(1, 6)]


@pytest.mark.slow
def test_each_slot_is_taken_from_the_directory_that_has_more_of_it(tmp_path: Path) -> None:
    """The log of an old leader may end with many entries that no other node has."""
    old = data_of(tmp_path, 1, messages=9, term=3)
    short, long = (data_of(tmp_path, node, messages=count) for node, count in ((2, 2), (3, 4)))
    taken = offline.back_up_directories(tmp_path / "backups", [old, short, long])
    assert taken.source_nodes == [1, 3]
    assert taken.uncommitted_entries == 4
    assert payloads(tmp_path / "backups", tmp_path) == [b"%d of term 4" % number for number in range(1, 5)]


@pytest.mark.slow
@pytest.mark.parametrize("version", DATA)
def test_a_directory_of_a_released_version_can_be_backed_up(tmp_path: Path, version: str) -> None:
    shutil.copytree(DATA[version], tmp_path / "data")
    before = everything_of(tmp_path / "data")
    taken = offline.back_up_directories(tmp_path / "backups", [tmp_path / "data"])
    assert everything_of(tmp_path / "data") == before
    assert taken.backup.manifest.pairs > 300
    restore(point_of(tmp_path / "backups"), Target(1, tmp_path / "new"), restored_formation(5, [1]))


def test_a_running_node_is_refused_and_none_can_start_during_the_backup(tmp_path: Path) -> None:
    directory = data_of(tmp_path, 1, messages=1)
    with closing(DataDir(directory, node_id=1, slot_count=SLOTS)):
        with pytest.raises(DataError, match=r"pid \d+.*Stop it and run this again"):
            offline.back_up_directories(tmp_path / "backups", [directory])
        assert not (tmp_path / "backups").exists()

    def start(size: int) -> None:
        with pytest.raises(DataError, match="in use"):
            DataDir(directory, node_id=1, slot_count=SLOTS)

    offline.back_up_directories(tmp_path / "backups", [directory], start)
    DataDir(directory, node_id=1, slot_count=SLOTS).close()


def test_a_node_json_with_too_few_slots_is_refused_even_if_the_log_is_damaged(tmp_path: Path) -> None:
    directory = data_of(tmp_path, 1, messages=1)
    facts = json.loads((directory / "node.json").read_text())
    (directory / "node.json").write_text(json.dumps(facts | {"slot_count": 1, "members": [[1, facts["disk"]]]}))
    for segment in directory.glob("wal/*.wal"):
        segment.write_bytes(b"x" + segment.read_bytes()[1:])
    with pytest.raises(DataError, match=r"has more slots than node\.json specifies"):
        offline.back_up_directories(tmp_path / "backups", [directory])


def test_a_folder_without_data_is_refused_with_advice(tmp_path: Path) -> None:
    with pytest.raises(DataError, match="`dataDir`"):
        offline.back_up_directories(tmp_path / "backups", [tmp_path])
    with pytest.raises(DataError, match="No such file"):
        offline.back_up_directories(tmp_path / "backups", [tmp_path / "none"])
    for node in (1, 2):
        data_of(tmp_path / "nodes", node, messages=1)
    with pytest.raises(DataError, match=r"several.*data-1, .*data-2"):
        offline.back_up_directories(tmp_path / "backups", [tmp_path / "nodes"])
    DataDir(tmp_path / "fresh", node_id=1, slot_count=SLOTS).close()
    with pytest.raises(DataError, match="holds no data yet"):
        offline.back_up_directories(tmp_path / "backups", [tmp_path / "fresh"])
    other = data_of(tmp_path / "other", 1, messages=1)
    facts = json.loads((other / "node.json").read_text())
    (other / "node.json").write_text(json.dumps(facts | {"cluster": 5}))
    with pytest.raises(DataError, match="different clusters"):
        offline.back_up_directories(tmp_path / "backups", [tmp_path / "nodes" / "data-1", other])
    assert list((tmp_path / "backups").glob("*")) == []


def test_a_node_without_its_data_yet_is_refused(tmp_path: Path) -> None:
    directory = data_of(tmp_path, 1, messages=1)
    with closing(RocksStore(str(directory / "store"))) as store:
        store.write({slot_prefix(slot, 0) + APPLIED_KEY: None for slot in range(SLOTS)})
    shutil.rmtree(directory / "wal")
    Wal.open(directory / "wal", node_id=1, group_count=SLOTS).close()
    with pytest.raises(DataError, match="has no data for slot 0"):
        offline.back_up_directories(tmp_path / "backups", [directory])
    assert list((tmp_path / "backups").iterdir()) == []


def test_entries_that_write_much_are_applied_in_a_temporary_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline, "_IN_MEMORY_LIMIT_BYTES", 400)
    backups, temporary = tmp_path / "backups", []
    directory = data_of(tmp_path, 1, messages=20)
    offline.back_up_directories(backups, [directory], lambda *_: temporary.extend(backups.rglob("CURRENT")))
    assert temporary and not any(each.exists() for each in temporary)
    assert payloads(backups, tmp_path) == [b"%d of term 4" % number for number in range(1, 21)]


def test_times_between_the_previous_backup_and_the_last_entry_can_be_restored(tmp_path: Path) -> None:
    backups = tmp_path / "backups"
    make(backups / "1", [("rows", 9, 2, [applied(9, 2)])] * SLOTS, cluster=f"{FORMATION.cluster:x}")
    offline.back_up_directories(backups, [data_of(tmp_path, 1, messages=5)])
    last_ms = select_backup(backups).manifest.began_ms
    assert choose_point(backups, parse_time("1699999999"))[1].sources[1].end == (10, 4)
    assert choose_point(backups, parse_time("1700000000"))[1].sources[1].end == (15, 4)
    assert last_ms == max(FIRST_MS, 1_700_000_000_000)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_entries_are_also_read_from_the_archive_which_is_left_unchanged(tmp_path: Path, is_damaged: bool) -> None:
    backups, directory = tmp_path / "backups", data_of(tmp_path, 1, messages=5)
    make(backups / "1", [("rows", 6, 2, [applied(6, 2)])] * SLOTS, cluster=f"{FORMATION.cluster:x}")
    archive = ArchiveFiles(directory / "archive", SLOTS, dict(FORMATION.members)[1])
    for base in (5, 7):
        archive.append(1, [(NO_OP_COMMAND, index, 2) for index in range(base, base + 3)], base)
    if is_damaged:
        max((directory / "archive").iterdir()).write_bytes(b"damaged")
    before = everything_of(directory)
    path, manifest = offline.back_up_directories(backups, [directory]).backup
    assert everything_of(directory) == before
    assert {slot: part.pairs for slot, part in manifest.history.items()} == ({} if is_damaged else {1: 9})
    assert len(list(path.glob("*.log"))) == len(manifest.history)


def online_backup(folder: Path, index: int, term: int) -> None:
    """A backup of the running cluster of `data_of`, with a confirmed entry in slot 1."""
    path, manifest = make(folder, [("rows", 9, 2, [applied(9, 2)])] * SLOTS, cluster=f"{FORMATION.cluster:x}")
    slots = [manifest.slots[0], replace(manifest.slots[1], index=index, term=term, checksum=7)]
    write_manifest(path, replace(manifest, slots=slots))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("index", "term", "rollback"),
    [
        pytest.param(30, 2, 1, id="a higher term with a lower index"),
        pytest.param(12, 2, 1, id="passed in another term"),
        pytest.param(12, 4, 1, id="passed in the same term"),
        pytest.param(30, 4, 0, id="a follower that lagged"),
        pytest.param(11, 5, 0, id="a tail that a later leader has replaced"),
    ],
)
def test_a_disk_that_lacks_confirmed_entries_begins_a_branch(
    tmp_path: Path, index: int, term: int, rollback: int
) -> None:
    online_backup(tmp_path / "backups" / "1", index, term)
    taken = offline.back_up_directories(tmp_path / "backups", [data_of(tmp_path, 1, messages=5)])
    assert taken.backup.manifest.rollback == rollback
    assert len(Lineage(tmp_path / "backups").current_histories()) == 1 + rollback


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "confirmed"), [((1,), 9), ((1, 2), 15)])
def test_entries_on_most_disks_count_as_confirmed(tmp_path: Path, nodes: tuple[int, ...], confirmed: int) -> None:
    disks = [data_of(tmp_path, node, messages=5) for node in nodes]
    manifest = offline.back_up_directories(tmp_path / "backups", disks).backup.manifest
    part = manifest.slots[1]
    assert part.confirmed and part.confirmed.index == confirmed and part.incarnations == [(5, 4, 5)]
    assert manifest.is_confirmed == bool(part.checksum) == (confirmed == 15)


def test_disks_of_two_histories_are_refused(tmp_path: Path) -> None:
    disks = [data_of(tmp_path, node, messages=5, sender=f"user{node}") for node in (1, 2)]
    with pytest.raises(DataError, match="different histories"):
        offline.back_up_directories(tmp_path / "backups", disks)
    assert not (tmp_path / "backups").exists()


def test_commands_whose_replies_have_arrived_count_as_confirmed(tmp_path: Path) -> None:
    disk = data_of(tmp_path, 1, messages=5, has_replies=True)
    confirmed = offline.back_up_directories(tmp_path / "backups", [disk]).backup.manifest.slots[1].confirmed
    assert confirmed and (confirmed.index, confirmed.incarnations) == (9, [(5, 4, 4)])
