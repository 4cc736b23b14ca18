"""Parsing and formatting of configuration values."""

import ipaddress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wukong.config import values
from wukong.config.values import (
    Account,
    Address,
    NodeAddress,
    ValueType,
    format_duration,
    format_size,
    parse_address,
    parse_duration_ms,
)
from wukong.limits import DAY_MS, GIB, HOUR_MS, KIB, MIB, MINUTE_MS, SECOND_MS

# text, milliseconds; Go's time.ParseDuration, and days
DURATIONS = {
    "500ms": 500,
    "10s": 10 * SECOND_MS,
    "3m": 3 * MINUTE_MS,
    "1h": HOUR_MS,
    "30d": 30 * DAY_MS,
    "1h30m": 90 * MINUTE_MS,
    "1.5s": 1_500,
    ".5s": 500,
    "1.s": 1_000,
    "1m0.25s": 60_250,
    "2m500ms": 120_500,
    # a bare number is nanoseconds
    "2000000000": 2 * SECOND_MS,
    "1000000": 1,
    "1000us": 1,
    "1000µs": 1,
    "1000μs": 1,
    # below a millisecond rounds up: only zero is zero
    "1ns": 1,
    "1000001ns": 2,
    "180": 1,
    "0": 0,
    "0s": 0,
}
SIZE = values.size(64 * KIB, GIB)
SIZE_OR_OFF = values.or_off(values.size(64 * KIB, GIB))
URL = "http://hook:hunter2@10.0.0.1:8080/wk?key=hunter2"

READ: list[tuple[ValueType[Any], values.RawValue, object]] = [
    *((kind, text, True) for kind in (values.go_bool, values.strict_bool) for text in ("true", "True", "TRUE", "1")),
    *(
        (kind, text, False)
        for kind in (values.go_bool, values.strict_bool)
        for text in ("false", "FALSE", "off", "no", "0")
    ),
    (values.strict_bool, "on", True),
    (values.strict_bool, "Yes", True),
    (SIZE, "65536", 64 * KIB),
    (SIZE, "64 kib", 64 * KIB),
    (SIZE, "2MiB", 2 * MIB),
    (SIZE, "1GiB", GIB),
    (SIZE, "70000B", 70_000),
    *((SIZE_OR_OFF, text, values.OFF) for text in ("off", "Off", "false", "no")),
    (SIZE_OR_OFF, "0", 0),
    (SIZE_OR_OFF, "1MiB", MIB),
    *((values.grpc_target, text, text) for text in ("api:6979", "[::1]:6979", "dns:///api:6979")),
    (values.grpc_target, ":6979", "127.0.0.1:6979"),
    (values.nodes, "1@a:11110 2@b", (NodeAddress(1, "a", 11_110), NodeAddress(2, "b", 0))),
    # A text is split at white space.
    (values.nodes, '["1@a:1", "2@[::1]:2"]', (NodeAddress(1, "a", 1), NodeAddress(2, "::1", 2))),
    (values.names, " msg.notify\tmsg.offline\n", ("msg.notify", "msg.offline")),
    (values.names, ["msg.notify", "msg.offline"], ("msg.notify", "msg.offline")),
    (
        values.accounts,
        ["boss:pw:*", "eve:pw2:[*:r,slotMigrate:rw]"],
        (Account("boss", "pw", (("*", "rw"),)), Account("eve", "pw2", (("*", "r"), ("slotMigrate", "rw")))),
    ),
    (values.url, URL, URL),
    (values.url, "http://:8090/hook", "http://127.0.0.1:8090/hook"),
    (
        values.networks,
        "10.0.0.1 10.1.0.0/16",
        (ipaddress.ip_network("10.0.0.1/32"), ipaddress.ip_network("10.1.0.0/16")),
    ),
]

REFUSED: list[tuple[ValueType[Any], values.RawValue, str]] = [
    (values.duration(SECOND_MS), "180", "180 has no unit, so it means nanoseconds; add a unit, as in 180s"),
    *((values.go_bool, text, f"'{text}' is not a boolean") for text in ("yes", "on", "maybe")),
    (values.strict_bool, "maybe", "'maybe' is not a boolean"),
    *((SIZE, text, "is not a size") for text in ("1MB", "1.5MiB", "-1", "big")),
    (SIZE_OR_OFF, "1", "out of range"),
    (values.number(1, 1023), "1024", "1024 is out of range; it must be 1 to 1023"),
    (values.number(), "-1", "-1 is out of range"),
    (values.number(), "1.5", "is not a whole number"),
    (values.number(0, 4), "debug", "is not a whole number; it must be 0 to 4"),
    (values.seeds, "10.0.0.1:11110", "use the form ID@HOST:PORT"),
    (values.seeds, "2048@a", "it must be 1 to 1023"),
    (values.text, ["a", "b"], "must be one value, not a list"),
    (values.networks, "proxy.example", "is not an IP address or network"),
    (values.url, "hook:hunter2@10.0.0.1", "is not a URL"),
    *((values.accounts, [f"boss{rest}"], "account") for rest in ("", ":hunter2", ":hunter2:read")),
    *((values.accounts, [f"boss:hunter2:[{rights}]"], "account") for rights in ("x:q", "x")),
]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "raw", "value"), READ)
def test_values_are_parsed(kind: ValueType[Any], raw: values.RawValue, value: object) -> None:
    found = kind.read(raw)
    assert (found, type(found)) == (value, type(value))


@pytest.mark.parametrize(("kind", "raw", "words"), REFUSED)
def test_errors_have_a_correct_example_and_no_password(kind: ValueType[Any], raw: values.RawValue, words: str) -> None:
    with pytest.raises(ValueError, match=words) as caught:
        kind.read(raw)
    assert "hunter2" not in str(caught.value)


def test_durations_are_parsed_as_by_go() -> None:
    assert {text: parse_duration_ms(text) for text in DURATIONS} == DURATIONS


@pytest.mark.parametrize(
    "text", ["", "s", "5x", "5 s", "-5s", "1h 30m", "ms500", "1.2.3s", "1e3s", "10sec", "5S", "١s"]
)
def test_invalid_duration_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(ValueError, match="use a value such as 500ms, 10s, 3m, 1h or 7d"):
        parse_duration_ms(text)


@given(st.integers(0, 4_000 * DAY_MS), st.integers(1, 1 << 40))
def test_formatted_values_can_be_parsed(duration_ms: int, size_bytes: int) -> None:
    assert parse_duration_ms(format_duration(duration_ms)) == duration_ms
    assert values.size(1, 1 << 40).read(format_size(size_bytes)) == size_bytes


def test_formatted_values_have_no_password() -> None:
    assert (SIZE_OR_OFF.show(values.OFF), SIZE_OR_OFF.show(MIB)) == ("off", "1MiB")
    assert values.url.show(URL) == "http://***@10.0.0.1:8080/wk?***"


@pytest.mark.parametrize(
    ("text", "scheme", "address"),
    [
        ("0.0.0.0:5001", "", Address("0.0.0.0", 5001)),
        (":5001", "", Address("0.0.0.0", 5001)),
        ("tcp://10.0.0.1:5100", "tcp", Address("10.0.0.1", 5100)),
        ("10.0.0.1:5100", "tcp", Address("10.0.0.1", 5100)),
        ("tcp4://10.0.0.1:5100", "tcp", Address("10.0.0.1", 5100)),
        ("tcp://10.0.0.1:5200", "ws", Address("10.0.0.1", 5200)),
        ("ws://im.example:5200/", "ws", Address("im.example", 5200)),
        ("tcp://[::1]:0", "tcp", Address("::1", 0)),
    ],
)
def test_address_with_and_without_scheme(text: str, scheme: str, address: Address) -> None:
    assert parse_address(text, scheme) == address


@pytest.mark.parametrize("text", ["5100", "tcp://", "udp://0.0.0.0:1", "::1:5100", "host:", "host:70000", "h:1/path"])
def test_invalid_address_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"is not an address|the port of"):
        parse_address(text, "tcp")


def test_loopback_and_conflicting_addresses() -> None:
    hosts = ("127.0.0.1", "127.9.9.9", "::1", "localhost", "0.0.0.0", "10.0.0.1", "im.example", "::")
    assert [host for host in hosts if Address(host, 1).is_loopback] == ["127.0.0.1", "127.9.9.9", "::1", "localhost"]
    own = Address("127.0.0.1", 5001)
    assert str(Address("::1", 5001)) == "[::1]:5001"
    assert own.conflicts_with(own) and Address("0.0.0.0", 5001).conflicts_with(own)
    assert not own.conflicts_with(Address("127.0.0.2", 5001))
    assert not Address("0.0.0.0", 0).conflicts_with(Address("0.0.0.0", 0))


def test_this_machine_reaches_a_listener_on_all_interfaces_over_loopback() -> None:
    addresses = ("0.0.0.0:1", "[::]:1", ":1", "[::1]:1", "10.0.0.1:1")
    reached = ["127.0.0.1:1", "127.0.0.1:1", "127.0.0.1:1", "[::1]:1", "10.0.0.1:1"]
    assert [str(parse_address(text).from_here) for text in addresses] == reached
