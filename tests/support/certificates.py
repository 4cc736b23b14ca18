"""Self-signed TLS certificates."""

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
