"""What programs answer: one payload, or text piece by piece, as plain text or as OpenAI's interface has it."""

import pytest

from wukong.bots.response_parser import LINE_LIMIT_CHARS, BadResponse, EventStreamParser, parse_payload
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


OPENAI = (
    'data: {"choices":[{"delta":{"role":"assistant","content":""}}]}\n\n'
    'data: {"choices":[{"delta":{"content":"你"}}]}\n\n'
    ": still there\n\n"
    'data: {"choices":[{"delta":{"content":"好 {"}}]}\n\n'
    'data: {"choices":[{"delta":{},"finish_reason":"stop"}]}\n\n'
    'data: {"choices":[],"usage":{"total_tokens":3}}\n\n'
    "data: [DONE]\n\n"
    "data: nobody reads this\n\n"
)


@pytest.mark.parametrize(
    ("stream", "text"),
    [
        ("data: one\n\ndata:  two\n\n", "one two"),
        ("data: one\r\ndata: two\r\n\r\n", "one\ntwo"),
        ("event: piece\nid: 1\ndata: {\n\n", "{"),
        ('data: {"a": 1}\n\n', '{"a": 1}'),
        (OPENAI, "你好 {"),
    ],
)
def test_a_stream_says_the_same_however_it_is_cut(stream: str, text: str) -> None:
    data = stream.encode()
    for size in (1, 2, 3, 7, 1_000):
        pieces = EventStreamParser()
        assert "".join(pieces.feed(data[at : at + size]) for at in range(0, len(data), size)) == text
        assert pieces.is_finished == ("[DONE]" in stream)


@pytest.mark.parametrize(
    ("chunk", "text"),
    [
        ('{"choices":[{"delta":null,"finish_reason":"stop"}]}', ""),  # Azure
        ('{"choices":[{"delta":{"content":[{"type":"thinking","thinking":[{"type":"text","text":"hm"}]}]}}]}', ""),
        ('{"choices":[{"delta":{"content":[{"type":"text","text":" you"},{"type":"reference"}]}}]}', " you"),  # Mistral
        ('{"choices":[{"delta":{"content":" you"},"finish_reason":"length"}],"error":null}', " you"),
        ('{"type":"ping"}', ""),
    ],
)
def test_only_the_text_of_a_model_reaches_the_chat(chunk: str, text: str) -> None:
    hi = 'data: {"choices":[{"index":0,"delta":{"content":"hi"},"finish_reason":null}]}\n\n'
    assert EventStreamParser().feed(f"{hi}data: {chunk}\n\n".encode()) == f"hi{text}"


@pytest.mark.parametrize(
    "stream",
    [
        b'data: {"error": {"message": "no money left"}}\n\n',
        b"event: error\ndata: x\n\n",
        b'data: {"object":"error","message":"too long","code":400}\n\n',  # vLLM
        b'data: {"error":{"code":502},"choices":[{"delta":{"content":""},"finish_reason":"error"}]}\n\n',  # OpenRouter
        b'data: {"choices":[{"delta":{"content":""},"finish_reason":"insufficient_system_resource"}]}\n\n',  # DeepSeek
    ],
)
def test_a_program_that_says_that_it_failed_has_failed(stream: bytes) -> None:
    with pytest.raises(BadResponse, match="it reports an error"):
        EventStreamParser().feed(stream)


def test_a_text_is_what_the_sdks_show() -> None:
    assert encode_text('"hi"') == b'{"type":1,"content":"\\"hi\\""}'


def test_a_line_without_an_end_is_not_joined_for_ever() -> None:
    pieces = EventStreamParser()
    assert pieces.feed(b"data: " + b"x" * (LINE_LIMIT_CHARS - 10)) == ""
    with pytest.raises(BadResponse, match="a line"):
        pieces.feed(b"x" * 10)
