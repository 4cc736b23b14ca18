"""The excerpt that a report keeps of a large message."""

import asyncio
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from wukong.api.users.report_excerpts import GAP, make_excerpt
from wukong.channel.commands import ReportedContent
from wukong.limits import MAX_REPORTED_BYTES

FILLER = " ".join(f"word{number}" for number in range(2_000))
QUOTE = '"reply":{"from_uid":"ann","payload":{"type":8,"content":"quoted","name":"a.pdf"}}'


async def excerpt_of(payload: str | bytes, stream_text: str = "") -> ReportedContent:
    excerpt = await make_excerpt(payload if isinstance(payload, bytes) else payload.encode(), stream_text.encode())
    assert excerpt.is_excerpt and len(excerpt.payload) + len(excerpt.stream_data) <= MAX_REPORTED_BYTES
    return excerpt


async def test_a_message_that_fits_is_kept_byte_for_byte() -> None:
    payload = b"\xff" * (MAX_REPORTED_BYTES - 2)
    assert await make_excerpt(payload, b"hi") == ReportedContent(payload, b"hi", False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "padding",
    [
        " " * 9_000,
        f'"junk":"{FILLER}",',
        f'"{FILLER}":1,',
        f'"content":"{FILLER}",',
        f'"url":"{FILLER}","name":"{FILLER}",',
        '"reply":{"payload":"text"},"junk":' + "[" * 5_000 + "]" * 5_000 + ",",
        '"junk":' + "9" * 9_000 + ",",
        '"junk":"' + '\\"' * 20_001 + '",',
        "".join(f'"key{number}":"\\ud800{number}",' for number in range(2_000)),
    ],
    ids=range(9),
)
async def test_padding_in_other_places_hides_neither_the_text_nor_the_quote(padding: str) -> None:
    excerpt = await excerpt_of(f'{{{padding}"type":1,"\\u0063ontent":"a \\u0074hreat",{QUOTE}}}')
    kept = json.loads(excerpt.payload)
    assert (kept["type"], kept["content"], kept["reply"]) == (1, "a threat", json.loads(f"{{{QUOTE}}}")["reply"])


@pytest.mark.slow
@pytest.mark.parametrize("padding", [" ", "\n", "\u200b\u3164", "x", "中"])
async def test_padding_on_both_sides_of_the_words_does_not_hide_them(padding: str) -> None:
    text = f"{padding * 40_000}a threat{padding * 40_000}"
    for payload in (text, json.dumps(text), json.dumps({"content": text}), json.dumps({"caption": text})):
        assert b"a threat" in (await excerpt_of(payload)).payload


async def test_long_texts_share_the_room_and_keep_both_ends() -> None:
    def long(name: str) -> str:
        return f"{name} begins {FILLER} {name} ends"

    payload = {"content": long("text"), "reply": {"payload": {"content": long("quote")}}, "caption": long("caption")}
    excerpt = await excerpt_of(json.dumps(payload), long("stream"))
    kept = json.loads(excerpt.payload)
    texts = kept["content"], kept["reply"]["payload"]["content"], kept["other"], excerpt.stream_data.decode()
    for name, text in zip(("text", "quote", "caption", "stream"), texts, strict=True):
        assert f"{name} begins" in text and GAP in text and text.endswith(f"{name} ends")
    assert len(excerpt.payload) + len(excerpt.stream_data) > MAX_REPORTED_BYTES - 100


async def test_a_text_that_only_some_parsers_show_is_kept_too() -> None:
    excerpt = await excerpt_of('{"content":"first","content":"last" broken syntax' + " " * 5_000)
    assert json.loads(excerpt.payload) == {"content": "last", "other": "content: first\ncontent: broken syntax"}


PIECES = [*'{}[]",:\\ 中\x01', '"reply":', '"payload":', '"content":', '"type":', '"other":', '"a"', "1", FILLER]


@settings(max_examples=60, deadline=None)
@given(st.lists(st.sampled_from(PIECES)), st.binary())
def test_anything_that_begins_like_an_object_becomes_one_that_fits(pieces: list[str], end: bytes) -> None:
    excerpt = asyncio.run(excerpt_of(("{" + "".join(pieces)).encode() + end + b" " * MAX_REPORTED_BYTES))
    assert isinstance(json.loads(excerpt.payload), dict)
