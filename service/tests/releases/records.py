"""A user's program with tables and a feed, for releases from 0.13.0 on: python records.py URL [TURN]."""

# ruff: noqa: T201

import contextlib
import json
import os
import sys
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from uuid import UUID

from pydantic import BaseModel, Field

import kvorum

YEAR_S = 366 * 86_400
MANY, STOP = 600, 550
"""A walk over so many records is stopped at that one, which is in its second batch."""
ACCOUNTS = {("account", number): number for number in range(1200)}
"""More than one page of a feed's load."""


@dataclass
class OldLine:
    product: str
    price: Decimal


@dataclass
class Line(OldLine):
    discount: int = 0


@dataclass
class Address:
    city: str
    floor: int | None = None


@dataclass
class OldOrder:
    id: int
    number: str
    at: datetime
    total: Decimal
    receipt: bytes
    address: Address
    lines: list[OldLine]


@dataclass
class Order(OldOrder):
    lines: list[Line]
    state: str = "open"
    fee: Decimal = Decimal("2.50")
    note: str = "none"


class Level(Enum):
    GUEST = 1
    MEMBER = 2


class Card(BaseModel):
    ends: date
    limit: float = 100.0


class Customer(BaseModel):
    id: UUID
    email: str | None = Field(alias="eMail")
    level: Level
    grace: timedelta
    card: Card | None
    tags: dict[str, list[int]] = {}


@dataclass
class Ticket:
    id: str
    seat: int


@dataclass
class Price:
    id: int
    cents: int


@dataclass
class Shelf:
    id: int
    tags: list[str]
    codes: set[UUID]
    sizes: list[Decimal] | None
    opens: time
    weight: float
    stock: dict[str, int] = field(default_factory=dict)


orders = kvorum.Table("order", Order, key="id")
customers = kvorum.Table("customer", Customer, key="id")
tickets = kvorum.Table("ticket", Ticket, key="id")
prices = kvorum.Table("price", Price, key="id")
by_number, by_place = orders.index("number", unique=True), orders.index("address.city", "at")
by_total, by_receipt, by_state = orders.index("total"), orders.index("receipt"), orders.index("state", "fee")
by_email, by_level = customers.index("email", unique=True), customers.index("level", "grace")
by_card = customers.index("card.ends", "card.limit")
by_seat, by_cents = tickets.index("seat", unique=True), prices.index("cents")
shelves = kvorum.Table("shelf", Shelf, key="id")
"""Since 0.14.0. Its indexes on lists give it format 2."""
by_tag, by_code = shelves.index("tags[]", "weight"), shelves.index("codes[]", unique=True)
by_size, by_opening = shelves.index("sizes[]"), shelves.index("opens")


def order(number, kind=Order, line=Line, **more):
    """Later orders are earlier and cheaper. Times have several offsets, and every other receipt is no UTF-8."""
    at = datetime.fromisoformat(f"2030-05-01T12:00:00.000006+0{number}:30")
    receipt = (b"\xff%d" if number % 2 else b"text %d") % number
    lines = [line("tea", Decimal("1.10")), line("čaj", Decimal(number))]
    return kind(number, f"A-{number}", at, Decimal("20.50") - 5 * number, receipt, Address("Brno"), lines, **more)


ORDERS = [*map(order, range(1, 5)), order(5, state="paid", fee=Decimal(0), note="gift"), order(6)]
ORDERS[4].lines[0].discount = 10
EXPIRING = (2, 6)
CUSTOMERS = [
    Customer(id=UUID(int=1), eMail="ana@example.com", level=Level.MEMBER, grace=timedelta(days=10), card=None),
    Customer(id=UUID(int=2), eMail=None, level=Level.MEMBER, grace=timedelta(days=2), card=Card(ends=date(2031, 1, 1))),
    Customer(
        id=UUID(int=3),
        eMail=None,
        level=Level.GUEST,
        grace=timedelta(microseconds=-1),
        card=Card(ends=date(2030, 1, 1), limit=float("inf")),
        tags={"seen": [1, 2]},
    ),
]


def shelf(number, turn=0):
    """Each turn changes every indexed field. Tags repeat, some lists are empty or None, and weights may be whole."""
    n = number + turn
    tags, sizes = ["tea", "čaj", "tea"][: n % 4], [Decimal("1.50"), Decimal(n)] if n % 3 else None
    codes = {UUID(int=1000 * number + 10 * turn + each) for each in range(n % 3)}
    return Shelf(number, tags, codes, sizes, time(8 + n % 3, 30, microsecond=n % 2), n / 2, {"tea": n})


SHELVES = [*map(shelf, range(8))]


def write_orders(db):
    """An older class puts two orders before the newer one's indexes exist, one afterwards, and one over a newer."""
    old = kvorum.Table("order", OldOrder, key="id")
    old.index("number", unique=True)
    old.prepare(db)
    old.put(db, order(1, OldOrder, OldLine))
    old.put(db, order(2, OldOrder, OldLine), ttl=YEAR_S)
    orders.prepare(db)
    old.put(db, order(3, OldOrder, OldLine))
    for each in ORDERS[3:]:
        orders.put(db, each, ttl=YEAR_S if each.id in EXPIRING else None)
    old.put(db, order(5, OldOrder, OldLine))


def put_all(db, table, records):
    def put(tr):
        for record in records:
            table.put(tr, record)

    table.prepare(db)
    db.run(put)


def leave_a_fill(db):
    """One ticket has the seat of the first, so the unique index stays declared and half filled."""
    seats = [Ticket(f"T-{n:03}", 0 if n == STOP else n) for n in range(MANY)]
    put_all(db, kvorum.Table("ticket", Ticket, key="id"), seats)
    with contextlib.suppress(kvorum.DuplicateError):
        tickets.prepare(db)


def to_cents(fields):
    return fields | {"cents": 100 * fields["cents"]}


def leave_a_rewrite(db):
    """One rewrite has ended, and the next one has failed halfway."""

    def failing(fields):
        if fields["id"] == STOP:
            raise InterruptedError
        return to_cents(fields)

    put_all(db, prices, [Price(n, n) for n in range(MANY)])
    prices.rewrite(db, "ended", dict)
    with contextlib.suppress(InterruptedError):
        prices.rewrite(db, "to cents", failing)


def leave_a_feed(db):
    """Each position of a load, with the number of accounts that the copy has. Then two commits follow."""
    db.set_many(ACCOUNTS)
    positions, loaded = [], 0
    with db.commits("account") as feed:
        for commit in feed:
            loaded += len(commit.changes)
            positions.append([commit.position, loaded])
            if not commit.loading:
                break
    db.set_many({("account", 0): -5, ("account", 1199): 5})
    db.delete(("account", 1))
    return positions


def assert_shelves(db, stored):
    """The table has these shelves, and each index finds exactly those with a value."""
    assert shelves.page(db).items == stored
    assert shelves.check(db) == []
    for each in stored:
        assert [by_code.get(db, code) for code in each.codes] == [each] * len(each.codes)
        assert [by_tag.page(db, tag, each.weight).items for tag in each.tags] == [[each]] * len(each.tags)
        assert by_opening.page(db, each.opens.isoformat()).items == [one for one in stored if one.opens == each.opens]
        for size in each.sizes or ():
            assert by_size.page(db, size).items == [one for one in stored if size in (one.sizes or ())]


def take_turn(url, turn):
    """Check the shelves of a turn, and write the next ones. Orders and customers are deleted and put back."""
    with kvorum.connect(url) as root:
        db = root / "shop"
        assert_shelves(db, [shelf(each.id, int(turn)) for each in SHELVES])
        shelves.prepare(db)
        first, *others = (shelf(each.id, int(turn) + 1) for each in SHELVES)
        shelves.update(db, first.id, lambda _: first)
        shelves.put_many(db, others)
        for table, stored in ((orders, ORDERS), (customers, CUSTOMERS)):
            assert (table.page(db).items, table.check(db)) == (stored, [])
            table.prepare(db)
            table.delete_many(db, [each.id for each in stored])
            table.put_many(db, stored)


def main(url):
    db = kvorum.connect(url) / "shop"
    write_orders(db)
    put_all(db, customers, CUSTOMERS)
    put_all(db, shelves, SHELVES)
    leave_a_fill(db)
    leave_a_rewrite(db)
    cursors = [orders.page(db, limit=2).cursor, by_place.page(db, "Brno", reverse=True, limit=4).cursor]
    print(json.dumps({"cursors": cursors, "positions": leave_a_feed(db)}), flush=True)
    os._exit(0)


if __name__ == "__main__":
    (take_turn if sys.argv[2:] else main)(*sys.argv[1:])
