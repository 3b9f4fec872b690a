"""Makes a CA for one cluster, and certificates of it, for clusters that nobody else makes them for."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvorum_idl.clock import machine_ns

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

AUTHORITY_DAYS: Final = 20 * 365
CERTIFICATE_DAYS: Final = 90
RENEW_DAYS: Final = 30
"""A certificate is replaced when this much is left, so that there is time to notice if that fails."""

EARLIER: Final = timedelta(hours=1)
"""Certificates are valid from this long ago on: clocks differ."""

CERTIFICATE, KEY, AUTHORITY = "tls.crt", "tls.key", "ca.crt"
"""Names of the parts, as Kubernetes and cert-manager call them."""


def keep_authority(held: Mapping[str, bytes], name: str) -> dict[str, bytes]:
    """The certificate and key of a CA: those that are held, or new ones if there are none."""
    if held.get(CERTIFICATE) and held.get(KEY):
        return dict(held)
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    made = (
        _begun(subject, subject, key.public_key(), AUTHORITY_DAYS)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return {CERTIFICATE: made.public_bytes(Encoding.PEM), KEY: _pem(key)}


def flaw_of_authority(authority: Mapping[str, bytes], held: Mapping[str, bytes], *, is_in_use: bool) -> str | None:
    """Why no certificate can follow the one that is ``held`` without locking out whoever trusts the present CA."""
    trusted = held.get(AUTHORITY, b"")
    if not (authority.get(CERTIFICATE) or authority.get(KEY)):
        return "is missing or empty" if trusted or is_in_use else None
    try:
        issuer, signer = _read_authority(authority)
    except (KeyError, TypeError, ValueError) as error:
        return f"holds no usable CA ({error!r})"
    if issuer.public_key() != signer.public_key():
        return "holds a key that does not belong to its certificate"
    if trusted and authority[CERTIFICATE].strip() not in trusted:
        return "holds another CA than the one that the nodes trust"
    return None


def _read_authority(authority: Mapping[str, bytes]) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    issuer = x509.load_pem_x509_certificate(authority[CERTIFICATE])
    signer = load_pem_private_key(authority[KEY], None)
    if not isinstance(signer, ec.EllipticCurvePrivateKey):
        msg = "the key of the CA is no key of an elliptic curve"
        raise ValueError(msg)  # noqa: TRY004 - what is in the Secret has the wrong value
    return issuer, signer


def keep_certificate(
    held: Mapping[str, bytes], authority: Mapping[str, bytes], names: Sequence[str]
) -> dict[str, bytes]:
    """
    A certificate for these names with its key and CA: what is held, if it can be used for a while yet, or a new one.

    Raises:
        ValueError: The CA cannot be read.
    """
    if _is_good(held, authority, names):
        return dict(held)
    issuer, signer = _read_authority(authority)
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "kvorum node")])
    made = (
        _begun(subject, issuer.subject, key.public_key(), CERTIFICATE_DAYS)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs=False), critical=True)
        .add_extension(
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False
        )
        .add_extension(x509.SubjectAlternativeName(_names(names)), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
        .sign(signer, hashes.SHA256())
    )
    return {CERTIFICATE: made.public_bytes(Encoding.PEM), KEY: _pem(key), AUTHORITY: authority[CERTIFICATE]}


def _is_good(held: Mapping[str, bytes], authority: Mapping[str, bytes], names: Sequence[str]) -> bool:
    if not held.get(KEY) or held.get(AUTHORITY) != authority[CERTIFICATE]:
        return False
    try:
        known = x509.load_pem_x509_certificate(held[CERTIFICATE])
        said = known.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except KeyError, ValueError, x509.ExtensionNotFound:
        return False
    left = known.not_valid_after_utc - _now()
    return left > timedelta(days=RENEW_DAYS) and set(said) == set(_names(names))


def _begun(subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, days: int) -> x509.CertificateBuilder:
    now = _now()
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - EARLIER)
        .not_valid_after(now + timedelta(days=days))
    )


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _names(names: Sequence[str]) -> list[x509.GeneralName]:
    found: list[x509.GeneralName] = []
    for name in names:
        try:
            found.append(x509.IPAddress(ip_address(name)))
        except ValueError:
            found.append(x509.DNSName(name))
    return found


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _now() -> datetime:
    """The true date, by which TLS judges a certificate even where a test has patched the clock."""
    return datetime.fromtimestamp(machine_ns() // 10**9, UTC)
