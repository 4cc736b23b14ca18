from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from wukong.errors import FrameTooLarge, ProtocolError
from wukong.protocol.json_stream import NESTING_LIMIT_COUNT, JsonSplitter


def texts_of(*reads: bytes, limit_bytes: int = 1 << 20) -> list[bytes]:
    splitter = JsonSplitter(limit_bytes=limit_bytes)
    texts = []
    for data in reads:
        splitter.receive_data(data)
        texts += iter(splitter.next_text, None)
    return texts


def one_by_one(data: bytes) -> list[bytes]:
    return [data[at : at + 1] for at in range(len(data))]


TRICKY = [
    b"{}",
    b'{"a":1}',
    b'{"a":"}"}',
    b'{"a":"{"}',
    b'{"a":"\\""}',
    b'{"a":"\\\\"}',
    b'{"a":"\\\\\\"}"}',
    b'{"}":{"{":"]"}}',
    b'{ "a" : [ { } , { "b" : [ ] } ] }',
    b'{"a":{"b":{"c":{"d":{"e":{}}}}}}',
    '{"a":"\u4f60\u597d \U0001f600"}'.encode(),
    b'{"a":"\\u007b"}',
    b"[]",
    b'[{"method":"ping"},["]"]]',
    b'{\n"a"\t:\r1}',
]


@pytest.mark.parametrize("text", TRICKY)
def test_a_value_may_be_divided_anywhere(text: bytes) -> None:
    assert texts_of(text) == [text]
    for cut in range(1, len(text)):
        assert texts_of(text[:cut], text[cut:]) == [text]
    assert texts_of(*one_by_one(text)) == [text]


@pytest.mark.parametrize("between", [b"", b" ", b"\r\n\t "])
def test_whitespace_between_values_is_optional(between: bytes) -> None:
    stream = between + between.join(TRICKY) + between
    assert texts_of(stream) == TRICKY
    assert texts_of(*one_by_one(stream)) == TRICKY


@given(st.lists(st.sampled_from(TRICKY), max_size=8), st.data())
@settings(max_examples=100)
def test_values_do_not_depend_on_how_the_stream_is_divided(values: list[bytes], data: st.DataObject) -> None:
    stream = b"".join(values)
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=8)))
    assert texts_of(*(stream[start:end] for start, end in pairwise([0, *cuts, len(stream)]))) == values


@pytest.mark.parametrize("text", [b"x", b"1", b'"text"', b"true", b"}", b"{x", b"{,", b"\x00", b"\xef\xbb\xbf{}"])
def test_data_that_is_not_an_object_is_an_error(text: bytes) -> None:
    splitter = JsonSplitter(limit_bytes=1000)
    splitter.receive_data(b'{"first":1}' + text)
    assert splitter.next_text() == b'{"first":1}'
    for _ in range(2):
        with pytest.raises(ProtocolError):
            splitter.next_text()


@pytest.mark.parametrize("size", [255, 256, 257, 4_095, 4_096, 4_097])
@pytest.mark.parametrize("escape", [b"", b'\\"}', b"\\\\"])
def test_a_long_string_ends_at_its_first_unescaped_quote(size: int, escape: bytes) -> None:
    for content in (b"}" * size + escape, escape + b"}" * size):
        text = b'{"a":{"b":"' + content + b'"}}'
        assert texts_of(text + text) == [text, text]


def test_the_content_of_a_value_is_not_validated() -> None:
    assert texts_of(b"{1:2}[}]") == [b"{1:2}", b"[}]"]


@pytest.mark.parametrize("kind", [b'{"a":%s}', b"[%s]"])
def test_values_nested_too_deeply_are_refused(kind: bytes) -> None:
    text = b"1"
    for _ in range(NESTING_LIMIT_COUNT):
        text = kind % text
    assert texts_of(text) == [text]
    assert texts_of(*one_by_one(text)) == [text]
    for _ in range(4):
        text = kind % text
    for reads in ([text], one_by_one(text)):
        with pytest.raises(ProtocolError, match="nested more than 128"):
            texts_of(*reads)


def test_values_over_the_limit_are_refused_early() -> None:
    text = b'{"a":"' + b"x" * 92 + b'"}'
    assert texts_of(text, limit_bytes=100) == [text]
    for reads in ([text + b" " + text[:-1] + b'x"}'], one_by_one(text[:-2] + b'x"}')):
        with pytest.raises(FrameTooLarge):
            texts_of(*reads, limit_bytes=99)
    with pytest.raises(FrameTooLarge) as caught:
        texts_of(text[:60], text[60:] + b" " * 10, limit_bytes=50)
    assert caught.value.limit_bytes == 50


def test_whitespace_between_values_is_not_buffered() -> None:
    splitter = JsonSplitter(limit_bytes=10)
    for _ in range(100):
        splitter.receive_data(b" \r\n\t" * 100)
        assert splitter.next_text() is None
        assert splitter.buffered_bytes == 0


def test_an_incomplete_value_does_not_keep_the_received_buffer() -> None:
    splitter = JsonSplitter(limit_bytes=1000)
    splitter.receive_data(b'{"a":1}' * 100 + b'{"b"')
    list(iter(splitter.next_text, None))
    assert splitter.buffered_bytes == 4
    assert bytes(splitter._data) == b'{"b"'
    splitter.receive_data(b":2}")
    assert splitter.next_text() == b'{"b":2}'
    assert splitter.next_text() is None
    assert splitter.buffered_bytes == 0


def test_data_may_arrive_before_earlier_data_was_processed() -> None:
    splitter = JsonSplitter(limit_bytes=1000)
    splitter.receive_data(b'{"a":1}{"b":')
    splitter.receive_data(b'2}{"c"')
    assert [splitter.next_text(), splitter.next_text()] == [b'{"a":1}', b'{"b":2}']
    splitter.receive_data(b":3}")
    assert splitter.next_text() == b'{"c":3}'


def test_a_long_value_in_many_reads_is_scanned_once() -> None:
    """The bytes scanned must grow linearly with the number of reads, not quadratically."""
    text = b'{"payload":"' + b"QUJD\\n" * 20_000 + b'","deep":{"a":{"b":{"c":{}}}}}'
    splitter = JsonSplitter(limit_bytes=1 << 20)
    searched = []
    for at in range(0, len(text), 500):
        splitter.receive_data(text[at : at + 500])
        if (found := splitter.next_text()) is not None:
            assert found == text
            break
        searched.append(splitter._searched)
    assert searched == sorted(searched)
    assert all(later - earlier <= 501 for earlier, later in pairwise(searched))
