"""TLS of one node: its certificates, which all ports share, and the handshakes on each port."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvorum.observe.metrics import Metric, counter, gauge
from kvorum.peers.encryption import ACCEPT, PeerEncryption
from kvorum.peers.limits import GREETING_CONNECTIONS_MAX
from kvorum.security.certificates import LOOK_S, Credentials, Files
from kvorum.security.entrance import Entrance
from kvorum.security.handshakes import OPENINGS_MAX, Handshakes

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterable

    from kvorum.config.settings import Settings
    from kvorum.peers.tcp import TcpPeerLinks
    from kvorum.thrift.server import ThriftServer


HTTP_OPENINGS_MAX: Final = 64
"""Handshakes under way on the HTTP port, beside its open connections."""

_HTTPS_ONLY: Final = (
    b"HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: 43\r\nConnection: close\r\n\r\n"
    b"this node takes HTTPS only: write https://\n"
)


class Encryption:
    """The TLS of one node: the certificates that all ports share, and the handshakes of each port."""

    def __init__(
        self, credentials: Credentials, settings: Settings, server: ThriftServer, links: TcpPeerLinks | None
    ) -> None:
        """Take TLS on the ports for clients and peers."""
        self.credentials = credentials
        # Beside the open connections: half of the descriptors are theirs, so at most a sixteenth is needed here.
        openings_max = min(OPENINGS_MAX, server.settings.connections_max // 8)
        self.clients = server.tls = Handshakes(credentials, openings_max)
        self.http = Handshakes(credentials, HTTP_OPENINGS_MAX)
        self.peers = Handshakes(credentials, GREETING_CONNECTIONS_MAX)
        if links is not None:
            links.encryption = PeerEncryption(self.peers, settings.tls.peer_step, settings.own_peer_host)
        self._required = settings.tls.required
        self._timer: asyncio.TimerHandle | None = None

    @classmethod
    def of(cls, settings: Settings, server: ThriftServer, links: TcpPeerLinks | None) -> Encryption | None:
        """
        What the configuration says; None without certificates.

        Raises:
            StartupError: The files cannot be used.
        """
        credentials = credentials_of(settings)
        if credentials is None:
            return None
        credentials.warn()
        return cls(credentials, settings, server, links)

    def http_entrance(self, accept: Callable[[], asyncio.Protocol]) -> Callable[[], asyncio.Protocol]:
        """Let the HTTP port take TLS as well, or only that."""
        return Entrance(self.http, lambda _: accept(), _HTTPS_ONLY if self._required else None)

    def watch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Read the files again whenever they have changed, until `stop`."""
        self.credentials.refresh()
        self._timer = loop.call_later(LOOK_S, self.watch, loop)

    def stop(self) -> None:
        """Leave the files alone."""
        if self._timer is not None:
            self._timer.cancel()
        self.http.stop()
        self.peers.stop()

    def metrics(self) -> Iterable[Metric]:
        """Expiry of the certificates, and handshakes by port and result."""
        expires = [({"file": name}, moment) for name, moment in self.credentials.expires.items()]
        yield Metric(
            "kvorum_tls_certificate_expiry_timestamp_seconds",
            "gauge",
            (
                "Unix time at which the first certificate in a file expires. `file` is `certificate` (this "
                "node's) or `authority` (the CA's)."
            ),
            list(expires),
        )
        yield counter(
            "kvorum_tls_reload_failures_total",
            "Changed certificate files that could not be used. The former certificate stays in use.",
            self.credentials.reload_failures,
        )
        yield gauge(
            "kvorum_tls_certificate_unusable",
            "1 while the certificate files can't be read, or hold a certificate that others would refuse.",
            int(self.credentials.is_bad),
        )
        ports = {"client": self.clients, "peer": self.peers, "http": self.http}
        handshakes = [
            ({"port": port, "result": result}, count)
            for port, found in ports.items()
            for result, count in found.counts.items()
        ]
        yield Metric(
            "kvorum_tls_handshakes_total",
            "counter",
            (
                "TLS handshakes with callers. `result` is `ok`, `failed`, or `refused` (too many handshakes were "
                "under way)."
            ),
            list(handshakes),
        )


def credentials_of(settings: Settings) -> Credentials | None:
    """
    Read the files that the configuration names; None without a certificate.

    Raises:
        StartupError: The files cannot be used.
    """
    tls = settings.tls
    if tls.cert_file is None or tls.key_file is None:
        return None
    files = Files(Path(tls.cert_file), Path(tls.key_file), None if tls.ca_file is None else Path(tls.ca_file))
    if not settings.multi_node:
        return Credentials(files)
    host = settings.own_peer_host.rstrip(".")  # peers check the name without its final dot
    return Credentials(files, host, for_peers=tls.peer_step != ACCEPT)
