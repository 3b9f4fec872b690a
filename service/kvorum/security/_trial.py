"""Finds out whether others would accept a node's certificate: the node shakes hands with itself, in memory."""

from __future__ import annotations

import contextlib
import ssl
from enum import Enum, auto
from typing import Final, NamedTuple

# OpenSSL's codes for a certificate that it refuses.
_NOT_YET_VALID: Final = 9
_EXPIRED: Final = 10
_WRONG_PURPOSE: Final = 26

_FLIGHTS: Final = 3
"""Each side of TLS 1.3 speaks twice, and once more if the server asks for another kind of key."""


class Flaw(Enum):
    """Why others would refuse a certificate."""

    NO_SERVER = auto()
    """Nobody can connect to the node."""
    BAD_CHAIN = auto()
    """The certificate itself is good. Clients may know another chain for it."""
    NO_CLIENT = auto()
    OTHER_AUTHORITY = auto()
    OTHER_NAME = auto()


class Refusal(NamedTuple):
    """A handshake that has failed."""

    by_server: bool
    code: int | None
    reason: str


class Ends(NamedTuple):
    """Both sides of a connection. They show the same certificate, and trust the same CAs."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    """For trials only, because they switch its check of names off."""

    def refusal(self, host: str | None = None) -> Refusal | None:
        """Why the handshake fails now; None if it succeeds. The client checks the name only if it has a ``host``."""
        self.client.check_hostname = host is not None
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        server = self.server.wrap_bio(up, down, server_side=True)
        side = None
        try:
            client = self.client.wrap_bio(down, up, server_hostname=host)
            for side in (client, server) * _FLIGHTS:
                with contextlib.suppress(ssl.SSLWantReadError):
                    ssl.SSLObject.do_handshake(side)  # the server's own class would wrap the error
                    side.getpeercert()
        except ssl.SSLCertVerificationError as problem:
            return Refusal(side is server, problem.verify_code, problem.verify_message)
        except (ssl.SSLError, ValueError) as problem:
            return Refusal(side is server, None, str(problem))
        return None


def find_flaws(real: Ends | None, trusting: Ends, host: str | None) -> dict[Flaw, str]:
    """
    What is wrong now. Each text continues the words "the certificate".

    Args:
        real: Ends that trust the node's CAs; None without a CA.
        trusting: Ends that trust the certificate's own file, and so judge dates and usages without its CA.
        host: At which other nodes call this one; None for a single node.
    """
    flaws = {}
    ends = real or trusting
    refusal = ends.refusal()
    if real and refusal and refusal.code not in {_NOT_YET_VALID, _EXPIRED, _WRONG_PURPOSE}:
        flaws[Flaw.OTHER_AUTHORITY] = (
            f"is not signed by a CA in ca_file, or lacks an intermediate certificate ({refusal.reason}): "
            "nodes with this ca_file refuse it"
        )
        ends = trusting
        refusal = ends.refusal()
    if refusal and not refusal.by_server:
        return {Flaw.NO_SERVER: f"{_why_no_server(refusal)}: nobody can connect to this node with TLS", **flaws}
    if refusal:
        flaws[Flaw.NO_CLIENT] = (
            "is not allowed for clients (usages clientAuth and digitalSignature): this node can't call others with TLS"
        )
    if host is not None and ends.refusal(host) != refusal:
        flaws[Flaw.OTHER_NAME] = other_name(host)
    return flaws


def other_name(host: str) -> str:
    """The text of `Flaw.OTHER_NAME`."""
    return f"is not valid for {host}: other nodes can't call this one with TLS"


def _why_no_server(refusal: Refusal) -> str:
    known: dict[int | None, str] = {
        _NOT_YET_VALID: "or its CA is not yet valid, by this machine's clock",
        _EXPIRED: "or its CA has expired",
        _WRONG_PURPOSE: "is not allowed for servers (usage serverAuth)",
    }
    return known.get(refusal.code, f"fails in a handshake ({refusal.reason})")
