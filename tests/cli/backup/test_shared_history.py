"""Up to which seq a backup and a cluster have had the same messages."""

from types import SimpleNamespace

import pytest

from wukong.channel.schema.ids import ChannelId
from wukong.cli.backup import shared_history
from wukong.cli.backup.restore_client import StoredMessage
from wukong.cli.backup.shared_history import SharedHistory, find_shared_history


@pytest.mark.parametrize(
    ("first_seq", "equal_count", "fork_seq", "expected"),
    [
        (1, 500, None, (500, True)),
        (1, 499, None, (499, True)),
        (1, 0, None, (0, True)),
        (100, 137, None, (137, True)),
        (200, 137, 137, (137, True)),
        (200, 137, None, (0, False)),
        (600, 137, 137, (137, True)),
        (600, 500, None, (500, True)),
    ],
)
async def test_the_histories_part_where_the_ids_differ_or_else_at_the_restore(
    monkeypatch, first_seq: int, equal_count: int, fork_seq: int | None, expected: tuple[int, bool]
) -> None:
    async def read_newest_message(channel: ChannelId, seq: int) -> StoredMessage | None:
        return StoredMessage(seq, str(seq if seq <= equal_count else -seq)) if seq >= first_seq else None

    monkeypatch.setattr(shared_history, "stored_message", lambda *key: SimpleNamespace(message_id=key[-1]))
    admin = SimpleNamespace(read_newest_message=read_newest_message)
    fork = None if fork_seq is None else SharedHistory(fork_seq)
    assert await find_shared_history(admin, None, ChannelId(2, "lunch"), 500, lambda: fork) == expected
