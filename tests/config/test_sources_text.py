"""Configuration files in the encodings of common editors."""

import codecs
from pathlib import Path

import pytest

from tests.config.loading import errors_of, load
from wukong.config.line_numbers import find_key_lines

TEXT = "# 配置\nmode: release\nhttpAddr: 127.0.0.1:5002\n"


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-32"),
        TEXT.replace("\n", "\r\n").encode(),
    ],
    ids=["utf-8", "utf-8 with a mark", "utf-16", "utf-16 big-endian", "utf-16 without a mark", "utf-32", "crlf"],
)
def test_unicode_encodings(content: bytes) -> None:
    config, _ = load(content)
    assert (config.mode, config.http_addr.port) == ("release", 5_002)
    assert find_key_lines(Path("wk.yaml"))["httpaddr"] == 3


def test_file_in_another_encoding_is_reported_with_its_line() -> None:
    (error,) = errors_of(b"mode: release\n" + TEXT.encode("gbk"))
    assert error.startswith("wk.yaml:2: is not UTF-8 text (it may be GBK); save the whole file as UTF-8")


def test_tabs_around_a_value() -> None:
    config, _ = load("mode:\trelease\t# as in production\nexternal:\t\n  ip: \t'10.0.0.1'\t\naddr: tcp://[::]:5101\n")
    assert (config.mode, config.external.ip, config.tcp_addr.port) == ("release", "10.0.0.1", 5_101)
    assert find_key_lines(Path("wk.yaml"))["external.ip"] == 3


def test_json_file_indented_with_tabs() -> None:
    assert (
        load('\t{\n\t"external": {\n\t\t"ip":\t"10.0.0.1"\n\t}\n}\n\t\n', name="wk.json")[0].external.ip == "10.0.0.1"
    )
    assert find_key_lines(Path("wk.json"))["external.ip"] == 3
