"""
Accounts: users, who can prove who they are, and roles, which hold rights for users.

They are kept in the replicated state as JSON, one record for each (`statemachine.rows.access`). A token is kept as its
SHA-256 only: it has 256 random bits, so that no slow hash is needed to keep it from being found
(security/DESIGN.md#authentication).
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
from typing import Any, Final, NamedTuple

ANONYMOUS: Final = "anonymous"
"""Whoever has not said who it is. What it may, everybody may."""

NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@:-]{0,99}")
"""What an account may be called: nothing that a shell or a log line could misread."""

LAST_BACKUP: Final = b"(last backup)"
"""Name of a record that is no account (`app.administration.last_backup`)."""

DECLARED: Final = "(declared)"
"""Among the roles of a user that a file declares. No account can have this name, so it gives no rights."""

TOKEN_PREFIX: Final = "kvorum_"  # noqa: S105 - only the beginning
"""Lets people, and programs that search for leaked secrets, recognise a token."""


class Right:
    """What a grant allows. ADMIN is everything, everywhere; BACKUP is to save snapshots, and report them."""

    READ: Final = "read"
    WRITE: Final = "write"
    ADMIN: Final = "admin"
    BACKUP: Final = "backup"


RIGHTS: Final = (Right.READ, Right.WRITE, Right.ADMIN, Right.BACKUP)


class Grant(NamedTuple):
    """A right on the keys begin <= key < end."""

    right: str
    family: bytes | None = None
    """None: in every family. The default one is empty."""
    begin: bytes = b""
    end: bytes | None = None
    """None: up to the last key."""


class Account(NamedTuple):
    """A user or a role."""

    role: bool = False
    """A role has nothing but grants."""
    grants: tuple[Grant, ...] = ()
    roles: tuple[str, ...] = ()
    """Whose grants this user has as well."""
    tokens: tuple[str, ...] = ()
    """`hash_of` each token, newest last."""
    certificates: tuple[str, ...] = ()
    """Names in client certificates: a subject alternative name, or the common name."""
    service_accounts: tuple[str, ...] = ()
    """Of Kubernetes: ``namespace/name``."""

    def encode(self) -> bytes:
        """As JSON; what is empty is left out."""
        grants = [
            {"right": right}
            | ({"family": family.decode()} if family is not None else {})
            | ({"begin": begin.hex()} if begin else {})
            | ({"end": end.hex()} if end is not None else {})
            for right, family, begin, end in self.grants
        ]
        document = self._asdict() | {"grants": grants}
        return json.dumps({name: value for name, value in document.items() if value}).encode() or b"{}"

    @classmethod
    def decode(cls, record: bytes) -> Account:
        """
        Read what `encode` wrote.

        Raises:
            ValueError: It is no such record.
        """
        document: Any = json.loads(record)
        try:
            grants = tuple(
                Grant(
                    grant["right"],
                    grant["family"].encode() if "family" in grant else None,
                    bytes.fromhex(grant.get("begin", "")),
                    bytes.fromhex(grant["end"]) if "end" in grant else None,
                )
                for grant in document.pop("grants", ())
            )
            lists = {name: tuple(value) for name, value in document.items() if name != "role"}
            return cls(role=bool(document.get("role")), grants=grants, **lists)
        except (AttributeError, KeyError, TypeError) as problem:
            msg = f"no record of an account: {problem!r}"
            raise ValueError(msg) from problem


def new_token() -> str:
    """A secret that proves who somebody is."""
    return TOKEN_PREFIX + secrets.token_urlsafe(32)


def hash_of(token: str) -> str:
    """What is kept of a token."""
    return hashlib.sha256(token.encode(errors="replace")).hexdigest()
