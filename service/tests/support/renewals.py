"""Good and bad certificates for a node."""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

HOST, DAY = "node.example", 86400
LOOPBACK = x509.IPAddress(ip_address("127.0.0.1"))
ROOT, OTHER = trustme.CA(), trustme.CA()
INTERMEDIATE = ROOT.create_child_ca()
FOR_NOBODY = {
    "serverAuth": {"usages": [Usage.CLIENT_AUTH]},
    "has expired": {"seconds": (-2 * DAY, -DAY)},
    "not yet valid": {"seconds": (DAY, 2 * DAY)},
}
NOT_FOR_PEERS = {
    "clientAuth": {"usages": [Usage.SERVER_AUTH]},
    "intermediate": {"by": INTERMEDIATE},
    "not signed by a CA": {"by": OTHER},
    "not valid for node.example": {"name": "other.example"},
    "can't call this one": {"name": "*.example"},  # too wide for OpenSSL
}
BAD = FOR_NOBODY | NOT_FOR_PEERS


def issue(files, *, by=ROOT, name=HOST, usages=(Usage.SERVER_AUTH, Usage.CLIENT_AUTH), seconds=(-DAY, DAY)):
    """Write a certificate without its chain, and its key."""
    key, pem = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM
    issuer = x509.load_pem_x509_certificate(by.cert_pem.bytes()).subject
    dates = [datetime.now(UTC) + timedelta(seconds=each) for each in seconds]
    made = (
        x509.CertificateBuilder(issuer, x509.Name.from_rfc4514_string("CN=node"), key.public_key(), 1, *dates)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name), LOOPBACK]), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .sign(serialization.load_pem_private_key(by.private_key_pem.bytes(), None), hashes.SHA256())
    )
    files.key.write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    files.certificate.write_bytes(made.public_bytes(pem))


def trust(files, *authorities):
    """Write the file of CAs."""
    files.authority.write_bytes(b"".join(each.cert_pem.bytes() for each in authorities))
