"""Request bodies are decoded as leniently as in Go."""

import asyncio
import json
import threading
from collections import Counter
from collections.abc import Callable
from typing import Any
from unittest import mock

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from wukong.api.http import body
from wukong.api.http.body import (
    BodyError,
    Int,
    Int64,
    Uint8,
    Uint32,
    Uint64,
    parse_json,
    read_body,
    read_long_body,
    read_strict_body,
)


class Inner(msgspec.Struct, frozen=True):
    red_dot: Int = 0


INNER = Inner()


class Outer(msgspec.Struct):
    text: str = ""
    small: Uint8 = 0
    middle: Uint32 = 0
    large: Uint64 = 0
    signed: Int64 = 0
    texts: list[str] = []
    numbers: list[Uint32] = []
    data: bytes = b""
    header: Inner = INNER
    inners: list[Inner] = []


def read(text: str) -> Outer:
    return read_body(text.encode(), Outer)


Reader = Callable[[bytes, type[Outer]], Outer]
READERS = [read_body, read_strict_body, lambda data, kind: asyncio.run(read_long_body(data, kind))]

ACCEPTED = [
    ("{}", Outer()),
    ("null", Outer()),
    (" \r\n\t{}", Outer()),
    ('{"text":"x","small":255}', Outer("x", 255)),
    ('{"TEXT":"x","Small":1}', Outer("x", 1)),
    ('{"unknown":{"text":[1,{"a":null}]},"text":"x"}', Outer("x")),
    ('{"text":null,"small":null,"texts":null,"data":null,"header":null,"inners":null}', Outer()),
    ('{"text":"x"} trailing', Outer("x")),
    ('{"text":"x"}{"text":"y"}', Outer("x")),
    ('{"text":"x"}\x00', Outer("x")),
    ('{"small":-0}', Outer()),
    ('{"middle":4294967295}', Outer(middle=2**32 - 1)),
    ('{"large":18446744073709551615}', Outer(large=2**64 - 1)),
    ('{"signed":-9223372036854775808}', Outer(signed=-(2**63))),
    ('{"texts":["a",null,"b"]}', Outer(texts=["a", "", "b"])),
    ('{"numbers":[1,null,3]}', Outer(numbers=[1, 0, 3])),
    ('{"data":"aGk="}', Outer(data=b"hi")),
    ('{"data":"aG\\nk\\r\\n="}', Outer(data=b"hi")),
    ('{"data":""}', Outer()),
    ('{"data":[104,105,null]}', Outer(data=b"hi\x00")),
    ('{"data":[]}', Outer()),
    ('{"header":{"Red_Dot":1,"other":2}}', Outer(header=Inner(1))),
    ('{"header":{}}', Outer()),
    ('{"inners":[{"red_dot":1},null,{}]}', Outer(inners=[Inner(1), Inner(), Inner()])),
    ('{"text":"\\ud83d\\ude00"}', Outer("😀")),
    ('{"text":"a\\ud800b"}', Outer("a\ufffdb")),
    ('{"text":"用户"}', Outer("用户")),
]


@pytest.mark.parametrize(("text", "value"), ACCEPTED)
def test_bodies_that_go_accepts_are_accepted(text: str, value: Outer) -> None:
    assert read(text) == value


@pytest.mark.slow
@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize("filler", ["", "x" * 300_000, "x" * 600_000])
@pytest.mark.parametrize("start", ['{"text":"', '{"texts":["', '{"text":"\\ud800","texts":["'])
def test_a_body_that_is_not_in_utf_8_is_refused(read: Reader, filler: str, start: str) -> None:
    if "texts" in start:
        filler = filler.replace("x" * 8, 'u1234","')
    text = f"{start}{filler}张三"
    with pytest.raises((BodyError, msgspec.DecodeError)) as error:
        read(f'{text}"]}}'.encode("gbk"), Outer)
    if "ud800" not in start:
        assert f"byte 0xD5 at position {len(text) - 2} is not UTF-8" in str(error.value)
        assert "GBK" in str(error.value)


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-32"])
@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize("length", [2, 200_000])
def test_json_as_windows_saves_it_is_accepted(read: Reader, encoding: str, length: int) -> None:
    assert read(json.dumps({"text": "用" * length}, ensure_ascii=False).encode(encoding), Outer).text == "用" * length


REFUSED = [
    ("", "EOF"),
    (" \n", "EOF"),
    ("{", "unexpected EOF"),
    ('{"text":"x', "unexpected EOF"),
    ('{"text":', "unexpected EOF"),
    ('{"small":1', "unexpected EOF"),
    ("[1", "unexpected EOF"),
    ("{text:1}", "invalid character"),
    ('{"text":"x",}', "invalid character"),
    ('{"small":01}', "invalid character"),
    ('{"small":NaN}', "invalid character"),
    ('{"text":"a\nb"}', "invalid character"),
    ("[]", "json: cannot unmarshal array into Go value of type Outer"),
    ('"x"', "json: cannot unmarshal string into Go value of type Outer"),
    ("5", "json: cannot unmarshal number 5 into Go value of type Outer"),
    ("true", "json: cannot unmarshal bool into Go value of type Outer"),
    ('{"small":"1"}', "json: cannot unmarshal string into Go struct field .small of type uint8"),
    ('{"small":256}', "json: cannot unmarshal number 256 into Go struct field .small of type uint8"),
    ('{"small":-1}', "number -1"),
    ('{"small":1.0}', "number 1.0"),
    ('{"small":1e1}', "number 10.0"),
    ('{"small":true}', "cannot unmarshal bool"),
    ('{"small":[]}', "cannot unmarshal array"),
    ('{"middle":4294967296}', "uint32"),
    ('{"large":18446744073709551616}', "uint64"),
    ('{"signed":9223372036854775808}', "int64"),
    ('{"text":1}', "cannot unmarshal number 1 into Go struct field .text of type string"),
    ('{"text":{}}', "cannot unmarshal object"),
    ('{"texts":"a"}', "cannot unmarshal string into Go struct field .texts of type []string"),
    ('{"texts":[1]}', "cannot unmarshal number 1"),
    ('{"numbers":["1"]}', "cannot unmarshal string"),
    ('{"data":"***"}', "illegal base64 data"),
    ('{"data":"e_-="}', "illegal base64 data"),
    ('{"data":"e A=="}', "illegal base64 data"),
    ('{"data":"aGk"}', "illegal base64 data"),
    ('{"data":"aGk=x"}', "illegal base64 data"),
    ('{"data":"é"}', "illegal base64 data"),
    ('{"data":5}', "cannot unmarshal number 5"),
    ('{"data":{}}', "cannot unmarshal object"),
    ('{"data":[256]}', "cannot unmarshal number 256"),
    ('{"data":[1.0]}', "cannot unmarshal number 1.0"),
    ('{"header":"x"}', "cannot unmarshal string into Go struct field .header of type Inner"),
    ('{"header":{"red_dot":true}}', "cannot unmarshal bool into Go struct field .header.red_dot of type int"),
    ('{"inners":{}}', "cannot unmarshal object"),
    ('{"inners":[1]}', "cannot unmarshal number 1"),
    ("[" * 100_000, "the JSON in the request body is nested too deeply"),
    ('{"small":' + "1" * 10_000 + "} x", "out of range"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("text", "why"), REFUSED)
def test_bodies_that_go_refuses_are_refused_with_its_error_text(text: str, why: str) -> None:
    with pytest.raises(BodyError) as error:
        read(text)
    assert why in error.value.text


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"x" * 2_000_000, "2000000 bytes is not valid JSON"),
        (b'["' + b"\xff" * 2_000_000 + b'"]', "not UTF-8"),
        (b"[" + b'"u1234567",' * 90_000, "truncated"),
        (b"[" + b"[]," * 1_000_000 + b"1]", "more than 100000"),
        (b"[" + b"1," * 1_000_000 + b"1]", "more than 100000"),
    ],
)
def test_a_long_invalid_body_is_not_parsed_twice(monkeypatch: pytest.MonkeyPatch, data: bytes, why: str) -> None:
    monkeypatch.setattr("wukong.api.http.body._parse_leniently", None)
    with pytest.raises(BodyError, match=why):
        parse_json(data)


def test_a_long_body_with_too_many_fields_is_refused_before_parsing() -> None:
    data = b"{" + b'"x":1,' * 200_000 + b'"x":1}'
    with pytest.raises(BodyError, match="more than 100000"):
        asyncio.run(read_long_body(data, Outer))


@pytest.mark.slow
async def test_a_long_list_of_objects_does_not_block_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Objects are decoded in pieces, one per turn of the event loop, and converted in another thread."""
    decode, convert = msgspec.json.decode, body._convert
    turn, decoded_bytes, converting_threads = 0, Counter[int](), []

    def count_bytes(data: bytes, **options: Any) -> Any:
        if not options:  # with a type, it only finds the fields
            decoded_bytes[turn] += len(data)
        return decode(data, **options)

    def record_thread(value: object, target: type) -> object:
        converting_threads.append(threading.current_thread())
        return convert(value, target)

    monkeypatch.setattr(msgspec.json, "decode", count_bytes)
    monkeypatch.setattr(body, "_convert", record_thread)
    reading = asyncio.create_task(read_long_body(b'{"inners":[%b{}]}' % (b'{"red_dot":1},' * 30_000), Outer))
    while not reading.done():
        await asyncio.sleep(0)
        turn += 1
    assert (await reading).inners == [Inner(1)] * 30_000 + [Inner()]
    assert max(decoded_bytes.values()) < 140_000 < sum(decoded_bytes.values())
    assert converting_threads and threading.current_thread() not in converting_threads


@pytest.mark.slow
@pytest.mark.parametrize("item", [b'{"red_dot":1,"x":"},{"}', b'{"x":[{},{}],"red_dot":1}', b'{"red_dot":1} \n'])
@pytest.mark.parametrize("piece_bytes", range(30, 60, 3))
def test_a_list_of_objects_is_not_split_inside_an_item(item: bytes, piece_bytes: int) -> None:
    with mock.patch.object(body, "_PIECE_BYTES", piece_bytes):
        found = asyncio.run(read_long_body(b'{"inners":[%b]}' % b",".join([item] * 20), Outer))
    assert found.inners == [Inner(1)] * 20


def test_bytes_after_a_long_body_are_ignored() -> None:
    assert parse_json(b"[" + b'"u1234567",' * 90_000 + b'"u"] \xff{')[-1] == "u"


@pytest.mark.parametrize(("text", "value"), [("null", None), ("[]", []), ('["a",null]', ["a", ""]), ('["a"] x', ["a"])])
def test_an_array_of_uids_may_be_null(text: str, value: list[str] | None) -> None:
    assert read_body(text.encode(), list[str] | None) == value  # type: ignore[arg-type]


@pytest.mark.parametrize("text", ["", "{", '{"uids":["a"]}', "[1]", '"a"', "1"])
def test_invalid_arrays_of_uids_are_refused(text: str) -> None:
    with pytest.raises(BodyError):
        read_body(text.encode(), list[str] | None)  # type: ignore[arg-type]


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: (
        st.lists(inner) | st.dictionaries(st.sampled_from([*Outer.__struct_fields__, "x"]) | st.text(), inner)
    ),
    max_leaves=20,
)


@pytest.mark.slow
@given(JSON)
def test_any_json_is_decoded_or_refused(value: object) -> None:
    text = json.dumps(value)
    assert parse_json(text.encode()) == value
    try:
        found = read(text)
    except BodyError:
        return
    assert 0 <= found.small <= 255
    assert all(type(item) is str for item in found.texts)


@given(st.binary())
def test_any_bytes_are_decoded_or_refused(data: bytes) -> None:
    try:
        read_body(data, Outer)
    except BodyError as error:
        assert error.text


def outcome_of_reading(data: bytes, *, in_pieces: bool) -> object:
    try:
        return asyncio.run(read_long_body(data, Outer)) if in_pieces else read_body(data, Outer)
    except BodyError as error:
        return error.text


@pytest.mark.slow
@pytest.mark.parametrize("text", [text for text, _ in ACCEPTED + REFUSED if len(text) < 1_000])
def test_long_and_short_bodies_are_decoded_alike(text: str) -> None:
    with mock.patch.object(body, "_PIECE_BYTES", 3):
        assert outcome_of_reading(text.encode(), in_pieces=True) == outcome_of_reading(text.encode(), in_pieces=False)


@pytest.mark.slow
@given(st.lists(st.none() | st.text('",\\ a\n[]é')), st.sampled_from([",", ", ", " ,\r\n\t"]), st.integers(0, 9))
def test_a_long_list_of_strings_is_parsed_in_pieces(texts: list[str | None], comma: str, piece_bytes: int) -> None:
    data = f'{{"text": "x", "texts": [{comma.join(map(json.dumps, texts))}]}}'.encode()
    with mock.patch.object(body, "_PIECE_BYTES", piece_bytes):
        assert asyncio.run(read_long_body(data, Outer)) == Outer("x", texts=[text or "" for text in texts])
