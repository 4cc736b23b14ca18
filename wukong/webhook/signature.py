"""Signatures of requests to back ends: ours and that of WuKongIM v3, both HMAC-SHA256. See docs/webhooks.md."""

import hashlib
import hmac

TIMESTAMP = "X-Wukong-Timestamp"
ID = "X-Wukong-Id"
SIGNATURE = "X-Wukong-Signature"
V3_TIMESTAMP = "X-WK-Timestamp"
V3_SIGNATURE = "X-WK-Signature"


def signed_headers(secret: str, timestamp_s: int, request_id: str, body: bytes, v3_secret: str = "") -> dict[str, str]:
    """Build the timestamp, id and signature headers for a request to a webhook, a pre-send hook or a bot.

    Each of the two signatures is omitted without its secret."""
    headers = {TIMESTAMP: str(timestamp_s), ID: request_id}
    if secret:
        headers[SIGNATURE] = sign(secret, timestamp_s, request_id, body)
    if v3_secret:
        headers[V3_TIMESTAMP] = str(timestamp_s)
        headers[V3_SIGNATURE] = f"sha256={_hex_digest(v3_secret, f'{timestamp_s}.', body)}"
    return headers


def sign(secret: str, timestamp_s: int, request_id: str, body: bytes) -> str:
    """Return `v1=` and the hexadecimal HMAC-SHA256 over TIMESTAMP "." ID "." BODY."""
    return f"v1={_hex_digest(secret, f'{timestamp_s}.{request_id}.', body)}"


def _hex_digest(secret: str, prefix: str, body: bytes) -> str:
    digest = hmac.new(secret.encode(), prefix.encode(), hashlib.sha256)
    digest.update(body)
    return digest.hexdigest()
