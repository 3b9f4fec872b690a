"""The sums of one look: by client, by key, and by both. Each table keeps the largest rows of every column."""

from __future__ import annotations

from heapq import nlargest
from operator import add
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.thrift.load.subjects import Subject

CLIENTS_KEPT: Final = 200
KEYS_KEPT: Final = 50
"""The rows that a table keeps for each column."""

SPARE_ROWS: Final = 1000
"""New rows between two cuts of a table. A hot key gets its lead over the others within so many."""


class Client(NamedTuple):
    """Connections that agree in all of this are one client."""

    user: str
    program: bytes
    host: bytes
    address: str


class Figures(NamedTuple):
    """The columns of a table."""

    calls: float = 0
    bytes_in: float = 0
    """Of the keys and values in requests."""
    bytes_out: float = 0
    """Of replies."""
    seconds: float = 0
    """In which the node did nothing but check, read and answer these calls."""
    work: float = 0
    """What the writes ask of the log, in the unit of `admission`."""
    writes: float = 0
    """The calls that go through the log."""
    conflicts: float = 0
    connections: float = 0


class Table[Name]:
    """Sums by name. A row that is cut begins again at zero, so a cut never makes a sum too large."""

    def __init__(self, kept: int) -> None:
        self._kept = kept
        self._cut_at = kept * len(Figures._fields) + SPARE_ROWS
        self.rows: dict[Name, Sequence[float]] = {}
        self.is_cut = False

    def add(self, name: Name, figures: Sequence[float]) -> None:
        """Add to a row, or begin it."""
        row = self.rows.get(name)
        self.rows[name] = figures if row is None else tuple(map(add, row, figures))
        if len(self.rows) >= self._cut_at:
            self.cut()

    def cut(self) -> dict[Name, Sequence[float]]:
        """Keep only the rows that are among the largest of some column, and return them."""
        rows, names = self.rows, list(self.rows)
        kept: dict[Name, Sequence[float]] = {}
        for column in filter(any, zip(*rows.values(), strict=True)):
            for place in nlargest(self._kept, range(len(column)), key=column.__getitem__):
                kept[names[place]] = rows[names[place]]
        self.is_cut |= len(kept) < len(rows)
        self.rows = kept
        return kept


class Look:
    """What one looker has not fetched yet. With a ``prefix``, only the total counts the calls for other keys."""

    def __init__(self, prefix: bytes, began: float, applying_s: float) -> None:
        self.prefix, self.began, self.applying_s = prefix, began, applying_s
        self.total: Sequence[float] = Figures()
        self.clients = Table[Client](CLIENTS_KEPT)
        self.keys: Table[Subject] = Table(KEYS_KEPT)
        self.pairs: Table[tuple[Client, Subject]] = Table(CLIENTS_KEPT)

    def add(self, client: Client, whole: Figures, parts: dict[Subject, Figures]) -> None:
        """Count an event of a call; ``parts`` says how it falls to the call's keys."""
        self.total = tuple(map(add, self.total, whole))
        inside = [subject for subject in parts if subject.key.startswith(self.prefix)]
        if inside or not self.prefix:
            self.clients.add(client, whole)
        for subject in inside:
            self.keys.add(subject, parts[subject])
            self.pairs.add((client, subject), parts[subject])

    def shown(self) -> dict[str, Any]:
        """For JSON, but with bytes. Each row is a list: what it names, and then its figures."""
        return {
            "columns": Figures._fields,
            "total": self.total,
            "clients": list(self.clients.cut().items()),
            "keys": list(self.keys.cut().items()),
            "pairs": [(*names, row) for names, row in self.pairs.cut().items()],
            "has_more_clients": self.clients.is_cut,
        }
