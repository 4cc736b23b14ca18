import pytest

from tests.support.fake_server import Stored, as_message
from wukong.client.message import Message, json_payload, payload_bytes, text_payload


def message(payload: bytes, flags: int = 0) -> Message:
    return as_message(Stored(1, 1, "x", "n", 0, payload, flags), "g", 2)


@pytest.mark.parametrize(
    ("payload", "text"),
    [
        (text_payload("grüße"), "grüße"),
        (b"plain", "plain"),
        (b'{"type":2,"url":"u"}', '{"type":2,"url":"u"}'),
        (b'{"content":5}', '{"content":5}'),
        (b"[1]", "[1]"),
        (b"\xff\xfe", "\ufffd\ufffd"),
        (b"", ""),
        pytest.param(b"[" * 100_000, "[" * 100_000, id="nested without end"),
    ],
)
def test_text_of_a_message(payload: bytes, text: str) -> None:
    assert message(payload).text == text


def test_flags_as_properties() -> None:
    flagged = message(b"", flags=5)
    assert (flagged.no_persist, flagged.red_dot, flagged.sync_once) == (True, False, True)


def test_json_payloads_are_compact_utf8() -> None:
    assert json_payload({"a": "ü", "b": [1, 2]}) == '{"a":"ü","b":[1,2]}'.encode()
    assert payload_bytes({"a": 1}) == b'{"a":1}'


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ("{file}/menu.pdf?key=a-B_9", "{file}/menu.pdf"),
        ("[a]({file}?key=abc) and {file}/b?key=abc&download.", "[a]({file}) and {file}/b?download."),
        ("{file}/a?download&key=abc#page=2", "{file}/a?download#page=2"),
        ("{file}/a,https://maps.example/?key=abc", "{file}/a,https://maps.example/?key=abc"),
    ],
)
def test_a_payload_loses_only_the_download_keys_of_stored_files(given: str, sent: str) -> None:
    given, sent = (each.format(file=f"https://im.example/wukong-files/wkfile{'a' * 36}") for each in (given, sent))
    assert payload_bytes({"url": given}) == json_payload({"url": sent})
    assert payload_bytes(given) == payload_bytes(given.encode()) == sent.encode()
