"""The time of the last complete backup."""

from tests.channel.slot import Slot
from wukong.channel.cluster.last_backup import last_backup_ms
from wukong.channel.commands import RecordBackup
from wukong.limits import DAY_MS


def test_the_latest_backup_is_kept_across_a_restart() -> None:
    slot = Slot(0)
    assert last_backup_ms(slot.state) == 0
    slot.do(RecordBackup(slot.now_ms - 1))
    slot.do(RecordBackup(slot.now_ms - 2))
    slot.restart()
    assert last_backup_ms(slot.state) == slot.now_ms - 1


def test_the_next_backup_replaces_a_time_from_a_clock_that_was_ahead() -> None:
    slot = Slot(0)
    for step_ms in (365 * DAY_MS, -365 * DAY_MS):
        slot.now_ms += step_ms
        slot.do(RecordBackup(slot.now_ms))
    assert last_backup_ms(slot.state) == slot.now_ms


def test_a_backup_is_not_later_than_the_log() -> None:
    slot = Slot(0)
    slot.do(RecordBackup(slot.now_ms + DAY_MS))
    assert last_backup_ms(slot.state) == slot.now_ms
