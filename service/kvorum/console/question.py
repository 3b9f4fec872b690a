"""One request for data: its checked arguments, and the client that has the rights of whoever asks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NoReturn, cast

from kvorum.admin.table_guard import table_cut_by
from kvorum.console._sessions import HIDDEN, Discreet
from kvorum.console.source import RefusedError
from kvorum.console.tree import Folder, within
from kvorum_client import PermissionDeniedError

if TYPE_CHECKING:
    from kvorum.console.source import Session, Source, Span, Visitor


def invalid(text: str) -> NoReturn:
    """Refuse what was asked."""
    raise RefusedError("invalid", text)


class Question:
    """One request for data, with its arguments and the asker's client. Keys travel as hex, so that no byte is lost."""

    def __init__(self, source: Source, visitor: Visitor, session: Session, arguments: dict[str, Any]) -> None:
        self.source, self.visitor, self.session, self._arguments = source, visitor, session, arguments
        self.client = session.client
        self.home, self.cbor = Folder(source.home), source.cbor
        self.family = self.text("family") or None
        self.inspector = Discreet(self.client, self.family)

    def get[T](self, name: str, kind: type[T]) -> T:
        """An argument; one that is missing is empty, zero or false."""
        found = self._arguments.get(name)
        if found is None:
            return kind()
        kinds = (int, float) if kind is float else (kind,)
        if type(found) not in kinds or (isinstance(found, int | float) and not 0 <= found < 1 << 63):
            invalid(f"The argument {name} is not valid.")
        return cast("T", found)

    def text(self, name: str) -> str:
        """A string that can be written as UTF-8."""
        found = self.get(name, str)
        if found.encode(errors="replace").decode() != found:
            invalid(f"The {name} has half a character (a lone surrogate).")
        return found

    def hex(self, name: str) -> bytes:
        """Bytes."""
        try:
            return bytes.fromhex(self.get(name, str))
        except ValueError:
            invalid(f"The argument {name} is not hexadecimal.")

    def key(self) -> bytes:
        """The key that is meant."""
        if self.hex("key").endswith(HIDDEN):
            invalid("The console hides sessions, because their names are the login cookies.")
        return self.at_home(self.hex("key"))

    def folder(self, name: str | None = None) -> Folder:
        """The folder of this id; by default that of the arguments, or the topmost."""
        name = self.get("folder", str) if name is None else name
        try:
            found = Folder.of(name) if name else self.home
        except ValueError:
            invalid("There is no such subspace.")
        self.at_home(found.prefix)
        return found

    def at_home(self, key: bytes) -> bytes:
        """The same key, if the console is not confined to others."""
        if key != self.home.prefix and not self.home.span[0] <= key < self.home.span[1]:
            invalid("This lies outside the subspace of the console's URL.")
        return key

    async def spans(self, span: Span, family: str | None) -> list[Span]:
        """The parts of a range that the user may read; if there is none, all of it, which the node then refuses."""
        return within(await self.source.readable(self.session, family), *span) or [span]

    async def writable(self, span: Span) -> str:
        """How much of a range the user may write: all, some or none."""
        parts = within(await self.source.writable(self.session, self.family), *span)
        try:
            if not parts or await table_cut_by(self.client, span, self.family):
                return "none"
        except PermissionDeniedError:
            return "none"
        return "all" if parts == [span] else "some"

    async def version(self) -> int:
        """One that shows all acknowledged writes."""
        return await self.client.get_read_version(consistency="read_index")
