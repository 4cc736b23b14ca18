import pytest

from wukong.util.retry_after import parse_retry_after

# Sun, 06 Nov 1994 08:49:00 GMT
NOW_S = 784_111_740


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("120", 120),
        (" 0.5 ", 0.5),
        ("Sun, 06 Nov 1994 08:49:37 GMT", 37),
        ("Sunday, 06-Nov-94 08:49:37 GMT", 37),
        ("Sun Nov  6 08:49:37 1994", 37),
        ("Sun, 06 Nov 1994 08:00:00 GMT", 0),
    ],
)
def test_retry_after_is_a_number_of_seconds_or_a_date(header: str, seconds: float) -> None:
    assert parse_retry_after(header, NOW_S) == seconds


@pytest.mark.parametrize("header", [None, "", "-1", "nan", "soon", "Sun, 99 Nov 99999999999999999999 08:49:37 GMT"])
def test_a_missing_or_invalid_retry_after_asks_for_no_wait(header: str | None) -> None:
    assert parse_retry_after(header, NOW_S) == 0
