"""
Encrypted connections to nodes.

A client either uses TLS or does not: it never tries a plain connection instead. The certificate of a node must be valid
for the name or address by which the node was called.
"""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kvorum_client.pool import connect_tcp

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from kvorum_client.pool import Connector


class _Context(ssl.SSLContext):
    """Its connections show their buffers, so that a `line.Line` can go on where the event loop has stopped."""

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *more: Any, **options: Any) -> ssl.SSLObject:
        made = super().wrap_bio(incoming, outgoing, *more, **options)
        vars(made).update(incoming=incoming, outgoing=outgoing)
        return made


@dataclass(frozen=True, slots=True)
class Tls:
    """PEM files for encrypted connections. They are read for every new connection, so they may change."""

    ca_file: str | None = None
    """The CAs that sign the certificates of nodes; None: those that the system trusts."""
    cert_file: str | None = None
    """The client's own certificate; None: it shows none."""
    key_file: str | None = None
    """Its key, without a password; None: it is in the file of the certificate."""

    def context(self) -> ssl.SSLContext:
        """
        Read the files.

        Raises:
            OSError: One cannot be used; the text names it.
        """
        context = _Context(ssl.PROTOCOL_TLS_CLIENT)  # checks certificate and name
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate CA is trusted without its root
        if self.ca_file is None:
            context.load_default_certs()
        else:
            self._use(self.ca_file, lambda: context.load_verify_locations(self.ca_file))
        if self.cert_file is not None:
            own = self.cert_file
            self._use(own, lambda: context.load_cert_chain(own, self.key_file, password=""))
        return context

    @staticmethod
    def _use(path: str, read: Callable[[], None]) -> None:
        try:
            read()
        except OSError as problem:  # an SSLError is one of them
            text = f"cannot use the certificates in {Path(path).absolute()}: {problem.strerror or problem}"
            if isinstance(problem, ssl.SSLError):
                text += "; it must be PEM in ASCII: not UTF-16, and with line feeds"
            raise OSError(text) from problem


def connect_tls(tls: Tls) -> Connector:
    """Open connections with TLS."""

    async def connect(
        protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        context = tls.context()
        try:
            return await connect_tcp(protocol_factory, host, port, context)
        except (ssl.SSLError, ConnectionResetError, ConnectionAbortedError) as problem:
            raise OSError(explain(problem, host, tls.ca_file)) from problem

    return connect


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
