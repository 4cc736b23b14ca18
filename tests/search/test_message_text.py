"""Which parts of a payload a search finds."""

import json
import unicodedata

import pytest

from wukong.search.message_text import searchable_text
from wukong.search.tokenizer import SECTION_CHARS, parse_query


def finds(words: str, payload: object) -> bool:
    encoded = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
    return parse_query(words).matches(searchable_text(encoded, b""))


@pytest.mark.slow
@pytest.mark.parametrize("kind", [2, 5, 8])
@pytest.mark.parametrize("form", ["NFC", "NFD"])
@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("Invoice 1041.pdf", "invoice"),
        ("invoice_1041.pdf", "1041 INVOICE"),
        ("Invoice-2026.final.PDF", "final pdf"),
        ("Invoice-2026.final.PDF", "Invoice-2026.final.PDF"),
        ("Invoice1041.pdf", "invoice 1041"),
        ("Invoice1041.pdf", "invoice1041"),
        ("2026InvoiceMarch.pdf", "march invoice 2026"),
        ("Résumé2026.doc", "resume"),
        ("三月发票（最终版）.pdf", "发票"),
        ("ガイド.pdf", "ガイド"),
        ("계약서.hwp", "계약"),
    ],
)
def test_a_file_is_found_by_the_words_of_its_name(kind: int, form: str, name: str, words: str) -> None:
    assert finds(words, {"type": kind, "name": unicodedata.normalize(form, name)})


def test_a_name_and_a_caption_are_found_together_but_do_not_join() -> None:
    assert finds("paid invoice", {"type": 8, "name": "invoice", "content": "paid"})
    assert not finds("发票", {"type": 8, "name": "发", "content": "票"})
    assert finds("invoice", {"type": 8, "name": "invoice", "content": None})


@pytest.mark.parametrize("kind", [1, 7, 99, None, [8]])
def test_the_name_in_another_type_of_message_is_not_found(kind: object) -> None:
    assert not finds("invoice", {"type": kind, "name": "invoice"})


def test_the_url_and_a_quoted_file_are_not_found() -> None:
    quoted = {"payload": {"type": 8, "name": "invoice"}}
    assert not finds("invoice", {"type": 8, "url": "https://example.com/invoice", "reply": quoted})


@pytest.mark.parametrize("field", [b'"name": 5', b'"name": 1e999', b'"name": null', b'"type": 1e999', b'"type": {}'])
def test_no_value_of_another_field_hides_the_content(field: bytes) -> None:
    assert finds("noon", b'{"content": "noon", "type": 8, %s}' % field)


@pytest.mark.parametrize("half", [rb"\ud83d", rb"\uDE00", rb"\ud83d\ud83d", rb"\\ud83d\ude00", b"\xf0\x9f"])
def test_half_an_emoji_hides_nothing(half: bytes) -> None:
    payload = rb' {"type": 8, "name": "menu%b", "content": "\ud83d\ude00 %b noon", "more": "%b"}' % (half, half, half)
    assert finds("menu noon 😀", payload)


@pytest.mark.parametrize(("filler", "words"), [(" ", "station"), ("，", "北京火车站"), ("ー", "ガイドブック")])
def test_words_are_found_across_the_sections_of_a_long_text(filler: str, words: str) -> None:
    for end in (SECTION_CHARS, 2 * SECTION_CHARS):
        for length in range(end - 12, end):
            payload = {"content": f"noon{filler * length}{words}{filler * SECTION_CHARS}"}
            assert finds(f"noon {words}", payload)
            assert not finds("ion", payload)
