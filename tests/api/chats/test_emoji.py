"""The recognition of a single emoji."""

import json
import subprocess

import pytest

from tests.support.skips import require_programs
from wukong.api.chats.emoji import is_emoji

ENGLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0065\U000e006e\U000e0067\U000e007f"
KISS = "👩🏻\u200d❤\ufe0f\u200d💋\u200d👨🏿"

LIST_EMOJI = r"""
const all = Array.from({ length: 0x20000 }, (_, code) => String.fromCodePoint(code));
const forms = all.filter((each) => /\p{Emoji}/v.test(each) && !/\p{Emoji_Modifier}/v.test(each))
  .flatMap((each) => ["", "\ufe0f", "\ufe0f\u20e3", "🏽", "\u200d♀\ufe0f"].map((end) => each + end));
console.log(JSON.stringify(forms.filter((each) => /^\p{RGI_Emoji}$/v.test(each))));
"""


@pytest.mark.parametrize("text", ["👍", "❤", "❤\ufe0f", "👍🏽", "🇨🇳", "#\ufe0f\u20e3", ENGLAND, KISS])
def test_each_kind_of_sequence_is_one_emoji(text: str) -> None:
    assert is_emoji(text)


@pytest.mark.parametrize(
    "text",
    ["", "1", "好", ":party:", "👍👍", "👍 ", "👍\n", "👍\u200dx", "🇩🇦🇷🇳", "\u200d".join("🅱🅾🅾🅱🅰"), "👍\U000e0061"],
)
def test_texts_and_several_emoji_are_not(text: str) -> None:
    assert not is_emoji(text)


@pytest.mark.slow
def test_the_emoji_in_the_unicode_tables_of_node_are_recognised() -> None:
    require_programs("node")
    listed = json.loads(subprocess.run(["node", "-e", LIST_EMOJI], capture_output=True, check=True).stdout)
    assert len(listed) > 1_000
    assert [each for each in listed if not is_emoji(each)] == []
