"""The replay saves each message as it was when retention deleted it."""

from pathlib import Path

import pytest

from tests.backup.backup_files import applied, make
from tests.channel.slot import Slot
from wukong.backup.channel_backup import newest_messages, open_channel
from wukong.backup.deletions import ChannelDeletions, Selection, open_deletions
from wukong.backup.framing import entry_pair
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup
from wukong.channel.commands import EditMessage, SendMessage, TrimMessages, encode_command, encode_entry, encode_pack
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.raft.log import REGULAR

GROUP = ChannelId(2, "g")


@pytest.mark.parametrize(("log_format", "is_verified"), [(10, False), (NEWEST_FORMAT, True)])
def test_an_edit_in_the_pack_of_the_deletion_counts(tmp_path: Path, log_format: int, is_verified: bool) -> None:
    slot = Slot(0, format=log_format)
    message_id = slot.do(SendMessage(GROUP, False, "ann", b"old", trusted=True)).message_id
    commands = EditMessage(GROUP, 1, message_id, 0, "r", bytes(8), b"new"), TrimMessages(GROUP, False, 1)
    entry = encode_entry([encode_pack(2, 1, 1, 0, slot.now_ms, list(map(encode_command, commands)))])
    full = make(tmp_path / "1", [("rows", 5, 1, [applied(5, 1), *slot.rows().items()])])
    make(tmp_path / "2", [("entries", 6, 1, [entry_pair(6, 1, bytes([REGULAR]) + entry)])], full, at_ms=3)
    with open_deletions(Lineage(tmp_path).only_history(), 0, Selection(0), lambda size: None) as deletions:
        found = [(saved.message.payload, verified) for saved, verified in deletions.messages(channel_part(GROUP))]
    assert found == [(b"new", is_verified)]


class Chat:
    """A slot with a group, of which each backup is a full one after a gap."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.slot = directory, Slot(0)

    def send(self, *payloads: bytes) -> list[int]:
        return [self.slot.do(SendMessage(GROUP, False, "ann", each, trusted=True)).message_id for each in payloads]

    def back_up(self, index: int) -> Backup:
        rows = [applied(index, 1), *self.slot.rows().items()]
        return make(self.directory / str(index), [("rows", index, 1, rows)], at_ms=index)

    def deleted(self, selection: Selection) -> tuple[list[tuple[bytes, bool]], ChannelDeletions]:
        part = channel_part(GROUP)
        with open_deletions(Lineage(self.directory).only_history(), 0, selection, lambda size: None) as deletions:
            found = [(saved.message.payload, is_verified) for saved, is_verified in deletions.messages(part)]
            return found, deletions.summary(part)


@pytest.mark.parametrize("is_edited", [False, True])
def test_the_backup_before_a_gap_has_the_messages_that_were_deleted_in_it(tmp_path: Path, is_edited: bool) -> None:
    chat = Chat(tmp_path)
    first_id, *_ = chat.send(b"one", b"two")
    chat.back_up(5)
    chat.send(b"three", b"four")
    if is_edited:
        chat.slot.do(EditMessage(GROUP, 1, first_id, 0, "r", bytes(8), b"new"))
    chat.slot.do(TrimMessages(GROUP, False, 3))
    chat.back_up(9)
    messages, summary = chat.deleted(Selection(0))
    assert (messages, summary.seqs) == ([(b"two", not is_edited), (b"one", not is_edited)], range(1, 4))
    assert chat.deleted(Selection(0, 1))[0] == chat.deleted(Selection(0, 2, "other"))[0] == []


def test_deletions_before_the_oldest_intact_backup_are_counted(tmp_path: Path) -> None:
    chat = Chat(tmp_path)
    chat.send(b"one", b"two", b"three")
    path = chat.back_up(5).path / "slot-000.rows"
    path.write_bytes(path.read_bytes()[::-1])
    chat.slot.do(TrimMessages(GROUP, False, 2))
    chat.back_up(9)
    assert chat.deleted(Selection(0)) == ([], ChannelDeletions(earlier_count=2))


def test_a_channel_is_read_from_other_rows_if_those_of_its_backup_are_damaged(tmp_path: Path) -> None:
    chat = Chat(tmp_path)
    chat.send(b"one")
    backup = chat.back_up(5)
    make(tmp_path / "idle", [("rows", 5, 1, [applied(5, 1), *chat.slot.rows().items()])], at_ms=9)
    (backup.path / "slot-000.rows").unlink()
    with open_channel(Lineage(tmp_path).branches[0], backup, GROUP, lambda size: None) as state:
        assert [each.payload for each in newest_messages(state, channel_part(GROUP), 1, 9)] == [b"one"]
