"""Reads PEM files, and says what is wrong with one. OpenSSL's own errors name no file."""

from __future__ import annotations

import re
import ssl
from typing import TYPE_CHECKING

from kvorum.security._pipes import contents, readable

if TYPE_CHECKING:
    from pathlib import Path

    from cryptography import x509


def certificates_in(path: Path) -> list[x509.Certificate]:
    """
    The certificates of a file, in their order.

    Raises:
        ValueError: The file holds no certificate, or a malformed one.
    """
    from cryptography import x509  # noqa: PLC0415  # a node without TLS must not pay for it

    try:
        return x509.load_pem_x509_certificates(contents(path))
    except x509.InvalidVersion as problem:
        raise ValueError(str(problem)) from problem


def fault_of_certificates(path: Path) -> str:
    """Why a file of certificates can't be used; empty if it can. The text continues the file's name."""
    try:
        certificates_in(path)
        with readable(path) as file:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(file)
    except (OSError, ValueError) as problem:
        return evident_fault(path, "CERTIFICATE") or f"holds a certificate that can't be read: {problem}"
    return ""


def evident_fault(path: Path, label: str) -> str:
    """Why a file gives no PEM block with this label; empty if its text does not show that."""
    try:
        data = contents(path)
    except OSError as problem:
        return f"cannot be read: {problem.strerror}"
    if not re.search(f"-----END .*{label}-----".encode(), data.replace(b"\0", b"")):
        return f"holds no complete {label.lower()} in PEM format"
    faults = {
        rb"-\0-\0|-----\r[^\r\n]": "is UTF-16, or its lines end in CR alone: save it as ASCII, with line feeds",
        rb"ENCRYPTED": "has a password: remove the password with openssl pkey",
        rb"-----(BEGIN|END) [A-Z ]+-----[ \t]*\S": "lacks a line break: each BEGIN and END needs a line of its own",
        rb"(?m)^[ \t]+-----": "has indented lines: remove the indentation",
    }
    return next((fault for pattern, fault in faults.items() if re.search(pattern, data)), "")
