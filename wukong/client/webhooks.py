"""Checks that a request to a back end comes from the server, which signs it with `wukong.webhookSecret`."""

import hmac
import json
import re
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from wukong.client.errors import InvalidSignature
from wukong.limits import MIN_WEBHOOK_SECRET_CHARS

# An id has no dot, so a forger cannot move the beginning of a signed body into it.
_HEADER_FORMATS: Final = {"X-Wukong-Timestamp": r"\d{1,12}", "X-Wukong-Id": r"[\w-]+", "X-Wukong-Signature": r"v1=\w+"}


def verify_webhook(
    secret: str | Sequence[str], headers: Mapping[str, str], body: bytes, *, tolerance_s: float = 300
) -> Any:  # any: JSON
    """Check the signature of a request to a webhook, a pre-send hook or a bot, and return the JSON of its body.

    Raises InvalidSignature if the server has not signed the request, or not recently; answer it with status 401. The
    signature does not cover the URL with its `event`. A copy of a request passes too while it is recent, so ignore
    repeats, which the server also sends itself.

    Args:
        secret: the server's `wukong.webhookSecret`. While you change it, pass a list of the new and the old one.
        headers: those of the request, with names in upper or lower case.
        body: the bytes as they arrived. JSON that was parsed and written again has another signature.
        tolerance_s: how far the time of the request may be from this machine's clock.
    """
    secrets = [secret] if isinstance(secret, str) else secret
    if not secrets or any(len(each) < MIN_WEBHOOK_SECRET_CHARS for each in secrets):
        raise ValueError(
            f"the secret must have at least {MIN_WEBHOOK_SECRET_CHARS} characters; "
            "pass the value of the server's wukong.webhookSecret setting"
        )
    if not isinstance(body, bytes | bytearray):
        raise TypeError("the webhook body must be bytes; pass the raw request body, before it is decoded or parsed")

    timestamp, request_id, signature = _read_headers(headers)
    signed = f"{timestamp}.{request_id}.".encode() + body
    expected = [f"v1={hmac.digest(each.encode(), signed, 'sha256').hex()}" for each in secrets]
    if not any(hmac.compare_digest(signature, each) for each in expected):
        raise InvalidSignature(
            "wrong signature; pass the server's wukong.webhookSecret and the unmodified request body"
        )
    is_recent = abs(time.time() - int(timestamp)) <= tolerance_s
    if not is_recent:
        raise InvalidSignature(
            f"the request's timestamp differs from the current time by more than {tolerance_s} s; check both "
            "machines' clocks"
        )
    return json.loads(body)


def _read_headers(headers: Mapping[str, str]) -> list[str]:
    """Return the timestamp, the id and the signature."""
    by_name = {name.lower(): value for name, value in headers.items()}
    for name, pattern in _HEADER_FORMATS.items():
        if not re.fullmatch(pattern, by_name.get(name.lower(), ""), re.ASCII):
            raise InvalidSignature(
                f"the header {name} is missing or malformed; the server signs requests only if wukong.webhookSecret "
                "is set"
            )
    return [by_name[name.lower()] for name in _HEADER_FORMATS]
