"""What the console needs of the place where it runs, and how it says no."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from kvorum.core.limits import KEY_BYTES_MAX

if TYPE_CHECKING:
    from aiohttp import web

    from kvorum.status.advice import Options
    from kvorum.status.page import Page
    from kvorum_client import KvorumClient
    from kvorum_client.database import Codec

type Span = tuple[bytes, bytes]
"""The first key of a range, and the key after it."""

END: Final = b"\xff" * (KEY_BYTES_MAX + 1)

BUSY: Final = "This console has too many requests at the moment."


class RefusedError(Exception):
    """A request that is not carried out. The page shows the text, and decides by the code what else to offer."""

    def __init__(self, code: str, text: str, **details: object) -> None:
        super().__init__(text)
        self.fields = {"code": code, "text": text, **details}


class Visitor(NamedTuple):
    """Who asks."""

    address: str
    token: str
    """Empty without a login."""

    def __repr__(self) -> str:
        return f"Visitor({self.address})"


STRANGER: Final = Visitor("console", "")
"""Stands for all who have not logged in."""


class Session(NamedTuple):
    """A visitor who may ask for data."""

    client: KvorumClient
    user: str | None


class Source(Protocol):
    """`admit` runs on the loop of the HTTP server; all else on the console's own."""

    home: bytes
    """The subspace to which the console is confined; empty for all keys."""
    name: str | None
    """Of the database, where the page's address does not tell."""
    url: str
    """Of the whole database, for a command that the page advises."""
    cbor: Codec | None
    """The codec of a URL with ``values=cbor``. The console reads the values of other codecs without one."""
    has_login: bool
    """Whether a visitor's rights are those of a token."""
    is_embedded: bool
    """Whether it is a ``file:`` or ``memory:``, and no cluster."""
    options: Options
    """For the commands that problems advise."""

    def admit(self, request: web.Request, visitor: Visitor, *, for_data: bool) -> None:
        """Raise RefusedError unless this request may be asked."""

    def endpoints(self) -> tuple[str, ...]:
        """Where to ask first about the cluster."""

    async def own_state(self) -> Page:
        """What the node that serves this console tells anybody on the same port; empty if no node serves it."""

    def status_client(self, endpoint: str, visitor: Visitor) -> KvorumClient:
        """A new client of one node, with the visitor's rights as far as they can be shown there."""

    async def session(self, visitor: Visitor) -> Session:
        """The client that has the visitor's rights."""

    def log_out(self, visitor: Visitor) -> None:
        """End the visitor's session."""

    async def readable(self, session: Session, family: str | None) -> list[Span]:
        """Where to look for keys, in order: a range that is not wholly allowed is refused as a whole."""

    async def writable(self, session: Session, family: str | None) -> list[Span]:
        """Where to offer edits, in order. It grants nothing: the node checks each write."""

    async def close(self) -> None:
        """End the sessions."""
