"""The search index finds what a plain scan finds."""

import random
from collections.abc import Callable
from pathlib import Path

import pytest

from wukong.search.index import Index
from wukong.search.messages import Checkpoint, Hit, IndexedMessage, SearchQuery
from wukong.search.tokenizer import parse_query


@pytest.fixture
def now() -> list[float]:
    return [0.0]


@pytest.fixture
def opened(tmp_path: Path, now: list[float]) -> Callable[[], Index]:
    return lambda: Index(tmp_path / "search", lambda: now[0])


@pytest.mark.slow
def test_random_searches_find_what_a_plain_scan_finds(opened: Callable[[], Index], now: list[float]) -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance = random.Random(seed)
    index, texts = opened(), list[IndexedMessage]()
    words = ["lunch", "noon", "北京", "上海", "火车", "好", "Room 5", "학교"]
    order = 0
    for _ in range(1_500):
        step = chance.random()
        channel = f"2:g{chance.randrange(5)}"
        if step < 0.7:
            order += 1
            seq = 1 + max((each.seq for each in texts if each.channel == channel), default=0)
            text = chance.choice(["", " "]).join(chance.choices(words, k=chance.randrange(1, 5)))
            texts.append(IndexedMessage(channel, seq, order, f"u{chance.randrange(3)}", text))
            index.add(texts[-1])
        elif step < 0.75:
            first = chance.randrange(1, 100)
            index.remove(channel, first, first + 20)
            # The newest message stays, because seqs are not reused.
            texts = [each for each in texts if each.channel != channel or not first <= each.seq <= first + 20]
        else:
            now[0] += 1
            channels = chance.choice([None, [channel], [channel, "2:g1"]])
            question = SearchQuery(
                chance.choice(words),
                channels,
                chance.choice([0, 0, 2, 1]),
                chance.choice(["", "u1"]),
                chance.choice([0, order // 2]),
                chance.choice([order + 1, max(1, order - 30)]),
                chance.choice([3, 1_000]),
            )
            asked = parse_query(question.text)
            fitting = [
                Hit(each.channel, each.seq, each.order)
                for each in reversed(texts)
                if asked.matches(each.text)
                and (channels is None or each.channel in channels)
                and question.channel_type in (0, 2)
                and question.sender in ("", each.sender)
                and question.since <= each.order < question.before
            ]
            assert index.search(question) == fitting[: question.limit], question


def test_the_last_indexed_seq_survives_a_restart(opened: Callable[[], Index], now: list[float]) -> None:
    index = opened()
    assert (index.checkpoint.since, index.last_seq("2:g")) == ([], 0)
    for seq in (1, 2, 3):
        index.add(IndexedMessage("2:g", seq, seq, "a", "hello" if seq < 3 else "?!"))
    assert index.last_seq("2:g") == 3
    assert not index.is_due()
    now[0] += 20
    assert index.is_due()
    index.commit(Checkpoint([77]))
    assert not index.is_due()
    del index
    again = opened()
    # Messages without words are not in the index. Checking them once more costs little.
    assert (again.checkpoint.since, again.last_seq("2:g"), again.count) == ([77], 2, 2)


def test_an_edit_of_an_old_message_does_not_lower_the_last_indexed_seq(opened: Callable[[], Index]) -> None:
    index = opened()
    index.add(IndexedMessage("2:g", 2, 2, "a", "hello"))
    index.commit()
    index.add(IndexedMessage("2:g", 1, 1, "a", "edited"))
    assert index.last_seq("2:g") == 2


def test_an_index_of_another_format_is_rebuilt(tmp_path: Path, opened: Callable[[], Index]) -> None:
    index = opened()
    index.add(IndexedMessage("2:g", 1, 1, "a", "hello"))
    index.commit(Checkpoint([5]))
    del index
    (tmp_path / "search" / "wukong.json").write_text('{"format": 0, "since": [5]}')
    index = opened()
    assert (index.checkpoint.since, index.count) == ([], 0)
