import pytest

from wukong.cli.doctor.redact import Redactor, config_secrets, environment_secrets
from wukong.config import load_config


def test_environment_secrets() -> None:
    found = environment_secrets(
        {
            "WUKONG_TOKEN": "a1",
            "WK_CLUSTER_SECRET": "b2",
            "WK_DATASOURCE_ADDR": "http://u:c3@h/",
            "WK_AUTH_USERS": "ann:d4:*",
            "WK_AUTH_MODERATORS": "mia:e5",
            "HOME": "/h",
        }
    )
    assert {"a1", "b2", "c3", "d4", "e5"} <= found
    assert "/h" not in found


def test_the_secret_of_a_hook_is_a_secret_of_the_configuration() -> None:
    config, _ = load_config(None, {"WK_WUKONG_BEFORESEND": "[{url: 'http://host', secret: abc}]"}, local_defaults=True)
    assert "abc" in config_secrets(config)


def test_known_secrets_are_replaced_in_all_encodings() -> None:
    redactor = Redactor({"p@ss/word", "p@ss", 'quo"ted\\one', ""})
    assert redactor.redact("x p@ss/word p%40ss%2Fword y") == "x *** *** y"
    assert redactor.redact_value({"a": ['quo"ted\\one', 1, None], "p@ss/word": True}) == {
        "a": ["***", 1, None],
        "***": True,
    }


def test_short_secret_is_replaced_only_as_a_word() -> None:
    assert Redactor({"abc"}).redact("abc abcd (abc)") == "*** abcd (***)"


@pytest.mark.parametrize(
    "line",
    [
        "token=HIDDEN rest",
        '{"token":"HIDDEN","uid":"u"}',
        "{'password': 'HIDDEN'}",
        "managerToken: HIDDEN",
        "Authorization: Bearer HIDDEN",
        "GET http://user:HIDDEN@host/path",
        "could not install a.wkp: http://user:HIDDEN/HIDDEN@host/a.wkp",
        "got eyJhbGciOi.eyJHIDDEN.HIDDEN from u",
        "console: http://127.0.0.1:5300/web/#login=HI-DDEN (single-use link, valid for 10 minutes)",
        'api_key="HI\\"DDEN HIDDEN"',
    ],
)
def test_log_lines_with_unknown_secrets(line: str) -> None:
    assert "DDEN" not in Redactor(set()).redact_log(line)


def test_log_line_without_secrets_is_unchanged() -> None:
    line = "2026-11-25 01:39:29,303 INFO wukong: ready: api http://127.0.0.1:47001, tcp 127.0.0.1:47002"
    assert Redactor({"secret-value"}).redact_log(line) == line


def test_a_short_value_in_a_query_does_not_mask_numbers() -> None:
    redactor = Redactor(environment_secrets({"WK_WEBHOOK_HTTPADDR": "http://h/?v=1&key=abcdef"}))
    assert redactor.redact("node 1 at 127.0.0.1, abcdef") == "node 1 at 127.0.0.1, ***"


def test_a_url_that_cannot_be_parsed_is_masked_as_a_whole() -> None:
    assert environment_secrets({"WK_WEBHOOK_HTTPADDR": "http://u:pass[@h/"}) == {"http://u:pass[@h/"}


@pytest.mark.parametrize("character", "/,#?@")
def test_a_password_is_masked_even_if_it_is_not_percent_encoded(character: str) -> None:
    redactor = Redactor(environment_secrets({"WK_PLUGIN_INSTALL": f"http://u:12{character}word@h/a.wkp"}))
    assert redactor.redact(f"cannot use 12{character}word") == "cannot use ***"
