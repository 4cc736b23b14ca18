"""Times in the backup commands: parses what operators type or paste, and prints times that can be pasted.

Programs print the same parts in many orders. So the parser takes the time of day, the zone and the weekday out of the
text wherever they are, and the rest must be a date. It refuses a text with two meanings, or whose parts disagree.
"""

import re
import time
import unicodedata
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

_EXAMPLES: Final = 'Write "2026-03-01 14:05:30" for local time, or add a zone: Z, UTC, or an offset like +08:00'
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_CHINESE_WEEKDAYS: Final = ("一", "二", "三", "四", "五", "六", "日天")
_HOURS_OF_PERIODS: Final = {
    **dict.fromkeys(("am", "上午"), range(12)),
    **dict.fromkeys(("pm", "下午"), range(12, 24)),
    "凌晨": range(7),
    "早上": range(4, 12),
    "中午": range(11, 14),
    "晚上": range(17, 24),
}
_ZONE_HOURS: Final = {
    **dict.fromkeys(("Z", "UT", "UTC", "GMT", "WET", "协调世界时"), 0),
    **dict.fromkeys(("HKT", "SGT", "AWST", "北京时间", "中国标准时间"), 8),
    "WEST": 1,
    "CET": 1,
    "CEST": 2,
    "EET": 2,
    "EEST": 3,
    "MSK": 3,
    "WIB": 7,
    "JST": 9,
    "KST": 9,
    "ACST": 9.5,
    "ACDT": 10.5,
    "AEST": 10,
    "AEDT": 11,
    "NZST": 12,
    "NZDT": 13,
    "EDT": -4,
    "EST": -5,
    "MDT": -6,
    "MST": -7,
    "PDT": -7,
    "AKDT": -8,
    "AKST": -9,
    "HST": -10,
}
"""Names that have only one offset."""
_AMBIGUOUS_ZONES: Final = {
    "CST": "+08:00 in China and -06:00 in America",
    "CDT": "-05:00 in the United States and -04:00 in Cuba",
    "PST": "-08:00 in America and +08:00 in the Philippines",
    "IST": "+05:30 in India, +02:00 in Israel and +01:00 in Ireland",  # codespell:ignore ist
    "BST": "+01:00 in Britain and +06:00 in Bangladesh",
}


def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.IGNORECASE | re.VERBOSE | re.ASCII)


def _word(pattern: str) -> str:
    return rf"(?<![a-z]) (?:{pattern}) (?![a-z])"


_UNIX_TIME: Final = _compile(r"@? (\d{10}) (?: (\d{3}) (?:\d{3})? | \.(\d+) )?")
_COMPACT_TIME: Final = _compile(
    r"(?<![\d.,]) (\d{4})[-/]?(\d\d)[-/]?(\d\d) [T_\s]* (\d\d):?(\d\d) (?::?(\d\d))? (?!\d)"
)
_CLOCK: Final = _compile(
    r"""(?: (?<=\d)[T_:] )? (?<![\d+-]) (?P<hour>\d\d?)
    (?: : (?P<minute>\d\d) (?: : (?P<second>\d\d) (?:[.,](?P<fraction>\d+))? )? (?![\d:])
      | \s*[时時点點] (?: \s*(?P<cn_minute>\d\d?)\s*分 (?: \s*(?P<cn_second>\d\d?)\s*秒 )? )?
      | (?=\s*[ap]\.?m\b) )"""
)
_PERIOD: Final = _compile(_word(r"[ap]\.?m\.?") + "|上午|下午|凌晨|早上|中午|晚上")
_WEEKDAY: Final = _compile(
    _word("(mon|tue|wed|thu|fri|sat|sun) (?:s|rs?|(?:s|nes|rs|ur)?day)?") + "| (?:星期|周|週) ([一二三四五六日天])"
)
_OFFSET: Final = _compile(r"(?: (?:UTC|GMT|Z)\s* | (?<=[\s(]) ) ([-+]) (\d\d??) (?: :?([0-5]\d) )? (?![\d:])")
_ZONE_COMMENT: Final = _compile(r"\( [^()\d]* \) \s* $")
_MONTH: Final = (
    "(?:jan|febr?)(?:uary)? | mar(?:ch)? | apr(?:il)? | may | june? | july? | aug(?:ust)? | sept?(?:ember)?"
    "| oct(?:ober)? | (?:nov|dec)(?:ember)?"
)
_ZONE_NAME: Final = _compile(
    _word(rf"(?!{_word(_MONTH)}) (?: [a-z]+(?:/[a-z_-]+)+ | {'|'.join(_ZONE_HOURS)} | [a-z]st | (?-i:[A-Z]{{3,5}}) )")
)
# Go prints a reading of its monotonic clock last.
_FILLER: Final = _compile(rf"m=[-+][\d.]+$ | {_word('at|of')} | (?<=\d){_word('st|[nr]d|th')} | [,()\[\]]")
_DAY, _YEAR, _NAME, _GAP = r"(?P<day>\d\d?)", r"(?P<year>\d{4})", f"(?P<name>{_MONTH})", r"[-/.\s]+"
_DATES: Final = [
    _compile(pattern)
    for pattern in (
        rf"{_YEAR} [-/.] (?P<month>\d\d?) [-/.] {_DAY}",
        rf"(?:{_YEAR}\s*年)? \s* (?P<month>\d\d?)\s*月 \s* {_DAY} \s*[日号號]?",
        rf"{_DAY} {_GAP} {_NAME} (?:{_GAP} {_YEAR})?",
        rf"{_NAME} {_GAP} {_DAY} (?:{_GAP} {_YEAR})?",
        rf"{_YEAR} {_GAP} {_NAME} {_GAP} {_DAY}",
        rf"(?P<either>\d\d?) [-/.] {_DAY} [-/.] {_YEAR}",
    )
]
_SURROUNDINGS: Final = " \t\r\n\"'`“”‘’「」『』«»"


class ParsedTime(NamedTuple):
    """A time that an operator gave."""

    ms: int
    """Unix time."""
    has_zone: bool
    """False if it was read in this machine's zone."""
    description: str
    """How it was read, for the command's output."""


class _Unreadable(ValueError):
    """The text lacks a part of a time, or has an unknown one."""


class _Parts:
    """The rest of a text whose parts are taken out one by one."""

    def __init__(self, text: str) -> None:
        self.rest = text

    def take(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        """Find the first match, and replace it with a space."""
        if match := pattern.search(self.rest):
            self.rest = f"{self.rest[: match.start()]} {self.rest[match.end() :]}"
        return match


def parse_time(text: str) -> ParsedTime:
    """Parse a date with a time, the name of a backup, or a unix time. Raises ValueError with the cause and advice."""
    text = text.strip()
    plain = _normalize(text)
    if match := _UNIX_TIME.fullmatch(plain):
        ms = int(match[1]) * 1000 + _fraction_ms(match[2] or match[3])
        return ParsedTime(ms, True, format_time(ms))
    try:
        moment, zone = _read_parts(plain)
        moment = _in_zone(moment, zone)
        ms = int(moment.replace(microsecond=0).timestamp()) * 1000 + moment.microsecond // 1000
        description = format_time(ms)
    except (ValueError, OverflowError) as error:
        verb = "read" if isinstance(error, _Unreadable) else "use"
        raise ValueError(f'cannot {verb} the time "{text}": {error}. {_EXAMPLES}') from None
    if zone is None:
        description += f" ({moment.isoformat(' ', 'seconds')} in this machine's time zone)"
    return ParsedTime(ms, zone is not None, description)


def _normalize(text: str) -> str:
    """Replace full-width and typographic characters with plain ones, and drop invisible ones and quotes."""
    text = "".join(each for each in unicodedata.normalize("NFKC", text) if unicodedata.category(each) != "Cf")
    # A shell completes the name of a backup's folder with a slash.
    return re.sub("[\u2010-\u2013\u2212]", "-", text).strip(_SURROUNDINGS).removesuffix("/")


def _read_parts(text: str) -> tuple[datetime, tzinfo | None]:
    """Return a text's date and time without a zone, and its zone if it has one."""
    text = _COMPACT_TIME.sub(lambda match: "{}-{}-{} {}:{}:{}".format(*match.groups("00")), text, count=1)
    parts = _Parts(text)
    clock, period, weekday = parts.take(_CLOCK), parts.take(_PERIOD), parts.take(_WEEKDAY)
    zone = _take_zone(parts)
    day = _read_date(_FILLER.sub(" ", parts.rest.strip()).strip())
    if clock is None:
        raise _Unreadable("the time of day is missing")
    if weekday:
        _check_weekday(day, weekday)
    hour = _read_hour(int(clock["hour"]), period[0]) if period else int(clock["hour"])
    minute, second = (int(clock[name] or clock[f"cn_{name}"] or 0) for name in ("minute", "second"))
    return datetime(day.year, day.month, day.day, hour, minute, second, 1000 * _fraction_ms(clock["fraction"])), zone


def _take_zone(parts: _Parts) -> tzinfo | None:
    """Take out the offset and the name of a zone. Beside an offset, a name may be unknown or ambiguous."""
    offsets = set()
    while match := parts.take(_OFFSET):
        offsets.add(timedelta(hours=int(match[2]), minutes=int(match[3] or 0)) * (-1 if match[1] == "-" else 1))
    if offsets:
        parts.take(_ZONE_COMMENT)
    name = match[0] if (match := parts.take(_ZONE_NAME)) else ""
    if name.upper() in _ZONE_HOURS:
        offsets.add(timedelta(hours=_ZONE_HOURS[name.upper()]))
    if len(offsets) > 1:
        raise ValueError("two different time zones are specified")
    if offsets:
        return timezone(offsets.pop())
    if name.upper() in _AMBIGUOUS_ZONES:
        raise _Unreadable(f"{name} is ambiguous: it is {_AMBIGUOUS_ZONES[name.upper()]}. Replace it with the offset")
    if "/" in name:
        with suppress(KeyError, OSError):
            return ZoneInfo(name)
    if name:
        raise _Unreadable(f"the time zone {name} is unknown (a valid name is, for example, Asia/Shanghai)")
    return None


def _read_date(text: str) -> date:
    if not text:
        raise _Unreadable("the date is missing")
    fields = next((match.groupdict() for pattern in _DATES if (match := pattern.fullmatch(text))), None)
    if fields is None:
        raise _Unreadable(f'"{" ".join(text.split())}" is not a date with a year of four digits')
    day = int(fields["day"])
    if "either" in fields:
        month, day = sorted((int(fields["either"]), day))
        if 0 < month < day <= len(_MONTHS):
            raise _Unreadable(f"{text} is ambiguous, because the day or the month may come first")
    else:
        month = _MONTHS.index(fields["name"][:3].lower()) + 1 if "name" in fields else int(fields["month"])
    if fields["year"]:
        return date(int(fields["year"]), month, day)
    # journalctl and syslog print no year, and their times are in the past. In another zone it may be tomorrow already.
    latest = date.fromtimestamp(time.time()) + timedelta(days=1)
    return date(latest.year - ((month, day) > (latest.month, latest.day)), month, day)


def _check_weekday(day: date, weekday: re.Match[str]) -> None:
    name = _WEEKDAYS[day.weekday()]
    is_right = weekday[1].title() == name[:3] if weekday[1] else weekday[2] in _CHINESE_WEEKDAYS[day.weekday()]
    if not is_right:
        raise ValueError(f"the weekday {weekday[0]} contradicts the date, because {day} is a {name}")


def _read_hour(hour: int, period: str) -> int:
    """Convert an hour with AM, PM or a Chinese part of the day to one from 0 to 23."""
    for meant in (hour % 12, hour % 12 + 12) if 0 < hour <= 12 else (hour,):
        if meant in _HOURS_OF_PERIODS[period.lower().replace(".", "")]:
            return meant
    raise ValueError(f'the hour {hour} contradicts "{period}"')


def _fraction_ms(digits: str | None) -> int:
    return int((digits or "").ljust(3, "0")[:3])


def _in_zone(moment: datetime, zone: tzinfo | None) -> datetime:
    """Add a zone to a time, for None this machine's. Raises ValueError if its clocks skipped or repeated that time."""
    moment, whose = moment.replace(tzinfo=zone), zone or "this machine's time zone"
    first_s, second_s = moment.timestamp(), moment.replace(fold=1).timestamp()
    if first_s > second_s:
        raise ValueError(f"that time does not exist in {whose}, because the clocks skip it when they are set forward")
    if first_s < second_s:
        both = " and ".join(format_time(int(each) * 1000) for each in (first_s, second_s))
        raise ValueError(f"that time occurs twice in {whose}, at {both}")
    return moment if zone else moment.astimezone()


def format_time(ms: int) -> str:
    """Format a unix time in UTC, so that `parse_time` returns exactly that time."""
    fraction = f".{ms % 1000:03d}" if ms % 1000 else ""
    return f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%d %H:%M:%S}{fraction} UTC"
