"""
The certificate, key and CA of a node: read from files, and read again when they change.

New files are tried first, and are not used if others would refuse them where they accept the former ones.
Only new connections use what was read last; open ones go on with what they began with.
"""

from __future__ import annotations

import contextlib
import ssl
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from kvorum.core.errors import StartupError
from kvorum.security._pem import certificates_in, evident_fault, fault_of_certificates
from kvorum.security._pipes import readable, receive
from kvorum.security._trial import Ends, Flaw, find_flaws, other_name
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from pathlib import Path

    from cryptography import x509

log = structlog.get_logger("kvorum.security")

LOOK_S: Final = 10.0
"""How often the files are compared with what was read."""

_OTHER_KEY: Final = frozenset({"KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"})
_TOO_WEAK: Final = frozenset({"EE_KEY_TOO_SMALL", "CA_KEY_TOO_SMALL", "CA_MD_TOO_WEAK"})


class Certificate(NamedTuple):
    """What a verified certificate says about its owner."""

    common_name: str
    """Of the subject; empty if it has none."""
    names: tuple[tuple[str, str], ...]
    """Subject alternative names with their kind: ``("DNS", "app.example")``, ``("URI", "spiffe://...")``."""

    @classmethod
    def of(cls, shown: dict[str, Any] | None) -> Certificate | None:
        """Build a certificate from the result of `ssl.SSLSocket.getpeercert`; None without a verified one."""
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
    """A node's certificate has no readable name of a host. The text names the file."""


class Files(NamedTuple):
    """Where the PEM files are."""

    certificate: Path
    """With the certificates between it and the CA, if there are any."""
    key: Path
    authority: Path | None
    """Certificates of the CAs that sign the certificates of clients and peers."""


class _Reading:
    """What the files held at one moment."""

    def __init__(self, files: Files, *, for_peers: bool) -> None:
        from cryptography.hazmat.primitives.serialization import Encoding  # noqa: PLC0415  # only with TLS

        for path in dict.fromkeys(filter(None, files)):
            receive(path)
        self.chain = certificates_in(files.certificate)
        self.certificate = Certificate("", _names(self.chain[0], files.certificate))
        self.expires = {"certificate": _expiry(self.chain)}
        self.accepting = _context(ssl.PROTOCOL_TLS_SERVER, *files)
        self.dialling = self._real = self._without_chain = None
        if files.authority is not None:
            self.expires["authority"] = _expiry(certificates_in(files.authority))
            self.dialling = _context(ssl.PROTOCOL_TLS_CLIENT, *files)
            self._real = Ends(self.accepting, _context(ssl.PROTOCOL_TLS_CLIENT, *files))
        self._trusting = _trusting_ends(files.certificate, files.key)
        if not for_peers:
            with contextlib.suppress(OSError):  # as on a system without /dev/fd: a trial must stop no start
                self._without_chain = _trusting_ends(self.chain[0].public_bytes(Encoding.PEM), files.key)

    def flaws(self, host: str | None) -> dict[Flaw, str]:
        """See `find_flaws`."""
        flaws = find_flaws(self._real, self._trusting, host)
        alone = self._without_chain
        if Flaw.NO_SERVER in flaws and alone and Flaw.NO_SERVER not in find_flaws(None, alone, None):
            del flaws[Flaw.NO_SERVER]
            flaws[Flaw.BAD_CHAIN] = "has a CA that has expired, or is not valid: clients need another chain for it"
        if host is not None and not self.certificate.covers(host):  # as a node checks its callers
            flaws[Flaw.OTHER_NAME] = other_name(host)
        return flaws

    def lacks_intermediate_of(self, former: _Reading) -> bool:
        """Whether the certificate comes alone, though the former file shows that its issuer is no root."""
        intermediates = [each.subject for each in former.chain[1:] if each.subject != each.issuer]
        return len(self.chain) == 1 and self.chain[0].issuer in intermediates


class Credentials:
    """A node's certificate, key and CA, which are read again when their files change."""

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
        self._for_peers = for_peers
        self._harmful = set(Flaw) if for_peers else {Flaw.NO_SERVER}
        """The flaws for which a renewal is refused."""
        self._alarming = self._harmful | {Flaw.BAD_CHAIN}
        self._flaws: dict[Flaw, str] = {}
        self.reload_failures = 0
        """Changed files that could not be used; the former ones are used meanwhile."""
        self._stamps = self._look()
        try:
            reading = _Reading(files, for_peers=for_peers)
        except (OSError, ValueError) as problem:
            raise StartupError(self._why(problem)) from problem
        self._use(reading, reading.flaws(host))

    def refresh(self, *, always: bool = False) -> None:
        """Read the files again if they have changed or were bad. Worse files are reported, and change nothing."""
        self._notice_expiry()
        stamps = self._look()
        is_news = always or stamps != self._stamps
        if not is_news and not self.is_bad:
            return
        self._stamps = stamps
        try:
            reading = _Reading(self._files, for_peers=self._for_peers)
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

    def _notice_expiry(self) -> None:
        """Try the certificate in use again once a date has passed. An expired CA in a bundle may do no harm."""
        if wall() < min(self.expires.values()):
            return
        flaws = self._reading.flaws(self._host)
        if flaws != self._flaws:
            self._flaws = flaws
            self.warn()

    @property
    def is_bad(self) -> bool:
        """Whether the files were refused, or are in use although others would refuse them."""
        return bool(self._refusal or self._flaws.keys() & self._alarming)

    @property
    def warnings(self) -> list[str]:
        """What an operator should know about the certificate in use."""
        return self._describe(self._flaws, self._alarming | {Flaw.OTHER_NAME})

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
        if self._for_peers and self._loses_intermediate(reading, flaws):
            return f"{self._files.certificate} lacks the intermediate certificate that the former file had"
        return "; ".join(self._describe(flaws, self._harmful - former.keys()))

    def _loses_intermediate(self, reading: _Reading, flaws: dict[Flaw, str]) -> bool:
        is_verified = reading.dialling is not None and Flaw.OTHER_AUTHORITY not in flaws
        return not is_verified and reading.lacks_intermediate_of(self._reading)

    def _refuse(self, reason: str, *, is_news: bool) -> None:
        if is_news or reason != self._refusal:
            self.reload_failures += 1
            log.warning("the former certificate stays in use", reason=reason)
        self._refusal: str = reason

    def _note_losses(self, reading: _Reading, flaws: dict[Flaw, str]) -> None:
        """Log changes that may be planned, but lock out a client that is not prepared."""
        if lost := [name for _, name in self.certificate.names if not reading.certificate.covers(name)]:
            log.warning("the new certificate lacks names of the former one: clients can't call these", names=lost)
        if self._loses_intermediate(reading, flaws):
            log.warning("the new certificate lacks the intermediate certificate of the former one: clients need that")
        elif Flaw.OTHER_AUTHORITY in flaws.keys() - self._flaws.keys():
            log.warning("the new certificate is not signed by a CA in ca_file: clients need its CA")

    def _use(self, reading: _Reading, flaws: dict[Flaw, str]) -> None:
        self._reading = reading
        self._flaws = flaws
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
        for path in (self._files.certificate, self._files.authority):
            if path is not None and (fault := fault_of_certificates(path)):
                return f"[tls] {path} {fault}"
        reason = problem.reason if isinstance(problem, ssl.SSLError) else None
        if reason in _OTHER_KEY:
            return f"[tls] {self._files.key} is not the key of the certificate in {self._files.certificate}"
        if reason in _TOO_WEAK:
            return f"[tls] a key or signature in {self._files.certificate} is too weak: use RSA 2048 or EC, and SHA-256"
        fault = evident_fault(self._files.key, "PRIVATE KEY")
        fault = fault or "holds a malformed key, or the key of another certificate"
        return f"[tls] {self._files.key} {fault}"


def _stamp(path: Path) -> tuple[int, int, int] | None:
    try:
        if path.is_fifo():  # its time changes whenever it is read
            return None
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_size


def _trusting_ends(certificates: Path | bytes, key: Path) -> Ends:
    """Ends that trust the certificates which they show."""
    server = _context(ssl.PROTOCOL_TLS_SERVER, certificates, key, authority=certificates)
    client = _context(ssl.PROTOCOL_TLS_CLIENT, certificates, key, authority=certificates)
    return Ends(server, client)


def _context(side: ssl._SSLMethod, chain: Path | bytes, key: Path, authority: Path | bytes | None) -> ssl.SSLContext:
    """A context that shows this node's certificate, and trusts no CA but the given one."""
    context = _Context(side)
    context.sslobject_class = _Accepted if side == ssl.PROTOCOL_TLS_SERVER else _Tls
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    with readable(chain) as chain_file, readable(key) as key_file:
        context.load_cert_chain(chain_file, key_file, password="")  # or OpenSSL would ask the terminal for one
    if authority is not None:
        with readable(authority) as authority_file:
            context.load_verify_locations(authority_file)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate CA is trusted without its root
    if side == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # a resumed session would not be checked against the present CA
        context.verify_mode = ssl.CERT_NONE if authority is None else ssl.CERT_OPTIONAL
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
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as problem:
        text = f"cannot use {path}: the certificate's extensions are malformed: {problem}"
        raise _NamelessError(text) from problem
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


def _expiry(certificates: list[x509.Certificate]) -> float:
    """Unix time at which the first of them expires."""
    return min(certificate.not_valid_after_utc.timestamp() for certificate in certificates)
