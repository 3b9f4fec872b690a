"""
Encrypted connections to nodes.

A client either uses TLS or does not: it never tries a plain connection instead. The certificate of a node must be valid
for the name or address by which the node was called.
"""

from __future__ import annotations

import asyncio
import functools
import ssl
import weakref
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._connections.connection import Connection
from kvorum_client._connections.dialling import connect_tcp
from kvorum_client._connections.tokens import stamp_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client._connections.pool import Connector

_ALERTS: Final = {
    "CERTIFICATE_EXPIRED": "it has expired",
    "BAD_CERTIFICATE": "it is not valid yet, or it is malformed or too weak",
    "UNKNOWN_CA": "it is not signed by a CA in the node's [tls] ca_file",
    "DECRYPT_ERROR": "it is not signed by a CA in the node's [tls] ca_file, though one there has the same name",
    "UNSUPPORTED_CERTIFICATE": "its key usage does not allow client authentication",
    "CERTIFICATE_REVOKED": "it was revoked",
    "CERTIFICATE_UNKNOWN": "the node's log says why",
}
"""What the alerts mean with which a server refuses a client's certificate."""


def _new_context(side: ssl._SSLMethod) -> ssl.SSLContext:
    """
    A context whose connections show their buffers, so that a `line.Line` can go on where the event loop has stopped.

    No subclass does this: gevent may replace `ssl.SSLContext` later, and the setters of the former class then recurse.
    """
    context = ssl.SSLContext(side)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate CA is trusted without its root
    plain: Callable[[], Any] = weakref.WeakMethod(context.wrap_bio)  # a cycle would keep all CAs in memory

    def wrap_bio(incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *more: Any, **options: Any) -> Any:
        made = plain()(incoming, outgoing, *more, **options)
        vars(made).update(incoming=incoming, outgoing=outgoing)
        return made

    vars(context)["wrap_bio"] = wrap_bio
    return context


@dataclass(frozen=True, slots=True)
class Tls:
    """The PEM files for TLS connections. They are read for each new connection, so they can be rotated."""

    ca_file: str | None = None
    """The file of the CAs that sign the nodes' certificates; None uses the system's trust store."""
    cert_file: str | None = None
    """The file of the client's certificate; None presents no certificate."""
    key_file: str | None = None
    """The file of the client's private key, without a password; None if the key is in ``cert_file``."""

    def context(self) -> ssl.SSLContext:
        """
        Read the files, and return an SSL context for a client.

        Raises:
            OSError: A file cannot be used; the message names the file.
        """
        return self._filled(_new_context(ssl.PROTOCOL_TLS_CLIENT))  # checks certificate and name

    def _refusal(self, problem: BaseException | None) -> str | None:
        """If this error is a server's refusal of the client's certificate, say so in words; otherwise None."""
        alert = (getattr(problem, "reason", None) or "").partition("_ALERT_")[2]
        if alert == "CERTIFICATE_REQUIRED":
            return "it requires a client certificate: give one, in a URL with ?cert_file=FILE&key_file=FILE"
        if self.cert_file is None or alert not in _ALERTS:
            return None
        return f"it has refused the client certificate in {self.cert_file}: {_ALERTS[alert]}"

    def _filled(self, context: ssl.SSLContext) -> ssl.SSLContext:
        if self.ca_file is None:
            context.load_default_certs()
        else:
            self._use(self.ca_file, lambda: context.load_verify_locations(self.ca_file))
        if self.cert_file is not None:
            self._load_own(context, self.cert_file)
        return context

    def _load_own(self, context: ssl.SSLContext, cert_file: str) -> None:
        try:
            self._use(cert_file, lambda: context.load_cert_chain(cert_file, self.key_file, password=""))
        except OSError as problem:
            if self.key_file is None or not Path(cert_file).is_file():
                raise
            # OpenSSL names no file. If the certificate can be read alone, the fault is probably in the key.
            self._use(cert_file, lambda: _new_context(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cert_file))
            text = (
                f"cannot use the certificates in {absolute(cert_file)} with the key in {absolute(self.key_file)}: "
                f"{problem.__cause__}; the key must be PEM in ASCII, without a password, and match the certificate"
            )
            raise OSError(text) from problem.__cause__

    @staticmethod
    def _use(path: str, read: Callable[[], None]) -> None:
        try:
            read()
        except OSError as problem:  # an SSLError is one of them
            text = f"cannot use the certificates in {Path(path).absolute()}: {problem.strerror or problem}"
            if isinstance(problem, ssl.SSLError):
                text += "; it must be PEM in ASCII: not UTF-16, and with line feeds"
            raise OSError(text) from problem


def absolute(file: str | None) -> str | None:
    """A path that names the same file from any working directory. Links stay: a rotation replaces their targets."""
    return file and str(Path(file).absolute())


def connect_tls(tls: Tls) -> Connector:
    """Open connections with TLS."""
    tls = replace(tls, **{name: absolute(getattr(tls, name)) for name in ("ca_file", "cert_file", "key_file")})

    @functools.lru_cache(maxsize=1)
    def context_of(_files: tuple[bytes, ...], _minute: float) -> ssl.SSLContext:
        """A context costs as much as a handshake, and far more with the system's CAs. Those are read once a minute."""
        return tls.context()

    async def connect(
        protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        stamp = tls.cert_file and stamp_of(tls.cert_file)
        try:
            files = _contents(tls)
        except OSError:
            files = ()  # `Tls.context` says which file it is
        context = context_of(files, asyncio.get_running_loop().time() // 60 if tls.ca_file is None else 0)
        try:
            transport, protocol = await connect_tcp(protocol_factory, host, port, context)
        except (ssl.SSLError, ConnectionResetError, ConnectionAbortedError) as problem:
            raise OSError(explain(problem, host, tls.ca_file)) from problem
        if isinstance(protocol, Connection):
            protocol.certificate, protocol.certificate_stamp = tls.cert_file, stamp
            protocol.refusal = tls._refusal  # noqa: SLF001 - of this module
        return transport, protocol

    return connect


def _contents(tls: Tls) -> tuple[bytes, ...]:
    return tuple(Path(file).read_bytes() for file in (tls.ca_file, tls.cert_file, tls.key_file) if file is not None)


def explain(problem: OSError, host: str, ca_file: str | None = None) -> str:
    """Say in words why a TLS connection to a host could not be opened."""
    if isinstance(problem, ssl.SSLCertVerificationError):
        said = problem.verify_message.rstrip(".")
        if "mismatch" in said:
            return f"its certificate is not valid for {host}; call the node by a name in its certificate"
        if "expired" in said or "not yet valid" in said:
            return f"the certificate of {host} is not valid now: {said}"
        advice = "name its CA file, in a URL with ?ca_file=FILE"
        if ca_file is not None:
            advice = f"{ca_file} does not hold its CA: if the cluster has a new one, copy that there"
        return f"the certificate of {host} is not signed by a CA that this client trusts ({said}); {advice}"
    if isinstance(problem, ssl.SSLError) and problem.reason != "WRONG_VERSION_NUMBER":
        return f"the TLS handshake failed: {(problem.reason or str(problem)).lower().replace('_', ' ')}"
    return "it does not speak TLS, or has too many callers: it ended the TLS handshake without an answer"
