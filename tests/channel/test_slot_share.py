"""With fewer than 16 slots, the limits of apply are larger in each slot, but only from their log format on."""

from typing import NamedTuple

import pytest

from tests.channel.guards.test_records import guarded
from tests.channel.messages.test_streams import delta
from tests.channel.slot import Slot
from wukong import limits
from wukong.channel import copies
from wukong.channel.commands import (
    MUTE_USER,
    PutChannel,
    PutSettings,
    RaiseFormat,
    RemoveMembers,
    ReportMessage,
    RestrictUser,
    SendMessage,
)
from wukong.channel.guards import records
from wukong.channel.indexes import webhook_tail
from wukong.channel.schema.effects import ChatChanged
from wukong.channel.schema.formats import SLOT_SHARE_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import TOO_MANY_REPORTS
from wukong.channel.schema.rows import Settings, encode
from wukong.channel.users import reports

GROUP = ChannelId(2, "g")
OLD = SLOT_SHARE_FORMAT - 1


class Case(NamedTuple):
    slot: Slot
    share: int


@pytest.fixture(params=[(OLD, 1, 1), *((SLOT_SHARE_FORMAT, *each) for each in ((1, 16), (4, 4), (16, 1), (64, 1)))])
def case(request: pytest.FixtureRequest) -> Case:
    log_format, slot_count, share = request.param
    slot = Slot(format=log_format, slot_count=slot_count, webhook_on=True)
    slot.do(PutChannel(GROUP, None, ["ann", "ben"]))
    slot.restart()
    return Case(slot, share)


def send(slot: Slot, count: int) -> None:
    for _ in range(count):
        assert slot.do(SendMessage(GROUP, False, "ann", b"x")).message_seq


def test_open_lanes_grow_with_the_share(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_OPEN_EVENT_LANES", 2)
    for number in range(40):
        case.slot.do(delta("a", number=f"m{number}"))
    assert case.slot.state.slot_row.open_lanes == 2 * case.share


def test_guard_records_grow_with_the_share(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "GUARD_RECORD_KEYS", 20)
    for number in range(100):
        guarded(case.slot, RemoveMembers(GROUP, [f"user {number}"]), node=1)
    assert 20 * case.share - 10 < case.slot.state.change_records.weight <= 20 * case.share


def test_the_webhook_tail_grows_with_the_share(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhook_tail, "IDS_LIMIT_COUNT", 2)
    send(case.slot, 40)
    assert len(case.slot.state.webhook_tail.rows) == 2 * case.share


def test_a_users_open_reports_grow_with_the_share(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reports, "MAX_OPEN_REPORTS_PER_USER", 2)
    send(case.slot, 40)
    reasons = [case.slot.do(ReportMessage(GROUP, seq, "ben", True, "spam")).reason for seq in range(1, 41)]
    assert reasons.index(TOO_MANY_REPORTS) == 2 * case.share


def test_the_hints_of_a_mute_grow_with_the_share(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copies, "_HINTED_CHATS", 2)
    for number in range(40):
        case.slot.do(PutChannel(ChannelId(2, f"g{number}"), None, ["ann"]))
    case.slot.effects()
    case.slot.do(RestrictUser("ann", MUTE_USER, True))
    case.slot.deliver()
    assert sum(isinstance(each, ChatChanged) for each in case.slot.effects()) == 2 * case.share


def test_an_existing_cluster_learns_its_number_of_slots_with_the_format() -> None:
    slot = Slot(format=OLD - 1, slot_count=1)
    slot.do(RaiseFormat(OLD, 1))
    slot.deliver()
    assert slot.state.settings == Settings(format=OLD), "as on the nodes of that format"
    slot.do(RaiseFormat(SLOT_SHARE_FORMAT, 2))
    slot.deliver()
    assert slot.state.settings.slot_share == 8


@pytest.mark.parametrize("slot_count", [0, -1])
def test_no_number_of_slots_makes_the_settings_invalid(slot_count: int) -> None:
    slot = Slot()
    slot.do(PutSettings(encode(Settings(format=SLOT_SHARE_FORMAT, slot_count=slot_count))))
    slot.deliver()
    assert (slot.state.settings.slot_count, slot.state.settings.slot_share) == (slot_count, 1)
