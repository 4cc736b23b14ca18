"""Error messages for unusable TLS certificates and keys name the configuration key and a solution."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, NoEncryption, PrivateFormat

from tests.support.certificates import create_certificate
from wukong.config.tls import load_tls_context
from wukong.errors import ConfigError

PEM, DER = Encoding.PEM, Encoding.DER


def write(name: str, content: bytes) -> str:
    Path(name).write_bytes(content)
    return str(Path(name).resolve())


def test_errors_of_certificates_and_keys_have_advice() -> None:
    (certificate, key), (issuer, _) = create_certificate("im.example", 9), create_certificate("issuer", 9)
    own, issuers = certificate.public_bytes(PEM), issuer.public_bytes(PEM)
    plain = key.private_bytes(PEM, PrivateFormat.PKCS8, NoEncryption())
    good, good_key = write("im.pem", own + issuers), write("im.key", plain)
    load_tls_context(good, good_key)
    load_tls_context(write("both.pem", plain + own), write("both.pem", plain + own))
    locked = key.private_bytes(PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"x"))
    der_key = key.private_bytes(DER, PrivateFormat.PKCS8, NoEncryption())
    cases = [
        (write("order.pem", issuers + own), good_key, "put the server's certificate before"),
        (write("im.der", certificate.public_bytes(DER)), good_key, "openssl x509 -inform DER"),
        (good, write("der.key", der_key), "openssl pkey -inform DER"),
        (
            good,
            write("locked.key", locked),
            "the server cannot ask for its pass phrase; remove the pass phrase with `openssl pkey -in",
        ),
        (good_key, good, "has no certificate"),
        (write("bom.pem", b"\xef\xbb\xbf" + own), good_key, "save it as ASCII"),
        (good, write("bom.key", plain.decode().encode("utf-16")), "save it as ASCII"),
        (write("joined.pem", own.strip() + issuers), good_key, "start a new line before each -----BEGIN"),
        (write("cut.pem", own[:200]), good_key, "specify a PEM certificate and its key"),
        ("missing.pem", good_key, "there is no file 'missing.pem'"),
    ]
    for cert_file, key_file, advice in cases:
        with pytest.raises(ConfigError) as caught:
            load_tls_context(cert_file, key_file)
        error = caught.value.errors[0]
        wrong = ("certFile", cert_file) if key_file == good_key or cert_file == good_key else ("keyFile", key_file)
        assert error.startswith(f"wssConfig.{wrong[0]}: ")
        assert wrong[1] in error
        assert advice in error
