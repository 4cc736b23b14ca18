"""TLS certificates: self-signed, or from a private authority."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat


def create_certificate(name: str, days: int) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """Create a certificate that is valid for this many days, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now, day = datetime.now(UTC), timedelta(days=1)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now - day, now + days * day)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    return builder.sign(key, SHA256()), key


def write_certificate(directory: Path, name: str = "localhost", days: int = 29) -> tuple[Path, Path]:
    """Create a certificate and return the paths of its file and its key's."""
    certificate, key = create_certificate(name, days)
    cert_file, key_file = directory / "cert.pem", directory / "key.pem"
    key_file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    cert_file.write_bytes(certificate.public_bytes(Encoding.PEM))
    return cert_file, key_file


def write_signed_certificate(directory: Path) -> tuple[Path, Path, Path]:
    """Create a private authority without a key usage, and let it sign a certificate for localhost.

    Returns the paths of the authority's certificate, of the signed certificate and of that one's key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "authority")])
    cert_file, key_file = write_certificate(directory)
    own = x509.load_pem_x509_certificate(cert_file.read_bytes())
    times = own.not_valid_before_utc, own.not_valid_after_utc
    authority = x509.CertificateBuilder(name, name, key.public_key(), 1, *times)
    authority = authority.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    signed = x509.CertificateBuilder(name, own.subject, own.public_key(), 2, *times, list(own.extensions))
    authority_file = directory / "authority.pem"
    authority_file.write_bytes(authority.sign(key, SHA256()).public_bytes(Encoding.PEM))
    cert_file.write_bytes(signed.sign(key, SHA256()).public_bytes(Encoding.PEM))
    return authority_file, cert_file, key_file
