"""The caller of one connection: who the client is, and what the client may do."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from kvorum.security.access import proofs_of_certificate

if TYPE_CHECKING:
    from kvorum.security.access import Access
    from kvorum.security.handshakes import Secured
    from kvorum.security.rights import Rights


class Caller:
    """A client proves who it is with a certificate, a token, or both. The token counts first."""

    __slots__ = ("_certificate_proofs", "address", "host", "program", "proofs", "proven_by", "proven_until", "rights")

    def __init__(self, address: str, secured: Secured | None = None) -> None:
        certificate = None if secured is None else secured.certificate
        self._certificate_proofs = () if certificate is None else proofs_of_certificate(certificate)
        self.address = address
        self.program = self.host = b""
        """What the client calls itself, for ``kvorum top``. Nothing proves it."""
        self.proofs: tuple[str, ...] = self._certificate_proofs
        """What the client has shown, the most important first; see `security.access`."""
        self.proven_until = math.inf
        """When the token's proof ends, on the edge's clock."""
        self.proven_by = ""
        """The hash of the token, if it is a ServiceAccount's. Kubernetes can end such a token earlier."""
        self.rights: Rights | None = None
        """What the client may do, as of the last `refresh_rights`. None: everything."""

    @property
    def is_stranger(self) -> bool:
        """Whether the cluster is closed and this client has no rights."""
        return self.rights is not None and self.rights.is_stranger

    def prove(self, proof: str, until: float, token: str) -> None:
        """Replace the proof of the client's token."""
        self.proofs = (proof, *self._certificate_proofs)
        self.proven_until = until
        self.proven_by = token

    def refresh_rights(self, access: Access) -> bool:
        """Look the client's rights up. Return whether the client has lost a right."""
        before = self.rights
        self.rights = access.rights_of(access.user_of(*self.proofs))
        if self.rights is None or self.rights is before:
            return False
        return before is None or not self.rights.covers(before)
