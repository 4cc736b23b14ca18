"""The SDK's check of signatures, with the server's own signing. test_js_backend.py has the requests of a real one."""

import json
import math
import time
from typing import Any

import pytest

from wukong.client import InvalidSignature, verify_webhook
from wukong.webhook.signature import signed_headers

SECRET, OTHER_SECRET = "密" * 16, "another secret of the server"
BODY = '[{"from_uid": "小明", "n": 1.5}]'.encode()
EVENTS = json.loads(BODY)


def sign(offset_s: int = 0, secret: str = SECRET) -> dict[str, str]:
    return signed_headers(secret, int(time.time()) + offset_s, "abc", BODY)


def test_a_signed_request_gives_its_json_whatever_the_case_of_its_headers() -> None:
    assert verify_webhook(SECRET, sign(), BODY) == EVENTS
    assert verify_webhook(SECRET, {name.lower(): value for name, value in sign().items()}, BODY) == EVENTS


def test_any_secret_of_a_list_may_have_signed_the_request() -> None:
    assert verify_webhook([OTHER_SECRET, SECRET], sign(), BODY) == EVENTS
    with pytest.raises(InvalidSignature, match="wrong signature"):
        verify_webhook([OTHER_SECRET], sign(), BODY)


def test_a_changed_body_is_refused_also_if_its_beginning_has_moved_into_the_id() -> None:
    with pytest.raises(InvalidSignature):
        verify_webhook(SECRET, sign(), BODY + b" ")
    beginning, rest = BODY.split(b".")
    with pytest.raises(InvalidSignature):
        verify_webhook(SECRET, sign() | {"X-Wukong-Id": f"abc.{beginning.decode()}"}, rest)


@pytest.mark.parametrize("name", sign())
def test_a_malformed_or_changed_header_is_refused(name: str) -> None:
    for value in ("", "签名", "\udcff", "v1=00", "v1=签名", "²", "9" * 5000, str(int(time.time()) - 60)):
        with pytest.raises(InvalidSignature):
            verify_webhook(SECRET, sign() | {name: value}, BODY)


def test_the_request_of_a_server_without_a_secret_is_refused_with_that_hint() -> None:
    with pytest.raises(InvalidSignature, match=r"X-Wukong-Signature is missing.*wukong\.webhookSecret"):
        verify_webhook(SECRET, sign(secret=""), BODY)


@pytest.mark.parametrize("direction", [-1, 1])
def test_a_requests_time_may_be_five_minutes_from_now_by_default(direction: int) -> None:
    assert verify_webhook(SECRET, sign(direction * 270), BODY) == EVENTS
    with pytest.raises(InvalidSignature, match="clocks"):
        verify_webhook(SECRET, sign(direction * 330), BODY)
    assert verify_webhook(SECRET, sign(direction * 330), BODY, tolerance_s=600) == EVENTS
    with pytest.raises(InvalidSignature):
        verify_webhook(SECRET, sign(), BODY, tolerance_s=math.nan)


@pytest.mark.parametrize("secret", [None, "", "short", [], [SECRET, ""]])
def test_a_missing_secret_is_an_error_of_the_program(secret: Any) -> None:
    with pytest.raises(ValueError, match="webhookSecret"):
        verify_webhook(secret, sign(), BODY)


def test_a_parsed_body_is_an_error_of_the_program() -> None:
    with pytest.raises(TypeError, match="bytes"):
        verify_webhook(SECRET, sign(), EVENTS)
