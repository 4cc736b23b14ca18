"""The promises of the manual about backups and restores, as checks against the record."""

from contextlib import closing
from itertools import combinations
from pathlib import Path

from tests.scenarios.recovery.accidents.cluster import read_texts
from tests.scenarios.recovery.accidents.commands import Done
from tests.scenarios.recovery.accidents.history import (
    GROUPS,
    File,
    History,
    changes_of,
    continues,
    live_files,
    readable_messages,
    texts_of,
)
from tests.scenarios.recovery.accidents.record import SLOT_COUNT, Record, Saved
from tests.scenarios.recovery.accidents.stores import Directory
from wukong.channel.messages.files.rows import FileState, files_after
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.ids import ChannelId, slot_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.store.generations import slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore


def has_conflict(record: Record) -> bool:
    """Whether two readable backups each have a change that the other lacks."""
    sides = [changes_of(each.history) for each in record.ends() if each.is_readable]
    return any(some - other and other - some for some, other in combinations(sides, 2))


def _may_be_newest(record: Record, backup: Saved) -> bool:
    """Whether a backup without a readable manifest has a later name than the end of a history. Only that can tell."""
    return any(backup.path.name >= end.path.name for end in record.ends())


def check_refusal(record: Record, done: Done) -> None:
    """Check that a restore of the whole directory had a reason to restore nothing, and has named it."""
    assert done.status, done.output
    ends, named = record.ends(), record.named_in(done.output)
    if any(not each.is_readable and _may_be_newest(record, each) for each in named):
        return
    if len(ends) == 1:
        assert not ends[0].has_intact_way, f"one history with an intact way is refused:\n{done.output}"
    elif done.lists_histories:
        for end in ends:
            is_listed = any(changes_of(end.history) <= changes_of(each.history) for each in named)
            assert is_listed or not end.is_readable, f"the history of {end.path.name} is not listed:\n{done.output}"
    else:
        assert not all(each.has_intact_way for each in ends), f"the histories are not listed:\n{done.output}"


def complete_history(record: Record, done: Done) -> History:
    """Return the history that a restore of the whole directory must have, if it has restored anything."""
    newest = max(record.present(), key=lambda each: each.path.name)
    known = [each.history for each in record.current() if each.is_readable or each is newest]
    fullest = max(known, key=lambda each: len(changes_of(each)))
    lost = set().union(*map(changes_of, known)) - changes_of(fullest)
    assert not lost, f"the restore has chosen between two histories, and loses {lost}:\n{done.output}"
    return fullest


def check_restored(record: Record, history: History, data_dir: Path, done: Done) -> None:
    """Check that a restore has exactly the messages and files of a history, and that its status and plan are true."""
    texts, served_ids = _read_rows(data_dir)
    assert texts == texts_of(history), f"the restore has {texts} instead of {texts_of(history)}:\n{done.output}"
    files = live_files(history)
    assert served_ids == {each.id for each in files}, "the restored rows have other live files than were saved"
    lacking: list[File] = []
    if directory := done.json["files"]["dir"]:
        lacking = [each for each in files if not Directory(Path(directory)).has(each)]
        assert not any(map(record.has_copy, lacking)), f"files with intact copies are not restored:\n{done.output}"
        assert {each.id for each in lacking} == set(done.json["files"]["missing"]), done.output
    assert bool(done.status) == bool(lacking), done.output
    _check_plan(record, history, done)


def _check_plan(record: Record, history: History, done: Done) -> None:
    """Check that the plan lists each later erasure of restored content, as far as intact logs have it."""
    authors = {(each.group, each.uid) for each in readable_messages(history)}
    later = [each for each in record.current() if continues(each.history, history)]
    undone = {(each.group, each.uid) for backup in later for each in backup.logged_erasures() if each not in history}
    changes = done.json["plan"]["later_changes"]
    listed = {(each.get("channel_id"), each["uid"]) for each in changes if each["kind"] == "erasure"}
    assert undone & authors <= listed, f"erased messages return unannounced:\n{done.output}"


def _read_rows(data_dir: Path) -> tuple[dict[str, list[str]], set[str]]:
    """Return the readable texts of each group in a data directory, and the ids of its live files."""
    texts = {}
    with closing(RocksStore(str(data_dir / "store"))) as store:
        states = [State(slot, Overlay(store).view(slot_prefix(slot, 0))) for slot in range(SLOT_COUNT)]
        for group in GROUPS:
            state, part = states[slot_of(group, SLOT_COUNT)], channel_part(ChannelId(2, group))
            messages = messages_between(state, part, is_cmd=False, first=1, last=999, limit=999)
            texts[group] = read_texts(each.payload for each in messages)
        rows = [each for state in states for each in files_after(state, "", limit=999)]
    return texts, {file_id for file_id, row in rows if row.state == FileState.LIVE}


def check_saved_files(record: Record, backup: Saved, fetchable: list[File], done: Done) -> None:
    """Check that a new backup has the files that it could fetch and store, and fails if it lacks others."""
    lacking = [each for each in live_files(backup.history) if not record.has_copy(each)]
    if not backup.is_full:
        # An incremental backup doesn't notice damage inside an earlier one.
        lacking = [each for each in lacking if not any(record.directory.rglob(each.id))]
    assert not set(lacking) & set(fetchable), f"the backup lacks files that the store has:\n{done.output}"
    assert done.status or not lacking, f"the backup lacks {lacking}, but succeeds:\n{done.output}"


class Holdings:
    """What the backups can restore, which no job may reduce."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._histories = [each.history for each in record.ends() if each.has_intact_way]
        self._files = [each for history in self._histories for each in live_files(history) if record.has_copy(each)]

    def check_kept(self, done: Done) -> None:
        restorable = [each.history for each in self._record.present() if each.has_intact_way]
        for history in self._histories:
            is_kept = any(changes_of(history) <= changes_of(each) for each in restorable)
            assert is_kept, f"the job has deleted the end of a history:\n{done.output}"
        needed = {each for end in self._record.ends() for each in live_files(end.history)}
        lost = [each for each in self._files if each in needed and not self._record.has_copy(each)]
        assert not lost, f"the job has deleted the last copy of {lost}:\n{done.output}"
