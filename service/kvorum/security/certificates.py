"""
The certificate, key and CA of a node: read from files, and read again when they change.

New files are tried first, and are not used if others would refuse them where they accept the former ones.
Only new connections use what was read last; open ones go on with what they began with.
"""

from __future__ import annotations

import contextlib
import re
import ssl
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from kvorum.core.errors import StartupError
from kvorum.security._trial import Ends, Flaw, find_flaws, other_name

if TYPE_CHECKING:
    from pathlib import Path

    from cryptography import x509

log = structlog.get_logger("kvorum.security")

LOOK_S: Final = 10.0
"""How often the files are compared with what was read."""

_PEM_LABELS: Final = ("CERTIFICATE", "PRIVATE KEY", "CERTIFICATE")
"""In the order of `Files`."""
_TOO_WEAK: Final = frozenset({"EE_KEY_TOO_SMALL", "CA_KEY_TOO_SMALL", "CA_MD_TOO_WEAK"})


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


class _Reading:
    """What the files held at one moment."""

    def __init__(self, files: Files) -> None:
        self.chain = _certificates(files.certificate)
        self.certificate = Certificate("", _names(self.chain[0], files.certificate))
        self.expires = {"certificate": _expiry(self.chain)}
        self.accepting = _context(ssl.PROTOCOL_TLS_SERVER, files)
        self.dialling = self._real = None
        if files.authority is not None:
            self.expires["authority"] = _expiry(_certificates(files.authority))
            self.dialling = _context(ssl.PROTOCOL_TLS_CLIENT, files)
            self._real = Ends(self.accepting, _context(ssl.PROTOCOL_TLS_CLIENT, files))
        own = files._replace(authority=files.certificate)
        self._trusting = Ends(_context(ssl.PROTOCOL_TLS_SERVER, own), _context(ssl.PROTOCOL_TLS_CLIENT, own))

    def flaws(self, host: str | None) -> dict[Flaw, str]:
        """See `find_flaws`."""
        flaws = find_flaws(self._real, self._trusting, host)
        if host is not None and not self.certificate.covers(host):  # as a node checks its callers
            flaws[Flaw.OTHER_NAME] = other_name(host)
        return flaws

    def lacks_intermediate_of(self, former: _Reading) -> bool:
        """Whether the certificate comes alone, though the former file shows that its issuer is no root."""
        intermediates = [each.subject for each in former.chain[1:] if each.subject != each.issuer]
        return len(self.chain) == 1 and self.chain[0].issuer in intermediates


class Credentials:
    """See the module text."""

    def __init__(self, files: Files, host: str | None = None, *, for_peers: bool = False) -> None:
        """
        Read the files. A certificate that others would refuse is used too, since there is no former one.

        Args:
            files: Where they are.
            host: At which other nodes call this one; None for a single node.
            for_peers: Whether nodes call each other with TLS. If not, only clients check the certificate, and the node
                knows neither their CAs nor the names that they call.

        Raises:
            StartupError: One cannot be read, or they do not belong together.
        """
        self._files, self._host = files, host
        self._harmful = set(Flaw) if for_peers else {Flaw.NO_SERVER}
        self.reload_failures = 0
        """Changed files that could not be used; the former ones are used meanwhile."""
        self._stamps = self._look()
        try:
            reading = _Reading(files)
        except (OSError, ValueError) as problem:
            raise StartupError(self._why(problem)) from problem
        self._use(reading, reading.flaws(host))

    def refresh(self, *, always: bool = False) -> None:
        """Read the files again if they have changed or were bad. Worse files are reported, and change nothing."""
        stamps = self._look()
        is_news = always or stamps != self._stamps
        if not is_news and not self.is_bad:
            return
        self._stamps = stamps
        try:
            reading = _Reading(self._files)
            flaws = reading.flaws(self._host)
            harm = self._harm(reading, flaws)
        except (OSError, ValueError) as problem:
            harm = self._why(problem)
        if self._look() != stamps:  # they were replaced meanwhile, so the reading may mix old and new
            return
        if harm:
            self._refuse(harm, is_news=is_news)
        elif is_news or self._refusal or flaws != self._flaws:
            self._note_losses(reading, flaws)
            self._use(reading, flaws)
            log.info("new certificates are in use", expires=int(min(self.expires.values())))
            self.warn()

    @property
    def is_bad(self) -> bool:
        """Whether the files were refused, or are in use although others would refuse them."""
        return bool(self._refusal or self._flaws.keys() & self._harmful)

    @property
    def warnings(self) -> list[str]:
        """What an operator should know about the certificate in use."""
        return self._describe(self._flaws, self._harmful | {Flaw.OTHER_NAME})

    def warn(self) -> None:
        """Log the `warnings`."""
        for warning in self.warnings:
            log.warning("the certificate in use has a problem", reason=warning)

    def _describe(self, flaws: dict[Flaw, str], kinds: set[Flaw]) -> list[str]:
        return [f"the certificate in {self._files.certificate} {text}" for kind, text in flaws.items() if kind in kinds]

    def _harm(self, reading: _Reading, flaws: dict[Flaw, str]) -> str:
        """Why these files are worse than those in use; empty if they are not."""
        former = self._reading.flaws(self._host)
        if Flaw.NO_SERVER in former:  # as after its expiry: nothing is left to protect
            return ""
        is_verified = reading.dialling is not None and Flaw.OTHER_AUTHORITY not in flaws
        if not is_verified and reading.lacks_intermediate_of(self._reading):
            return f"{self._files.certificate} lacks the intermediate certificate that the former file had"
        return "; ".join(self._describe(flaws, self._harmful - former.keys()))

    def _refuse(self, reason: str, *, is_news: bool) -> None:
        if is_news or reason != self._refusal:
            self.reload_failures += 1
            log.warning("the former certificate stays in use", reason=reason)
        self._refusal: str = reason

    def _note_losses(self, reading: _Reading, flaws: dict[Flaw, str]) -> None:
        """Log changes that may be planned, but lock out a client that is not prepared."""
        if lost := [name for _, name in self.certificate.names if not reading.certificate.covers(name)]:
            log.warning("the new certificate lacks names of the former one: clients can't call these", names=lost)
        if Flaw.OTHER_AUTHORITY in flaws.keys() - self._flaws.keys():
            log.warning("the new certificate is not signed by a CA in ca_file: clients need its CA")

    def _use(self, reading: _Reading, flaws: dict[Flaw, str]) -> None:
        self._reading = reading
        self._flaws: dict[Flaw, str] = flaws
        self._refusal = ""
        self.dialling = reading.dialling
        """For connections to peers, whose certificate and name are checked; None without a CA."""
        self.certificate = reading.certificate
        """What others are shown, as far as they check it."""
        self.accepting = reading.accepting
        """For connections from others. A certificate is asked for if there is a CA, and need not be shown."""
        self.expires = reading.expires
        """Unix time at which the first certificate of each file expires."""

    def _look(self) -> list[tuple[int, int, int] | None]:
        """What changes when a file does; Kubernetes replaces a link to the folder of all three."""
        return [_stamp(path) for path in self._files if path is not None]

    def _why(self, problem: Exception) -> str:
        if isinstance(problem, _NamelessError):
            return f"[tls] {problem}"
        names = ", ".join(str(path) for path in self._files if path is not None)
        reason = problem.reason if isinstance(problem, ssl.SSLError) else None
        if reason == "KEY_VALUES_MISMATCH":
            return f"[tls] {self._files.key} is not the key of the certificate in {self._files.certificate}"
        if reason in _TOO_WEAK:
            return f"[tls] a key or signature in {self._files.certificate} is too weak: use RSA 2048 or EC, and SHA-256"
        for path, label in zip(self._files, _PEM_LABELS, strict=True):
            if path is not None and (fault := _fault_of_file(path, label)):
                return f"[tls] {path} {fault}"
        return f"[tls] cannot use {names}: {problem}; they must be PEM files, and the key without a password"


def _fault_of_file(path: Path, label: str) -> str:
    """Why a file gives no PEM block with this label; empty if that is not evident."""
    try:
        data = path.read_bytes()
    except OSError as problem:
        return f"cannot be read: {problem.strerror}"
    if b"-\0-\0" in data or (b"-----\r" in data and b"\n" not in data):
        return "is UTF-16, or its lines end in CR alone: save it as ASCII, with line feeds"
    if not re.search(f"-----END .*{label}-----".encode(), data):
        return f"holds no complete {label.lower()} in PEM format"
    if b"ENCRYPTED" in data:
        return "has a password: remove the password with openssl pkey"
    return ""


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
    if side == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # a resumed session would not be checked against the present CA
        context.verify_mode = ssl.CERT_NONE if files.authority is None else ssl.CERT_OPTIONAL
    return context


def _names(certificate: x509.Certificate, path: Path) -> tuple[tuple[str, str], ...]:
    """
    Hosts and addresses for which a node's certificate is valid, as `Certificate` has them.

    Raises:
        ValueError: There are none, or they cannot be read.
    """
    from cryptography import x509  # noqa: PLC0415  # a node without TLS must not pay for it

    try:
        extensions = certificate.extensions
    except (x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as problem:
        raise ValueError(str(problem)) from problem
    found: list[tuple[str, str]] = []
    with contextlib.suppress(x509.ExtensionNotFound):
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        found += [("DNS", name) for name in names.get_values_for_type(x509.DNSName)]
        found += [("IP Address", str(address)) for address in names.get_values_for_type(x509.IPAddress)]
    if found:
        return tuple(found)
    text = (
        f"the certificate in {path} names no host: the names of nodes must be in its subjectAltName, and the common "
        "name doesn't count; docs/operations/encrypt.md has commands that make one. "
        "In a chain, the node's certificate must come first"
    )
    raise _NamelessError(text)


def _certificates(path: Path) -> list[x509.Certificate]:
    """
    Those in a file.

    Raises:
        ValueError: It holds no certificate.
    """
    from cryptography import x509  # noqa: PLC0415  # a node without TLS must not pay for it

    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except x509.InvalidVersion as problem:
        raise ValueError(str(problem)) from problem


def _expiry(certificates: list[x509.Certificate]) -> float:
    """Unix time at which the first of them expires."""
    return min(certificate.not_valid_after_utc.timestamp() for certificate in certificates)
