"""Times as operators type and paste them."""

import time
from collections.abc import Iterator

import pytest

from wukong.backup.manifest import backup_name
from wukong.backup.times import format_time, parse_time

MS = 1_772_355_900_000  # 2026-03-01 09:05 UTC


@pytest.fixture(autouse=True)
def in_berlin() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        "2026-03-01T09:05:00Z",
        " 2026-03-01 9:05 utc\n",
        "20260301T090500Z",
        "2026/03/01 17:05 UTC+8",
        "2026-03-01 17:05:00,000 +0800",
        "2026-03-01T14:35:00.000999+05:30",
        "2026-02-28 23:05-10",
        "Sun 2026-03-01 09:05:00 UTC",
        "@1772355900",
        "1772355900.0004",
        "1772355900000",
        "1772355900000999",
        "20260301090500Z",
        "2026-03-01_0905z",
        # date
        "Sun Mar  1 09:05:00 UTC 2026",
        "Sun Mar  1 06:05:00 PM JST 2026",
        "Sun 01 Mar 2026 04:05:00 AM EST",
        "Sun  1 Mar 10:05:00 CET 2026",
        "Sun Mar  1 17:05:00 +08 2026",
        "Sun  1 Mar 06:05:00 -03 2026",
        "2026年 03月 01日 星期日 09:05:00 UTC",
        "2026年 3月 1日 星期日 17时05分00秒 HKT",
        # Mail, Git and nginx
        "Sun, 01 Mar 2026 17:05:00 +0800 (CST)",
        "Sun, 01 Mar 2026 09:05:00 GMT",
        "Sat Feb 28 23:05:00 2026 -1000",
        "[01/Mar/2026:17:05:00 +0800]",
        # Go and Java
        "2026-03-01 17:05:00.000000001 +0800 CST m=+0.000012",
        "2026-03-01 09:05:00 +0000 UTC",
        "2026-03-01 14:50:00 +0545 +0545",
        "2026-03-01T17:05+08:00[Asia/Shanghai]",
        # JavaScript
        "Sun Mar 01 2026 17:05:00 GMT+0800 (China Standard Time)",
        "Sun Mar 01 2026 17:05:00 GMT+0800 (中国标准时间)",
        "Sun Mar 01 2026 06:05:00 GMT-0300 (GMT-03:00)",
        "Sunday, March 1, 2026 at 12:05:00\u202fPM GMT+3",
        "Mar 1, 2026, 12:05:00\u00a0a.m. GMT\u22129",
        "2/28/2026, 11:05:00 PM HST",
        "28/02/2026, 23:05:00 GMT-10",
        "2026/3/1 GMT+5:30 下午2:35:00",
        "2026/3/1 GMT-9 上午12:05:00",
        "2026年3月1日星期日 中国标准时间 17:05:00",
        # People
        '"2026-03-01 09:05 UTC"',
        "“２０２６－０３－０１\u3000１７：０５（ＵＴＣ＋８）”",
        "\u200e2026.3.1 \u200e17:05 Asia/Shanghai",
        "北京时间2026年3月1号（周日）下午5点5分",
        "1st of March 2026, 9:05am (UTC)",
    ],
)
def test_a_time_with_a_zone_is_the_same_on_every_machine(text: str) -> None:
    assert parse_time(text) == (MS, True, "2026-03-01 09:05:00 UTC")


@pytest.mark.slow
def test_printed_times_are_read_exactly() -> None:
    for ms in range(MS, MS + 1_001):
        assert parse_time(format_time(ms)).ms == parse_time(backup_name(ms) + "/").ms == ms


def test_a_time_without_a_zone_is_local() -> None:
    assert parse_time("2026-03-01 10:05")[:2] == (MS, False)
    assert "08:05:00 UTC (2026-07-01 10:05:00+02:00" in parse_time("2026-07-01 10:05").description


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("2026/3/1 14:05", "2026-03-01 14:05"),
        ("2026年3月1日14:05", "2026-03-01 14:05"),
        ("3/3/2026, 2 PM", "2026-03-03 14:00"),
        ("5 Sept 2026, 12:00:01 am", "2026-09-05 00:00:01"),
        ("2026/3/1 下午12:30", "2026-03-01 12:30"),
        ("2026/3/1 中午11:30", "2026-03-01 11:30"),
        ("2026/3/1 晚上8点", "2026-03-01 20:00"),
        ("01-MAR-2026 14:05", "2026-03-01 14:05"),
    ],
)
def test_local_times_are_read_in_many_styles(text: str, plain: str) -> None:
    assert parse_time(text) == parse_time(plain)


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("Mar 01 10:04:59.250000", "2026-03-01 10:04:59.25"),
        ("3月 02 00:05:00", "2026-03-02 00:05"),
        ("Dec 31 23:00:00", "2025-12-31 23:00"),
    ],
)
def test_a_date_without_a_year_is_the_latest_one_that_has_begun_somewhere(
    monkeypatch: pytest.MonkeyPatch, text: str, plain: str
) -> None:
    monkeypatch.setattr(time, "time", lambda: MS / 1000)
    assert parse_time(text) == parse_time(plain)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("2026-03-29 02:30", "does not exist in"),
        (
            "2026-10-25 02:30",
            "twice in this machine's time zone, at 2026-10-25 00:30:00 UTC and 2026-10-25 01:30:00 UTC",
        ),
        ("2026-02-30 10:00", "cannot use"),
        ("2026-03-01 10:00+25", "cannot use"),
        ("9999-12-31 23:59-10", "cannot use"),
        ("2026-11-01 01:30 America/New_York", "occurs twice in America/New_York"),
        ("2026-03-01 10:00 CST", "CST is ambiguous"),
        ("2026年 03月 01日 星期日 17:05:00 CST", "CST is ambiguous"),
        ("Sun Mar  1 10:00:00 IST 2026", "IST is ambiguous"),  # codespell:ignore ist
        ("2026-03-01 10:00 XYZ", "zone XYZ is unknown"),
        ("2026-03-01 10:00 Asia/Nowhere", "zone Asia/Nowhere is unknown"),
        ("2026-03-01 10:00 +0800 UTC", "two different time zones"),
        ("Mon Mar  1 09:05:00 UTC 2026", "2026-03-01 is a Sunday"),
        ("2026年3月1日 星期一 10:00", "2026-03-01 is a Sunday"),
        ("03/01/2026 10:00", "the day or the month may come first"),
        ("3/1/2026, 2:05:30 PM", "the day or the month may come first"),
        ("26-03-01 10:00", "year of four digits"),
        ("2026-03-01 14:00 AM", 'hour 14 contradicts "AM"'),
        ("2026-03-01 晚上12:00", "hour 12 contradicts"),
        ("2026-03-01 下午2点半", "cannot read"),
        ("2026-03-01 10:00 or 11:00", "cannot read"),
        ("2026-03-01 10:00:5", "cannot read"),
        ("2026-03-01 10:00 (Tokyo)", "cannot read"),
        ("2026-03-01", "the time of day is missing"),
        ("2026年3月1日", "the time of day is missing"),
        ("2026-03-01 -08:00", "the time of day is missing"),
        ("10:00", "the date is missing"),
        ("", "the date is missing"),
    ],
)
def test_an_ambiguous_or_impossible_time_is_refused(text: str, problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        parse_time(text)
