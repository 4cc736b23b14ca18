"""The incarnations that are read from a backup's files are those that applying its entries gives."""

import random
from pathlib import Path

import pytest

from tests.backup.backup_files import applied, make
from tests.support.memory_store import MemoryStore
from tests.support.seeds import seeds
from wukong.backup.origins import OriginReader, Origins
from wukong.channel.cluster.incarnations import list_incarnations
from wukong.channel.commands import EndIncarnation, Pack, StartIncarnation
from wukong.channel.machine import apply_pack
from wukong.channel.schema import row_keys
from wukong.channel.schema.rows import OriginRow, encode
from wukong.channel.state import State
from wukong.store.overlay import Overlay


@pytest.mark.parametrize("seed", seeds(range(5)))
def test_repeated_early_and_fenced_packs_count_as_in_a_slot(seed: int) -> None:
    rng, state, origins = random.Random(seed), State(0, Overlay(MemoryStore()).view(b"s")), Origins({}, {})
    for index in range(1, 500):
        numbers = index // 30 + 1, index // 30 + 2
        end = EndIncarnation(rng.choice((1, 2)), rng.choice(numbers))
        commands = rng.choices([StartIncarnation(), end], (10, 1), k=rng.randint(1, 3))
        pack = Pack(rng.choice((1, 2)), rng.choice(numbers), rng.randrange(6), 0, index, commands)
        apply_pack(state, index, pack)
        origins.add_pack(pack)
        assert list_incarnations(origins.present, None) == list_incarnations(state.origins, None)


def test_a_damaged_or_exchanged_file_is_no_evidence(tmp_path: Path) -> None:
    one, other = (
        make(
            tmp_path / str(at),
            [("rows", at, 1, [applied(at, 1), (row_keys.ORIGIN + b"\0\1", encode(OriginRow(7, 3)))])],
        )
        for at in (5, 6)
    )
    path, content = one.path / "slot-000.rows", (other.path / "slot-000.rows").read_bytes()
    assert OriginReader({}).list_incarnations(one, 0) == [(7, 1, 3)]
    for wrong in (content, content[:70] + b"?" + content[71:], content[:70]):
        path.write_bytes(wrong)
        assert OriginReader({}).list_incarnations(one, 0) == []
