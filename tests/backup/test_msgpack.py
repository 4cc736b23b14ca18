"""Stored rows are standard MessagePack, which programs can read without msgspec."""

import msgpack
import pytest
from msgspec.structs import astuple

from tests.released.write import BACKUPS
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import read_part
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message, decode_message
from wukong.channel.schema.rows import encode

FIELD_COUNT = len(Message.__struct_fields__)


@pytest.mark.parametrize("version", BACKUPS)
def test_the_package_msgpack_reads_the_message_rows_of_a_backup(version: str) -> None:
    path, manifest = Lineage(BACKUPS[version]).branches[0].backups[0]
    pairs = (pair for part in manifest.slots for some in read_part(path / part.file, part) for pair in some)
    rows = [row for key, row in pairs if key.startswith(row_keys.MESSAGE)]
    assert len(rows) > 20
    for row in rows:
        message = decode_message(row)
        # A changed message has its last change after these fields.
        expected = list(astuple(message))[:FIELD_COUNT]
        assert msgpack.unpackb(row)[:FIELD_COUNT] == msgpack.unpackb(encode(message))[:FIELD_COUNT] == expected
