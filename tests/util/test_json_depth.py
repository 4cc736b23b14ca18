"""The depth of a JSON text, found without a parser."""

import json
import random

import pytest

from wukong.util.json_depth import is_deeper_than


def make_value(rng: random.Random, levels: int) -> object:
    """A value with exactly this depth, whose strings look like JSON."""
    text = "".join(rng.choices('[]{}"\\a', k=rng.randrange(5)))
    if not levels:
        return text
    items = [make_value(rng, levels - 1), make_value(rng, rng.randrange(min(levels, 3)))]
    rng.shuffle(items)
    return items if rng.random() < 0.5 else {text: items[0], f"{text}\\": items[1]}


def test_only_brackets_outside_of_strings_count() -> None:
    print("seed", seed := random.getrandbits(32))
    rng = random.Random(seed)
    for levels in [*range(40)] * 5:
        text = json.dumps(make_value(rng, levels)).encode()
        assert [is_deeper_than(text, limit) for limit in range(45)] == [levels > limit for limit in range(45)], text


@pytest.mark.parametrize("levels", [255, 256, 257, 65_536])
def test_a_depth_that_does_not_fit_into_a_byte_is_too_deep(levels: int) -> None:
    assert is_deeper_than(b"[" * levels + b"]" * levels, 32)


@pytest.mark.parametrize("text", [b"]" * 99 + b"[" * 50, b"[" * 99, b'"' + b"[" * 99])
def test_a_text_that_is_not_json_causes_no_error(text: bytes) -> None:
    assert is_deeper_than(text, 32) in (True, False)
