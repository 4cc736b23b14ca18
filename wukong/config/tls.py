"""Loads the TLS certificate and private key of `wssAddr`, with error messages that say what to change."""

import os
import ssl
import tempfile
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from wukong.config.values import is_pem
from wukong.errors import ConfigError

_FILE_LIMIT_BYTES: Final = 1 << 20
_READ_ATTEMPTS: Final = 3


class Certificate(NamedTuple):
    """A TLS certificate with its private key, in PEM form and as a context for connections."""

    context: ssl.SSLContext
    chain: bytes
    key: bytes
    expires_at_s: float
    """Seconds since 1970."""


def read_certificate(cert_file: str, key_file: str) -> Certificate:
    """Read the certificate and key of wssAddr at start and on renewal; read again if the files change meanwhile.

    The files are in PEM format. Raises ConfigError.
    """
    from cryptography import x509

    for _ in range(_READ_ATTEMPTS):
        context = load_tls_context(cert_file, key_file)
        try:
            chain, key = Path(cert_file).read_bytes(), Path(key_file).read_bytes()
            # Read again if the files were replaced in the meantime.
            if (chain, key) == (Path(cert_file).read_bytes(), Path(key_file).read_bytes()):
                first = x509.load_pem_x509_certificates(chain)[0]
                return Certificate(context, chain, key, first.not_valid_after_utc.timestamp())
        except (OSError, ValueError) as error:
            raise ConfigError([f"wssConfig.certFile: {cert_file} cannot be read: {error}"]) from error
    raise ConfigError([f"wssConfig.certFile: {cert_file} keeps changing while it is read"])


def tls_context_from_pem(chain: bytes, key: bytes) -> ssl.SSLContext:
    """Build the context of a certificate that another process has read."""
    with ExitStack() as files:
        names = []
        for pem in (chain, key):
            # The ssl module loads certificates from files only. Some builds of Python for Linux lack this function.
            if hasattr(os, "memfd_create"):
                in_memory = files.enter_context(open(os.memfd_create("pem"), "wb"))
                names.append(f"/proc/self/fd/{in_memory.fileno()}")
            else:
                names.append(files.enter_context(tempfile.NamedTemporaryFile()).name)
            Path(names[-1]).write_bytes(pem)
        return load_tls_context(*names)


def load_tls_context(cert_file: str, key_file: str) -> ssl.SSLContext:
    """Check the PEM files of wssAddr and build a TLS server context, for configuration checks and for serving.

    Raises ConfigError.
    """
    errors = [
        *_check_pem_file("wssConfig.certFile", cert_file, b"CERTIFICATE"),
        *_check_pem_file("wssConfig.keyFile", key_file, b"KEY"),
    ]
    if errors:
        raise ConfigError(errors)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(cert_file, key_file, password=_refuse_pass_phrase)
    except _KeyEncrypted:
        text = f"{key_file} is encrypted, and the server cannot ask for its pass phrase"
        advice = f"remove the pass phrase with `openssl pkey -in {key_file} -out PLAIN.key`"
        raise ConfigError([f"wssConfig.keyFile: {text}; {advice}"]) from None
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            text = f"its first certificate does not belong to the key {key_file}"
            advice = "put the server's certificate before those of its issuers, or set the right key"
        else:
            text = f"cannot be used with the key {key_file} ({error.reason or error})"
            advice = "specify a PEM certificate and its key"
        raise ConfigError([f"wssConfig.certFile: {cert_file}: {text}; {advice}"]) from error
    return context


class _KeyEncrypted(Exception):
    pass


def _refuse_pass_phrase() -> NoReturn:
    """Password callback for OpenSSL that raises, so that an encrypted key gives an error instead of a prompt."""
    raise _KeyEncrypted


def _check_pem_file(key_path: str, name: str, kind: bytes) -> list[str]:
    if is_pem(name):
        return [f"{key_path}: is the content of a PEM file; save it as a file, and set the path of that file"]
    try:
        with Path(name).open("rb") as file:
            content = file.read(_FILE_LIMIT_BYTES)
    except FileNotFoundError:
        return [f"{key_path}: there is no file {name!r}; set the path of the PEM file"]
    except OSError as error:
        return [f"{key_path}: {name} cannot be read: {error.strerror}; specify a PEM file that this user can read"]
    if content.startswith((BOM_UTF8, BOM_UTF16_LE, BOM_UTF16_BE)):
        return [f"{key_path}: {name} begins with a byte-order mark; save it as ASCII, without a mark"]
    if b"----------BEGIN " in content:
        return [f"{key_path}: {name} has two PEM blocks on one line; start a new line before each -----BEGIN"]
    if any(line.startswith(b"-----BEGIN ") and kind + b"-----" in line for line in content.splitlines()):
        return []
    expected = "certificate" if kind == b"CERTIFICATE" else "private key"
    command = "openssl x509 -inform DER" if kind == b"CERTIFICATE" else "openssl pkey -inform DER"
    return [
        f"{key_path}: {name} has no {expected} in PEM format; if it is in DER format, convert it with `{command} -in "
        f"{name} -out NEW.pem`"
    ]
