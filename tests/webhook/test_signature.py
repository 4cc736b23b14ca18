import hmac

from wukong.webhook.signature import sign, signed_headers


def test_without_a_secret_there_is_no_signature() -> None:
    assert signed_headers("", 5, "abc", b"[]") == {"X-Wukong-Timestamp": "5", "X-Wukong-Id": "abc"}
    assert signed_headers("secret", 5, "abc", b"[]")["X-Wukong-Signature"] == sign("secret", 5, "abc", b"[]")


def test_the_signature_of_v3_covers_timestamp_and_body_with_its_own_secret() -> None:
    headers = signed_headers("", 5, "abc", b"[]", v3_secret="k")
    assert "X-Wukong-Signature" not in headers
    assert (headers["X-WK-Timestamp"], headers["X-WK-Signature"]) == (
        "5",
        "sha256=" + hmac.digest(b"k", b"5.[]", "sha256").hex(),
    )


def test_the_signature_covers_timestamp_id_and_body() -> None:
    assert (
        len({sign("s", 5, "a", b"b"), sign("s", 6, "a", b"b"), sign("s", 5, "b", b"b"), sign("s", 5, "a", b"a")}) == 4
    )
