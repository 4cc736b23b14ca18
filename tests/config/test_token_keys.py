"""Keys for tokens signed by the back end, and error messages for unusable ones."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from tests.config.loading import errors_of, load
from wukong.config.token_keys import load_token_keys

SPKI = PublicFormat.SubjectPublicKeyInfo
P256 = ec.generate_private_key(ec.SECP256R1())
UNSUPPORTED = ec.generate_private_key(ec.SECP256K1()), rsa.generate_private_key(65_537, 1_024)


def test_short_secrets_and_pem_keys_as_secrets_are_errors() -> None:
    _, (short, is_key) = load_token_keys(["secret_wukongim", "-----BEGIN PUBLIC KEY-----\nMIIB"], [])
    assert "guessed" in short and "openssl rand" in short
    assert "wukong.tokenPublicKey" in is_key


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (P256.public_key().public_bytes(Encoding.PEM, SPKI).decode().encode("utf-16"), "is encoded in UTF-16"),
        (b"no key", "has no public key in PEM format"),
        (b"-----BEGIN PUBLIC KEY-----\nbm8=\n-----END PUBLIC KEY-----\n", "has no public key in PEM format"),
        (P256.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()), "contains a private key"),
        *((key.public_key().public_bytes(Encoding.PEM, SPKI), "an unsupported type of key") for key in UNSUPPORTED),
    ],
)
def test_file_without_a_supported_key_is_an_error(content: bytes, message: str, tmp_path: Path) -> None:
    file = tmp_path / "public.pem"
    file.write_bytes(content)
    keys, (error,) = load_token_keys([], [str(file)])
    assert not keys and message in error and str(file) in error


def test_unreadable_key_is_a_configuration_error(tmp_path: Path) -> None:
    (error,) = errors_of(
        f"rootDir: {tmp_path}\ntokenAuthOn: true\nwukong: {{tokenPublicKey: {tmp_path}/missing.pem}}\n", {}
    )
    assert "wukong.tokenPublicKey" in error and "missing.pem cannot be read: No such file" in error


def test_token_key_without_token_checks_causes_a_warning(tmp_path: Path) -> None:
    config, warnings = load(f"rootDir: {tmp_path}\ntokenAuthOn: false\nwukong: {{tokenSecret: {'s' * 32}}}\n", {})
    assert config.wukong.token_secrets == ("s" * 32,)
    assert any("tokenAuthOn is off" in each and "wukong.tokenSecret" in each for each in warnings)


@pytest.mark.parametrize(
    "secret",
    [
        P256.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode(),
        '{"kty": "oct", "k": "' + "a" * 64 + '"}',
    ],
    ids=["SSH", "JWK"],
)
def test_a_secret_that_would_fail_every_token_is_an_error(secret: str) -> None:
    keys, (error,) = load_token_keys([secret], [])
    assert not keys and "must not be a JWK or an SSH key" in error and secret not in error
