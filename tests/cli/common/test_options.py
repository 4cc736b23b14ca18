from pathlib import Path

import pytest
import typer

from tests.cli.conftest import RunWukong
from wukong.cli.common.options import CHANNEL_TYPES, clean_token, parse_api_url, parse_channel_type, split_addresses
from wukong.constants import ChannelType


def test_channel_types_have_the_numbers_of_the_protocol() -> None:
    assert sorted(CHANNEL_TYPES.values()) == sorted(ChannelType)
    assert CHANNEL_TYPES["topic"] == ChannelType.COMMUNITY_TOPIC


@pytest.mark.parametrize(("text", "number"), [("group", 2), ("Person", 1), ("9", 9), ("255", 255), (2, 2)])
def test_channel_type_is_a_name_or_a_number(text: str | int, number: int) -> None:
    assert parse_channel_type(text) == number


@pytest.mark.parametrize("text", ["", "Group ", "0", "256", "-1", "club", "²"])
def test_invalid_channel_type_is_refused(text: str) -> None:
    with pytest.raises(typer.BadParameter):
        parse_channel_type(text)


@pytest.mark.parametrize(
    ("text", "url"),
    [
        ("127.0.0.1:5001", "http://127.0.0.1:5001"),
        ("http://im.example/", "http://im.example"),
        ("https://im.example:1", "https://im.example:1"),
    ],
)
def test_api_address_without_scheme(text: str, url: str) -> None:
    assert parse_api_url(text) == url


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("ws://im.example", "not an http"),
        ("5001", r"127\.0\.0\.1:5001"),
        (" ", "empty"),
        ("im.example:abc", "use the form http://HOST:PORT"),
        ("http://im.example:99999", "use the form http://HOST:PORT"),
        ("im.example：5001", "use the form http://HOST:PORT"),
        ("http:/im.example:5001", "use the form http://HOST:PORT"),
        ("http://[::1", "use the form http://HOST:PORT"),
    ],
)
def test_invalid_api_address_is_refused_with_the_reason(text: str, words: str) -> None:
    with pytest.raises(typer.BadParameter, match=words):
        parse_api_url(text)


def test_token_with_quotation_marks_causes_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    assert clean_token('"hunter2"') == '"hunter2"'
    message = capsys.readouterr().err
    assert "quotation marks" in message
    assert "hunter2" not in message
    assert clean_token("hunter2\r\n") == "hunter2"
    assert capsys.readouterr().err == ""


def test_addresses_are_separated_by_commas() -> None:
    assert split_addresses(" a:1, b:2,,") == ["a:1", "b:2"]


@pytest.mark.parametrize(
    "command",
    ["serve --data", "backup", "backup list", "restore backups --data-dir", "cluster dev --dir"],
)
def test_empty_path_is_refused(wukong: RunWukong, command: str) -> None:
    result = wukong(*command.split(), "")
    assert (result.exit_code, "the path is empty" in result.stderr) == (2, True), result.output
    assert list(Path().iterdir()) == []
