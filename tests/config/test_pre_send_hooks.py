"""`wukong.beforeSend`: the list of pre-send hooks, from files and variables."""

from pathlib import Path

import pytest

from tests.config.loading import errors_of, load, without_file
from wukong.config import masked_settings
from wukong.config.changed_defaults import Site, forecast_changes
from wukong.config.line_numbers import with_line_numbers
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.errors import ConfigError

YAML = """\
wukong:
  beforeSend:
    - url: http://u:hunter2@10.0.0.5/check?key=hunter2
      TIMEOUT: 2s
      onFailure: store
      channelTypes: [1, 2]
      from: all
    - http://10.0.0.6/
"""
TOML = """\
[[wukong.beforeSend]]
url = "http://u:hunter2@10.0.0.5/check?key=hunter2"
timeout = "2s"
onFailure = "store"
channelTypes = [1, 2]
from = "all"
[[wukong.beforeSend]]
url = "http://10.0.0.6/"
"""
READ = (
    PreSendHookConfig("http://u:hunter2@10.0.0.5/check?key=hunter2", "", 2_000, "store", (1, 2), "all"),
    PreSendHookConfig("http://10.0.0.6/", "", 1_000, "refuse", (), "clients"),
)


@pytest.mark.parametrize(("name", "text"), [("wk.yaml", YAML), ("wk.toml", TOML)])
def test_hooks_from_a_file(name: str, text: str) -> None:
    config, _ = load(text, name=name)
    assert config.wukong.pre_send_hooks == READ
    assert "hunter2" not in f"{config!r} {READ!r} {masked_settings(config)}"


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        ("http://10.0.0.5/check", ["http://10.0.0.5/check"]),
        ("http://10.0.0.5/a http://10.0.0.5/b,c", ["http://10.0.0.5/a", "http://10.0.0.5/b,c"]),
        ('{"url": "http://10.0.0.5/check", "timeout": "2s"}', ["http://10.0.0.5/check"]),
        ("[{url: http://10.0.0.5/check}, http://10.0.0.6/]", ["http://10.0.0.5/check", "http://10.0.0.6/"]),
    ],
)
def test_hooks_from_the_environment(text: str, urls: list[str]) -> None:
    config = without_file(WK_WUKONG_BEFORESEND=text)
    assert [entry.url for entry in config.wukong.pre_send_hooks] == urls


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("- url: 10.0.0.5/check", 3, "[1].url: is not a URL; use the form http://"),
        ("- url: ftp://10.0.0.5", 3, "[1].url: is not a URL; use the form http://"),
        ("- http://a/\n    - timeout: 2s", 4, "[2]: has no url; add url: http://"),
        (
            "- url: http://a/\n      timeout: 2 sec",
            4,
            "[1].timeout: '2 sec' is not a duration; use a value such as 500ms",
        ),
        ("- url: http://a/\n      timeout: 2h", 4, "[1].timeout: 2h is out of range; it must be 10ms to 1m"),
        (
            "- url: http://a/\n      onFailure: close",
            4,
            "[1].onFailure: 'close' is unknown; use one of: store, refuse",
        ),
        (
            "- url: http://a/\n      channelTypes: [300]",
            4,
            "[1].channelTypes: 300 is out of range; it must be 0 to 255",
        ),
        ("- url: http://a/\n      channelTypes: {a: b}", 4, "[1].channelTypes: must be a list, like [0, 255]"),
        ("- url: http://a/\n      form: all", 4, "[1].form: is unknown; the allowed fields are url, plugin, timeout"),
        ("- url: http://a/\n      plugin: p", 3, "[1]: has both url and plugin; remove one of them"),
        ("- url: http://a/\n      from: api", 4, "[1].from: 'api' is unknown; use one of: clients, all"),
        (
            "- {url: http://a/}\n    - []",
            4,
            "[2]: is not a valid hook; use the form {url: http://HOST/PATH, timeout: 1s}",
        ),
        ("- http://a/\n" * 17, 2, ": has 17 entries, but at most 16 are allowed"),
        (
            "url: http://a/",
            3,
            ".url: wukong.beforeSend must be a list, like [{url: http://HOST/PATH}], not a section with nested keys",
        ),
    ],
)
def test_errors_name_the_line_and_a_correct_form(text: str, line: int, message: str) -> None:
    errors = errors_of(f"wukong:\n  beforeSend:\n    {text}\n".replace("\n- ", "\n    - "))
    messages = with_line_numbers(errors, Path("wk.yaml"))
    assert any(each.startswith(f"wk.yaml:{line}: wukong.beforeSend{message}") for each in messages), messages


def test_invalid_json_in_a_variable_is_an_error() -> None:
    with pytest.raises(ConfigError, match=r"WK_WUKONG_BEFORESEND.*is not valid YAML or JSON; use the form \[\{url"):
        without_file(WK_WUKONG_BEFORESEND='[{"url": "http://a/"')


@pytest.mark.parametrize("separator", [" ", ",", ", "])
def test_a_variable_can_list_several_urls(separator: str) -> None:
    urls = ["http://a/hook?types=1,2", "https://b/hook"]
    config, _ = load("", WK_WUKONG_BEFORESEND=separator.join(urls))
    assert [hook.url for hook in config.wukong.pre_send_hooks] == urls


@pytest.mark.parametrize(
    ("text", "subjects"),
    [
        ("", []),
        ("wukong.beforeSend: http://a/", ["wukong.beforeSend"]),
        ("wukong.beforeSend: [{url: 'http://a/', onFailure: store}, 'http://b/']", ["wukong.beforeSend"]),
        ("wukong.beforeSend: [{url: 'http://a/', onFailure: refuse}]", []),
        ("wukong.beforeSend: [{plugin: a, onFailure: refuse}]", ["plugins"]),
        ("plugin.install: 'http://a/wk.plugin.search-linux-amd64.wkp#sha256=0'", ["wk.plugin.search"]),
    ],
)
def test_the_forecast_names_the_checks_that_will_hold_messages_back(text: str, subjects: list[str]) -> None:
    found = [line.partition(":")[0] for line in forecast_changes(Site(load(text)[0]))]
    assert [each for each in found if "plugin" in each or "beforeSend" in each] == subjects
