"""
The certificate, key and CA of a node: read from files, and read again when they change.

Only new connections use what was read last; open ones go on with what they began with.
"""

from __future__ import annotations

import contextlib
import ssl
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

log = structlog.get_logger("kvorum.security")

LOOK_S: Final = 10.0
"""How often the files are compared with what was read."""


class Certificate(NamedTuple):
    """What a verified certificate says about its owner."""

    common_name: str
    """Of the subject; empty if it has none."""
    names: tuple[tuple[str, str], ...]
    """Subject alternative names with their kind: ``("DNS", "app.example")``, ``("URI", "spiffe://...")``."""

    @classmethod
    def of(cls, shown: dict[str, Any] | None) -> Certificate | None:
        """Of what `ssl.SSLSocket.getpeercert` returns; None if there is none, or none that was verified."""
        if not shown:
            return None
        subject = [pair for part in shown.get("subject", ()) for pair in part]
        common = next((value for kind, value in subject if kind == "commonName"), "")
        # Names of other kinds, such as directory names, come as tuples; nobody is known by them.
        return cls(common, tuple(pair for pair in shown.get("subjectAltName", ()) if isinstance(pair[1], str)))

    def covers(self, host: str) -> bool:
        """Whether it is valid for a host name or an address, as clients check the certificates of servers."""
        host = host.lower().rstrip(".")
        return any(_matches(kind, name.lower(), host) for kind, name in self.names)


def _matches(kind: str, name: str, host: str) -> bool:
    if kind == "IP Address":
        with contextlib.suppress(ValueError):
            return ip_address(name) == ip_address(host)
    # A star stands for one part of a name, the first.
    return kind == "DNS" and (name == host or (name.startswith("*.") and host.partition(".")[2] == name[2:]))


class _Tls(ssl.SSLObject):
    """
    A TLS connection whose other side may show a certificate that Python cannot read, though our CA has signed it.

    The event loops expect nothing but an SSLError then, and take everything else for a defect of this program.
    """

    def getpeercert(self, binary_form: bool = False) -> Any:  # noqa: FBT001, FBT002 - as in the base class
        """See `ssl.SSLObject.getpeercert`."""
        try:
            return super().getpeercert(binary_form)
        except ValueError as problem:
            msg = f"the names in the certificate cannot be read: {problem}"
            raise ssl.SSLError(msg) from problem


class RefusedHandshakeError(Exception):
    """A handshake has failed. After an SSLError, the event loops would close without sending its alert."""

    def __init__(self, problem: ssl.SSLError, alert: bytes) -> None:
        super().__init__(problem)
        self.problem, self.alert = problem, alert


class _Accepted(_Tls):
    """The server's side of a connection."""

    outgoing: ssl.MemoryBIO

    def do_handshake(self) -> None:
        """See `ssl.SSLObject.do_handshake`; a failure raises `RefusedHandshakeError`."""
        try:
            super().do_handshake()
        except ssl.SSLWantReadError:
            raise
        except ssl.SSLError as problem:
            raise RefusedHandshakeError(problem, self.outgoing.read()) from None


class _Context(ssl.SSLContext):
    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *more: Any, **options: Any) -> ssl.SSLObject:
        made = super().wrap_bio(incoming, outgoing, *more, **options)
        vars(made)["outgoing"] = outgoing
        return made


class _NamelessError(ValueError):
    """A node's certificate names no host; the text says how to make one that does."""


class Files(NamedTuple):
    """Where the PEM files are."""

    certificate: Path
    """With the certificates between it and the CA, if there are any."""
    key: Path
    authority: Path | None
    """Certificates of the CAs that sign the certificates of clients and peers."""


class Credentials:
    """See the module text."""

    def __init__(self, files: Files) -> None:
        """
        Read the files.

        Raises:
            StartupError: One cannot be read, or they do not belong together.
        """
        self._files = files
        self.reload_failures = 0
        """Changed files that could not be used; the former ones are used meanwhile."""
        self._stamps = self._look()
        try:
            self._read()
        except (OSError, ValueError) as problem:
            raise StartupError(self._why(problem)) from problem

    def refresh(self) -> None:
        """Read the files again if they have changed. Files that cannot be used are reported, and change nothing."""
        stamps = self._look()
        if stamps == self._stamps:
            return
        self._stamps = stamps
        try:
            self._read()
        except (OSError, ValueError) as problem:
            self.reload_failures += 1
            log.warning("the former certificate stays in use", reason=self._why(problem))
        else:
            log.info("new certificates are in use", expires=int(min(self.expires.values())))

    def _read(self) -> None:
        """Set the contexts and `expires` together, or nothing."""
        files = self._files
        names = _names(files.certificate)
        expires = {"certificate": _expiry(files.certificate)}
        accepting = _context(ssl.PROTOCOL_TLS_SERVER, files)
        accepting.num_tickets = 0  # a resumed session would not be checked against the present CA
        if files.authority is not None:
            expires["authority"] = _expiry(files.authority)
            accepting.verify_mode = ssl.CERT_OPTIONAL
        self.dialling = None if files.authority is None else _context(ssl.PROTOCOL_TLS_CLIENT, files)
        """For connections to peers, whose certificate and name are checked; None without a CA."""
        self.certificate = Certificate("", names)
        """What others are shown, as far as they check it."""
        self.accepting = accepting
        """For connections from others. A certificate is asked for if there is a CA, and need not be shown."""
        self.expires = expires
        """Unix time at which the first certificate of each file expires."""

    def _look(self) -> list[tuple[int, int, int] | None]:
        """What changes when a file does; Kubernetes replaces a link to the folder of all three."""
        return [_stamp(path) for path in self._files if path is not None]

    def _why(self, problem: Exception) -> str:
        if isinstance(problem, _NamelessError):
            return f"[tls] {problem}"
        names = ", ".join(str(path) for path in self._files if path is not None)
        if isinstance(problem, ssl.SSLError) and problem.reason == "KEY_VALUES_MISMATCH":
            return f"[tls] {self._files.key} is not the key of the certificate in {self._files.certificate}"
        for path in filter(None, self._files):
            with contextlib.suppress(OSError):
                data = path.read_bytes()
                if b"-\0-\0" in data or (b"-----\r" in data and b"\n" not in data):
                    return f"[tls] {path} is UTF-16, or its lines end in CR alone: save it as ASCII, with line feeds"
        return f"[tls] cannot use {names}: {problem}; they must be PEM files, and the key without a password"


def _stamp(path: Path) -> tuple[int, int, int] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_size


def _context(side: ssl._SSLMethod, files: Files) -> ssl.SSLContext:
    """A context that shows this node's certificate, and trusts no CA but the given one."""
    context = _Context(side)
    context.sslobject_class = _Accepted if side == ssl.PROTOCOL_TLS_SERVER else _Tls
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_cert_chain(files.certificate, files.key, password="")  # or OpenSSL would ask the terminal for one
    if files.authority is not None:
        context.load_verify_locations(files.authority)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate CA is trusted without its root
    return context


def _names(path: Path) -> tuple[tuple[str, str], ...]:
    """
    Hosts and addresses for which a node's certificate is valid, as `Certificate` has them.

    Raises:
        ValueError: There are none, or it is no certificate.
    """
    from cryptography import x509  # noqa: PLC0415  # a node without TLS must not pay for it

    extensions = x509.load_pem_x509_certificate(path.read_bytes()).extensions
    found: list[tuple[str, str]] = []
    with contextlib.suppress(x509.ExtensionNotFound):
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        found += [("DNS", name) for name in names.get_values_for_type(x509.DNSName)]
        found += [("IP Address", str(address)) for address in names.get_values_for_type(x509.IPAddress)]
    if found:
        return tuple(found)
    text = (
        f"the certificate in {path} names no host: the names of nodes must be in its subjectAltName, and the common "
        "name doesn't count; docs/operations/encrypt.md has commands that make one"
    )
    raise _NamelessError(text)


def _expiry(path: Path) -> float:
    """
    Unix time at which the first of a file's certificates expires.

    Raises:
        ValueError: It holds no certificate.
    """
    from cryptography import x509  # noqa: PLC0415  # a node without TLS must not pay for it

    found: Sequence[x509.Certificate] = x509.load_pem_x509_certificates(path.read_bytes())
    return min(certificate.not_valid_after_utc.timestamp() for certificate in found)
