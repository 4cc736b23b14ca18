"""Responses of programs that are not streams."""

import pytest

from wukong.bots.response_parser import BadResponse, parse_payload
from wukong.channel.messages.bot_answers import encode_text


@pytest.mark.parametrize(
    ("body", "payload"),
    [
        (b'{"payload": {"type": 1, "content": "hi"}}', b'{"type": 1, "content": "hi"}'),
        (b'{"payload": "aGk="}', b"hi"),
        (b'{"payload": ""}', b""),
        (b"{}", None),
        (b"\xef\xbb\xbf{}", None),
        (b'{"payload": null}', None),
        (b"", None),
    ],
)
def test_a_payload_is_an_object_or_base64_or_missing(body: bytes, payload: bytes | None) -> None:
    assert parse_payload(body) == payload


@pytest.mark.parametrize(
    "body",
    [
        b"hello",
        b"[]",
        b'{"type": 1, "content": "hi"}',
        b'{"payload": "hi!"}',
        b'{"payload": 5}',
        b'{"payload": {',
        b"\xff",
    ],
)
def test_anything_else_is_refused_with_what_to_write(body: bytes) -> None:
    with pytest.raises(BadResponse, match="BASE64"):
        parse_payload(body)


def test_a_text_is_what_the_sdks_show() -> None:
    assert encode_text('"hi"') == b'{"type":1,"content":"\\"hi\\""}'
