"""Texts are split in the same way for the index and for searches."""

import random
import unicodedata

import pytest

from wukong.search.tokenizer import index_terms, parse_query

FOUND = [
    ("Meeting at NOON, room 12", "noon 12"),
    ("今天中午在北京开会", "北京"),
    ("今天中午在北京开会", "会"),
    ("今天中午在北京开会", "中午 开会"),
    ("明日は東京タワーへ行きます", "タワー"),
    ("明日は東京ﾀﾜｰへ行きます", "タワー"),
    ("내일 학교에서 만나요", "학교"),
    ("พรุ่งนี้ไปตลาด", "ตลาด"),
    ("कल मिलते हैं", "मिलते"),
    ("बहुत धन्यवाद।", "धन्यवाद"),
    ("बहुत धन्यवाद", "धन्यवाद।"),
    ("আমার নাম রাহুল\u09f7", "রাহুল"),
    ("দাম ৳৫০০", "৫০০"),
    ("בית\u05beספר", "ספר"),
    ("Straße gesperrt", "STRASSE"),
    ("call me: ＡＢＣ", "abc"),
    ("café", "cafe\u0301"),
    ("Café in İstanbul", "cafe istanbul"),
    ("cafe", "CAFÉ"),
    ("ISI ısı", "ısı"),
    ("Наша ёлка", "елка"),
    ("елка", "Ёлка"),
    ("Đà Nẵng, Łódź, Tromsø", "da nang lodz tromso"),
    ("Άθήνα", "αθηνα"),
    ("שָׁלוֹם", "שלום"),
    ("مُحَمَّد", "محمد"),
    ("价格100元", "100元"),
    ("snake_case name", "snake"),
    ("请查收🎁", "🎁"),
    ("well done 👍🏽", "👍"),
    ("with love ❤\ufe0f", "❤"),
]
NOT_FOUND = [
    ("今天中午在北京开会", "京北"),
    ("北方 京城", "北京"),
    ("Meeting at noon", "meet"),
    ("Meeting at noon", "noon room"),
    ("мои", "мой"),
    ("がっこう", "かっこう"),
    ("हिन्दी", "हनद"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("text", "asked"), FOUND)
def test_a_word_in_a_text_is_found(text: str, asked: str) -> None:
    question = parse_query(asked)
    assert question.matches(text)
    terms = set(index_terms(text).split(" "))
    assert set(question.terms()) <= terms
    assert all(any(term.startswith(first) for term in terms) for first in question.single_characters())


@pytest.mark.parametrize(("text", "asked"), NOT_FOUND)
def test_other_words_are_not_found(text: str, asked: str) -> None:
    assert not parse_query(asked).matches(text)


@pytest.mark.parametrize("text", ["", " ", "?!…", "_"])
def test_punctuation_has_no_terms(text: str) -> None:
    assert parse_query(text).is_empty
    assert index_terms(text) == ""


@pytest.mark.slow
def test_the_punctuation_of_every_script_separates_words() -> None:
    for sign in (chr(code) for code in range(0x20000) if unicodedata.category(chr(code))[0] == "P"):
        assert {"one", "two"} <= set(index_terms(f"one{sign}two").split()), ascii(sign)


@pytest.mark.slow
def test_every_piece_of_every_text_is_found() -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance = random.Random(seed)
    letters = "ab é 👍 京北中 ワ 학교 ไป ि 1 _ . "
    for _ in range(2_000):
        text = "".join(chance.choice(letters) for _ in range(chance.randrange(1, 20)))
        question = parse_query(chance.choice(text.split() or [text]))
        assert question.is_empty or question.matches(text), repr(text)
        terms = set(index_terms(text).split(" "))
        assert set(question.terms()) <= terms, repr(text)
