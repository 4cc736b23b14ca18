from wukong.webhook.signature import sign, signed_headers


def test_without_a_secret_there_is_no_signature() -> None:
    assert signed_headers("", 5, "abc", b"[]") == {"X-Wukong-Timestamp": "5", "X-Wukong-Id": "abc"}
    assert signed_headers("secret", 5, "abc", b"[]")["X-Wukong-Signature"] == sign("secret", 5, "abc", b"[]")


def test_the_signature_covers_timestamp_id_and_body() -> None:
    assert (
        len({sign("s", 5, "a", b"b"), sign("s", 6, "a", b"b"), sign("s", 5, "b", b"b"), sign("s", 5, "a", b"a")}) == 4
    )
