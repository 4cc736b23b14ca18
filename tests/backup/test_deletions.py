"""The replay saves each message as it was when retention deleted it."""

from pathlib import Path

import pytest

from tests.backup.backup_files import applied, make
from tests.channel.slot import Slot
from wukong.backup.deletions import Selection, open_deletions
from wukong.backup.framing import entry_pair
from wukong.backup.lineage import Lineage
from wukong.channel.commands import EditMessage, SendMessage, TrimMessages, encode_command, encode_entry, encode_pack
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.raft.log import REGULAR

GROUP = ChannelId(2, "g")


@pytest.mark.parametrize(("log_format", "is_verified"), [(10, False), (11, True)])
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
