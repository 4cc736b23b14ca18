"""Webhook queue: which records are created, read, delivered and dropped."""

from collections.abc import Callable
from random import Random

import pytest

from tests.channel.slot import Slot
from tests.channel.steps import START_MS
from tests.support.seeds import seeds
from wukong.channel.commands import AdvanceWebhooks, PutChannel, RecordOnlineRecipients, RemoveMembers, SendMessage
from wukong.channel.indexes import webhook_tail
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.webhooks import (
    EVENT_NAMES,
    NOTIFY,
    OFFLINE,
    ONLINE,
    Backlog,
    backlog,
    pending_ids,
    pending_records,
)
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import seq_part
from wukong.constants import TEMP

GROUP = ChannelId(2, "g")
AGENT = ChannelId(11, "alice@bot")


def a_slot(events: list[str] | None = None) -> Slot:
    slot = Slot(webhook_on=True, webhook_events=events or [])
    slot.do(PutChannel(GROUP, None, ["alice", "bob"]))
    slot.effects()
    return slot


def message(text: str, channel: ChannelId = GROUP, **fields: object) -> SendMessage:
    return SendMessage(channel, fields.pop("is_cmd", False), "alice", text.encode(), **fields)  # type: ignore[arg-type]


def texts(slot: Slot, kind: int, *, after: int = 0, limit: int = 100) -> list[str]:
    """Payloads of the messages in the records of this kind."""
    return [
        m.payload.decode()
        for record in pending_records(slot.state, kind, after_id=after, limit=limit)
        if (m := record.message)
    ]


def ids(slot: Slot, kind: int, *, after: int = 0, limit: int = 100) -> list[int]:
    found = [record.id for record in pending_records(slot.state, kind, after_id=after, limit=limit)]
    if not after:
        assert pending_ids(slot.state, kind, limit=limit) == found
    return found


def queue_rows(slot: Slot) -> dict[bytes, bytes]:
    return {key: value for key, value in slot.rows().items() if key[:1] == b"w"}


# -- which records are made --


def test_a_message_for_two_kinds_is_one_row() -> None:
    slot = a_slot()
    slot.do(message("x" * 5_000))
    ((key, value),) = queue_rows(slot).items()
    assert key == b"w\x03" + seq_part(1)
    assert len(value) < 40
    assert backlog(slot.state) == Backlog(1, len(key) + len(value), START_MS, 0)
    assert pending_records(slot.state, NOTIFY, limit=5) == pending_records(slot.state, OFFLINE, limit=5)


@pytest.mark.parametrize(("version", "rows"), [(1, [8, 4, 0]), (NEWEST_FORMAT, list(range(8, -1, -1)))])
def test_one_command_releases_a_limited_number_of_former_members(
    monkeypatch: pytest.MonkeyPatch, version: int, rows: list[int]
) -> None:
    """Their rows were kept for the recipients of a message. In channels with conversations, the rows stay for good."""
    monkeypatch.setattr(webhooks, "ROWS_PER_COMMAND", 4)
    slot, channel = Slot(webhook_on=True, format=version), ChannelId(TEMP, "t")
    uids = [f"u{n}" for n in range(8)]
    for command in (
        PutChannel(channel, None, uids, create_conversations=False),
        message("x", channel, trusted=True),
        RemoveMembers(channel, uids),
    ):
        slot.do(command)
    left = []
    for _ in rows:
        left.append(len(slot.state.scan(b"m", b"n")))
        slot.do(AdvanceWebhooks(OFFLINE, 1))
    assert left == rows


# -- scans skip deleted rows --


class Counting:
    """Counts how many deleted keys scans have to skip."""

    def __init__(self, slot: Slot) -> None:
        self.deleted: set[bytes] = set()
        self.passed = 0
        state, view = slot.state, slot.state.view
        delete: Callable[[bytes], None] = view.delete

        def note(key: bytes) -> None:
            self.deleted.add(key)
            delete(key)

        def scan(
            start: bytes, end: bytes | None = None, *, limit: int | None = None, reverse: bool = False
        ) -> list[tuple[bytes, bytes]]:
            found = view.scan(start, end, limit=limit, reverse=reverse)
            last = found[-1][0] if found and len(found) == limit else end
            self.passed += sum(start <= key and (last is None or key < last) for key in self.deleted)
            return found

        state.delete, state.scan = note, scan


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(5)))
def test_scans_do_not_touch_deleted_rows(seed: int) -> None:
    random = Random(seed)
    slot = a_slot()
    counting = Counting(slot)
    for n in range(400):
        slot.do(message(str(n), random.choice((GROUP, AGENT)), flags=random.randrange(2)))
        kind = random.choice(list(EVENT_NAMES))
        waiting = ids(slot, kind, limit=9)
        backlog(slot.state)
        if waiting:
            slot.do(AdvanceWebhooks(kind, random.choice(waiting)))
    assert len(counting.deleted) > 100
    assert counting.passed == 0


def test_new_records_are_listed_and_deleted_without_reading_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    slot = a_slot(["msg.notify"])
    slot.do(AdvanceWebhooks(NOTIFY, 0))
    slot.do(message("a"))
    monkeypatch.delattr(slot.state, "get")
    monkeypatch.delattr(slot.state, "scan")
    assert pending_ids(slot.state, NOTIFY, limit=10) == [1] and webhooks.find_row(slot.state, NOTIFY, 1)
    slot.do(AdvanceWebhooks(NOTIFY, 1))
    assert not queue_rows(slot) and not slot.state.webhook_tail.rows


@pytest.mark.slow
def test_the_records_in_memory_are_limited_and_change_no_result(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhook_tail, "IDS_LIMIT_COUNT", 8)
    monkeypatch.setattr(webhook_tail, "VALUES_LIMIT_BYTES", 400)
    slot, restarted, rng = a_slot(), a_slot(), Random(1)
    for _ in range(500):
        some_id = max(0, slot.state.slot_row.webhooks.last - rng.randrange(10))
        kind, limit = rng.choice([NOTIFY, OFFLINE]), rng.randint(1, 10)
        unstored = message("x" * rng.choice([1, 1, 1, 150, 500]), flags=1)
        changes = [AdvanceWebhooks(kind, some_id), RecordOnlineRecipients([some_id, some_id + 1], ["bob"])]
        command = rng.choice([message("stored"), unstored, *changes])
        assert slot.do(command) == restarted.do(command)
        restarted.restart()
        assert queue_rows(slot) == queue_rows(restarted)
        pages = [pending_records(each.state, kind, after_id=some_id, limit=limit) for each in (slot, restarted)]
        assert pages[0] == pages[1]
        assert webhooks.find_row(slot.state, kind, some_id) == webhooks.find_row(restarted.state, kind, some_id)
        values = [value for _, _, value in slot.state.webhook_tail.rows.values()]
        assert len(values) <= 8 and sum(map(len, values)) <= 400


def test_scans_of_one_kind_do_not_touch_records_of_others() -> None:
    """What is read for msg.notify and user.onlinestatus does not grow with records of msg.offline alone."""
    slot = a_slot()
    for n in range(200):
        slot.do(message(str(n), flags=1))
    slot.do(message("stored"))
    slot.restart()  # the records are no longer in memory
    found: list[int] = []
    scan = slot.state.scan

    def counted(start: bytes, end: bytes | None = None, *, limit: int | None = None, reverse: bool = False):  # type: ignore[no-untyped-def]
        rows = scan(start, end, limit=limit, reverse=reverse)
        found.append(len(rows))
        return rows

    slot.state.scan = counted
    assert texts(slot, NOTIFY, limit=50) == ["stored"] and texts(slot, ONLINE, limit=50) == []
    assert sum(found) == 1
