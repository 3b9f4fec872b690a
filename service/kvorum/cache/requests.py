"""What a client may ask of a cache, and what it is told (contract section 3.10)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.core.errors import Refusal


class Kind:
    """What a request does. The numbers travel between nodes."""

    GET: Final = 0
    PEEK: Final = 1
    """Tells which keys exist and how long they live. It is no use of an entry."""
    KEYS: Final = 2
    """Lists a page of keys. The request's two keys are a prefix and a cursor."""
    SET: Final = 3
    ADD: Final = 4
    REPLACE: Final = 5
    """Sets the first value if the key holds the second one. The entry keeps its deadline."""
    TOUCH: Final = 6
    INCREMENT: Final = 7
    INCREMENT_OR_ADD: Final = 8
    DELETE: Final = 9
    CLEAR: Final = 10
    """Empties the named cache, and those whose names extend that name by elements of a tuple."""


FIRST_WRITE: Final = Kind.SET
"""The kinds below this one only read."""

IDENTITY_BYTES: Final = 24
"""A client id, then a request id in big-endian order."""


class Request(NamedTuple):
    """One checked request. A limit, a TTL or an epoch of 0 is none."""

    kind: int
    cache: bytes
    keys: Sequence[bytes]
    is_strict: bool = False
    """Whether a quorum must confirm the leader before this read."""
    values: Sequence[bytes] = ()
    ttl_ms: int = 0
    delta: int = 0
    max_bytes: int = 0
    max_entries: int = 0
    epoch: int = 0
    identity: bytes = b""
    abandoned: bytes = b""
    """The identities of earlier writes that must not take effect any more."""
    now_ms: int = 0
    """The date of a test that has moved its clock; 0 stands for the leader's date."""
    witnesses: bytes = b""
    """The marks of the followers that the client asks. A follower forwards a request without them."""


class Reply(NamedTuple):
    """What became of a request."""

    values: Sequence[bytes | None] = ()
    """For each key of a read its value, or None; fewer if the reply is full. For `Kind.KEYS` the keys."""
    numbers: Sequence[int] = ()
    """The milliseconds left for `Kind.PEEK`, the sum of an increment, or the positions of the dropped keys."""
    changed: int = 0
    """How many keys were written or deleted."""
    evicted: int = 0
    cursor: bytes = b""
    """Where the list of keys goes on; empty at its end."""
    new_epoch: int = 0
    """If this is set, nothing was done, and the write must be sent again with this epoch."""


class Pending(Protocol):
    """Somebody who waits for a reply; exactly one of the two is called, once."""

    def replied(self, reply: Reply) -> None:
        """The request was served."""
        ...

    def refused(self, refusal: Refusal) -> None:
        """Report that the request was not served. Only after TIMEOUT may a write have taken effect."""
        ...
