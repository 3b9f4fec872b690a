"""
TLS between nodes: both sides show a certificate of the cluster's CA, for a name that the other side expects.

A running cluster takes it up in three steps, each a restart of one node after the other: accept it from others, use it,
require it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvorum.config.endpoints import dialable
from kvorum.peers.frames import HandshakeKind, encode_handshake
from kvorum.security.entrance import Entrance

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterable

    from kvorum.security.entrance import NewProtocol
    from kvorum.security.handshakes import Handshakes, Secured

ACCEPT: Final = "accept"
REQUIRE: Final = "require"

_REFUSAL: Final = b'this node takes encrypted links only: give every node a certificate and [tls] peers = "use"'


class PeerEncryption:
    """The TLS of links between nodes: how to dial and accept a peer, and whether its certificate fits."""

    def __init__(self, tls: Handshakes, step: str, own_host: str) -> None:
        """
        Store what decides about connections.

        Args:
            tls: Handshakes on the port for peers.
            step: ``accept``, ``use`` or ``require``.
            own_host: Name or address at which peers reach this node.
        """
        self._tls = tls
        self._step = step
        self._own_host = own_host

    @property
    def dialling(self) -> ssl.SSLContext | None:
        """For connections to peers; None: they are plain."""
        return None if self._step == ACCEPT else self._tls.credentials.dialling

    def entrance(self, new_protocol: NewProtocol) -> Entrance:
        """What accepts connections from peers."""
        refusal = encode_handshake(HandshakeKind.REFUSED, _REFUSAL) if self._step == REQUIRE else None
        return Entrance(self._tls, new_protocol, refusal)

    def flaw(self, secured: Secured, endpoints: Iterable[str]) -> str | None:
        """
        Why a caller with TLS is no node of this cluster; None if it may be one.

        The CA may sign certificates of clients too. So a caller's must be valid for a node that we know, or for this
        one: nodes may share a certificate.
        """
        if secured.certificate is None:
            return "it shows no certificate of a CA in [tls] ca_file"
        hosts = {self._own_host}
        for endpoint in endpoints:
            with suppress(ValueError):  # one bad endpoint must not keep the other nodes out
                hosts.add(dialable(endpoint)[0])
        if any(map(secured.certificate.covers, hosts)):
            return None
        if not secured.certificate.names:
            return "its certificate has no subjectAltName, which must name the node; the common name doesn't count"
        names = ", ".join(name for _, name in secured.certificate.names)
        return f"its certificate is for {names[:200]}, which is no node of this cluster"
