"""The records that both sides store, and what a side must hold after its writes."""

from collections.abc import Iterable
from dataclasses import dataclass, fields
from datetime import UTC, datetime, timedelta
from typing import Any, Final

BEGIN: Final = datetime(2030, 1, 1, tzinfo=UTC)
PER_CUSTOMER: Final = 100
ORIGINAL: Final = "tenant-original"
"""The tenant whose records all others get copies of. Its name is as long as theirs, and sorts behind them."""

Fields = dict[str, Any]
"""What a side makes its own kind of record from."""


@dataclass
class Line:
    """About 80 bytes of an order."""

    sku: str
    title: str
    count: int
    price: float


@dataclass
class Order:
    """Its number is unique, and an index orders it by customer and time."""

    id: int
    number: str
    customer: str
    at: datetime
    state: str
    lines: list[Line]


NAMES: Final = [field.name for field in fields(Order)]


def tenant(number: int) -> str:
    """The name of a customer in the table whose key is the customer and the id."""
    return f"tenant-{number:08}"


def fields_of(record: object) -> Fields:
    """Of a record of either side. SQLite forgets the time zone."""
    found = {name: getattr(record, name) for name in NAMES}
    return found if found["at"].tzinfo else found | {"at": found["at"].replace(tzinfo=UTC)}


class Model:
    """Knows each order by its key, and keeps only what has changed."""

    def __init__(self, lines: int) -> None:
        self._lines = [Line(f"sku-{n:06}", f"An article with the number {n}", n % 5, 9.5 + n) for n in range(lines)]
        self.changes: dict[int, int] = {}
        """How often an order was changed."""

    def of_tenant(self, name: str, keys: Iterable[int]) -> list[Fields]:
        """A tenant's records, which never change."""
        return [order | {"customer": name, "state": "open"} for order in self.orders(keys)]

    def order(self, key: int) -> Fields:
        """As it is now."""
        return {
            "id": key,
            "number": f"A-{key}",
            "customer": f"customer-{key // PER_CUSTOMER}",
            "at": BEGIN + timedelta(seconds=key),
            "state": f"state-{self.changes.get(key, 0)}",
            "lines": self._lines,
        }

    def orders(self, keys: Iterable[int]) -> list[Fields]:
        """Several."""
        return [*map(self.order, keys)]

    def change(self, key: int) -> Fields:
        """Give an order a new state, and return it."""
        self.changes[key] = self.changes.get(key, 0) + 1
        return self.order(key)
