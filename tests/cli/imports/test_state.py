"""Details of the import's state; test_transfer.py tests how imports are resumed."""

from pathlib import Path

import pytest

from wukong.channel.schema.ids import ChannelId
from wukong.cli.imports.old_server import Conversation
from wukong.cli.imports.state import ImportState


def test_read_position_over_63_bits(tmp_path: Path) -> None:
    """The old server returns 2^64 - 1 for an empty channel."""
    book = ImportState(tmp_path, source="http://old")
    book.finish_user("a", [Conversation(ChannelId(2, "g"), (1 << 64) - 1, 1, None)])
    assert list(book.conversations()) == [(ChannelId(2, "g"), [("a", (1 << 63) - 1, 1)])]
    book.close()


def test_directory_is_locked_by_one_import(tmp_path: Path) -> None:
    book = ImportState(tmp_path, source="http://old")
    with pytest.raises(ValueError, match="is another import using it"):
        ImportState(tmp_path, source="http://old")
    book.close()
    with pytest.raises(ValueError, match="belongs to an import from http://old"):
        ImportState(tmp_path, source="http://other")
