"""The login history: found by user and time, also after a restart, and within its limits."""

from pathlib import Path

import psutil
import pytest

from tests.support.clock import START_MS, FakeClock
from tests.support.stack import make_session
from wukong.dispatch import login_history
from wukong.dispatch.login_history import LoginHistory, LoginRecord
from wukong.dispatch.session_registry import LocalSession
from wukong.limits import DAY_MS

EVER = 1 << 50


def session(clock: FakeClock, number: int, uid: str = "alice", device: str = "phone") -> LocalSession:
    return make_session(number, uid, device_id=device, opened_ms=clock.now_ms())


def summarize(records: list[LoginRecord]) -> list[tuple[int, int, str]]:
    """Shorten records to session, duration in ms, and reason of the end."""
    return [(each.session, each.ended_ms - each.at_ms if each.ended_ms else 0, each.why) for each in records]


async def test_sessions_and_refusals_are_found_by_user_and_time(tmp_path: Path) -> None:
    clock = FakeClock()
    record = LoginHistory(tmp_path / "logins", clock, 30 * DAY_MS)
    first = session(clock, 1)
    record.record_login(first)
    record.record_login(session(clock, 2, 'x","uid":"alice'))
    clock.ms += 1_000
    record.record_logout(first, "idle", "")
    record.record_refusal(session(clock, 3), "banned")
    clock.ms += 1_000
    record.record_login(session(clock, 4))
    assert summarize(await record.find("alice", 0, EVER)) == [(1, 1_000, "idle"), (3, 0, "banned"), (4, 0, "")]
    assert summarize(await record.find("alice", START_MS + 1_001, EVER)) == [(4, 0, "")]
    assert summarize(await record.find("alice", START_MS + 500, START_MS + 999)) == [(1, 1_000, "idle")]
    (found, *_) = await record.find("alice", 0, EVER)
    assert (found.device_flag, found.device_id, found.address) == (1, "phone", "198.51.100.4")
    assert await record.find("ali", 0, EVER) == []


async def test_sessions_of_a_previous_process_end_with_it(tmp_path: Path) -> None:
    clock = FakeClock()
    record = LoginHistory(tmp_path / "logins", clock, 30 * DAY_MS)
    record.record_login(session(clock, 1))
    await record.flush()
    # The process was killed while it wrote a line.
    (file,) = (tmp_path / "logins").iterdir()
    with file.open("ab") as opened:
        opened.write(b'{"uid":"alice","se')
    clock.ms += 5_000
    record = LoginHistory(tmp_path / "logins", clock, 30 * DAY_MS)
    record.record_login(session(clock, 1))
    record.record_all_ended("fenced")
    record.record_login(session(clock, 2))
    assert summarize(await record.find("alice", 0, EVER)) == [(1, 5_000, "node_ended"), (1, 0, "fenced"), (2, 0, "")]


@pytest.mark.slow
async def test_the_oldest_files_over_the_limits_are_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = FakeClock()
    folder = tmp_path / "logins"
    record = LoginHistory(folder, clock, 30 * DAY_MS)
    for number in range(40):
        clock.ms += DAY_MS
        record.record_refusal(session(clock, number), "banned")
        await record.flush()
    found = await record.find("alice", 0, EVER)
    assert [each.session for each in found] == list(range(8, 40))
    monkeypatch.setattr(login_history, "FILE_LIMIT_BYTES", 1_000)
    monkeypatch.setattr(login_history, "TOTAL_LIMIT_BYTES", 10_000)
    for number in range(40, 240):
        clock.ms += 1
        record.record_refusal(session(clock, number), "banned")
        await record.flush()
    assert 8_000 < sum(each.stat().st_size for each in folder.iterdir()) <= 10_000
    assert (await record.find("alice", 0, EVER))[-1].session == 239
    assert folder.stat().st_mode & 0o777 == 0o700


async def test_very_many_refused_logins_do_not_slow_down_a_search(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FakeClock()
    record = LoginHistory(tmp_path / "logins", clock, 30 * DAY_MS)
    long_one = session(clock, 1, device="tablet")
    record.record_login(long_one)
    for day in range(10):
        for number in range(100):
            clock.ms += DAY_MS // 100
            record.record_refusal(session(clock, 100 * day + number + 10), "banned")
        await record.flush()
    record.record_logout(long_one, "idle", "")
    decoded = 0

    def decode(line: bytes) -> LoginRecord:
        nonlocal decoded
        decoded += 1
        return real(line)

    real = login_history._decode
    monkeypatch.setattr(login_history, "_decode", decode)
    found = await record.find("alice", 0, EVER)
    assert [each.session for each in found] == [1, *range(511, 1010)]
    assert decoded == 500
    decoded = 0
    found = await record.find("alice", START_MS + 2 * DAY_MS + 1, START_MS + 3 * DAY_MS)
    assert [each.session for each in found] == [1, *range(210, 310)]
    assert decoded < 500
    assert [each.session for each in await record.find("alice", 0, EVER, include_refused=False)] == [1]


async def test_forgetting_users_one_after_another_reads_the_history_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(login_history, "_CHUNK_BYTES", 16_384)
    clock = FakeClock()
    folder = tmp_path / "logins"
    record = LoginHistory(folder, clock, 30 * DAY_MS)
    for number in range(20_000):
        record.record_login(session(clock, number, f"guest-{number}"))
    await record.erase({"guest-0"})
    (file,) = folder.iterdir()
    before = psutil.Process().io_counters().read_chars
    for number in range(1_000, 20_000, 2_000):
        record.record_login(session(clock, number, f"guest-{number}", "again"))
        await record.erase({f"guest-{number}"})
    assert psutil.Process().io_counters().read_chars - before < file.stat().st_size
    assert file.read_text().count("guest-") == 20_000 - 11


@pytest.mark.slow
@pytest.mark.parametrize("others_count", [0, 100])
async def test_lines_that_are_written_between_two_erasures_are_erased_too(tmp_path: Path, others_count: int) -> None:
    clock = FakeClock()
    folder = tmp_path / "logins"
    record = LoginHistory(folder, clock, 30 * DAY_MS)
    line = b'{"uid":"bob","session":1,"at_ms":1}'
    uids = ['a"b', "a,{b", "张三", "a\\"]
    record.record_login(session(clock, 1, 'a"c', "kept"))
    for cut_at in range(len(line)):
        await record.erase({"nobody"})
        # The disk was full in the middle of a line.
        with max(folder.iterdir()).open("ab") as file:
            file.write(line[:cut_at])
        await record.erase({"nobody"})
        uid = uids[cut_at % len(uids)]
        record.record_login(session(clock, 1, uid, "secret"))
        clock.ms += DAY_MS // 10
        await record.erase({uid, *map(str, range(others_count))})
        text = "".join(each.read_text() for each in folder.iterdir())
        assert "secret" not in text and "kept" in text
