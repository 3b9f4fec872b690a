"""The view of a table in Chromium."""

import os
import shlex
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import pytest

import kvorum
from tests.process.browser.tab import TOKENS, expect
from tests.support.harness import KVORUM

MARKUP = "<img src=x onerror=alert(1)><b id=planted>" + "_without_any_break" * 6
LARGE = 2**63 + 1


@dataclass
class Address:
    city: str


@dataclass
class Order:
    id: int
    customer: str
    at: datetime
    total: Decimal
    token: UUID
    address: Address
    note: str = ""


def order(number, customer):
    at = datetime(2030, 5, 1, tzinfo=UTC) + timedelta(hours=number % 100)
    return Order(number, customer, at, Decimal("9.50") + number % 100, UUID(int=number), Address("Oslo"))


@pytest.fixture
def shop(root):
    orders, db = kvorum.Table("order", Order, key="id"), root / "shop"
    orders.index("customer", "at"), orders.index("total"), orders.index("address.city")
    orders.index("token", unique=True)
    orders.prepare(db)
    db.run(lambda tr: [orders.put(tr, order(number, "bo" if number % 20 else "ana")) for number in range(2, 54)])
    orders.put(db, order(1, MARKUP), ttl=3600)
    orders.put(db, order(LARGE, "cy"))
    yield db
    db.clear()


def find(tab, **values):
    for name, text in values.items():
        tab.page.get_by_label(name, exact=True).fill(text)
    tab.button("Find").click()


def lists(tab, *keys):
    expect(tab.rows.get_by_role("link")).to_have_text([*map(str, keys)])


@pytest.mark.extended
def test_reader_lists_and_finds_records(visitor, shop):
    """By key, text, time, number and UUID; the view is accessible and fits, and values stay text."""
    visitor.log_in("reader")
    visitor.browse("shop")
    visitor.follow("Table")
    lists(visitor, *range(1, 51))
    expect(visitor.rows.first).to_contain_text(MARKUP[:60])
    expect(visitor.page.locator("#planted, main img")).to_have_count(0)
    visitor.inspect("table")
    visitor.follow("Next page")
    lists(visitor, 51, 52, 53, LARGE)
    find(visitor, id="seven")
    visitor.shows("id: 'seven' is no number")
    find(visitor, id=str(LARGE))
    lists(visitor, LARGE)

    visitor.follow("By customer, at")
    find(visitor, customer=" ana\xa0")  # as pasted from a mail
    lists(visitor, 20, 40)
    visitor.inspect("table-index")
    find(visitor, at="2030-05-01 22:00+02:00")
    lists(visitor, 20)
    visitor.follow("By total")
    find(visitor, total="16.5")
    lists(visitor, 7)
    visitor.follow("By address.city")
    expect(visitor.rows.first.locator('[data-label="address.city"]')).to_have_text('"Oslo"')
    visitor.follow("By token (unique)")
    find(visitor, token=str(UUID(int=8)))
    lists(visitor, 8)
    visitor.follow("8")
    expect(visitor.value).to_contain_text('"total": "17.50"')


@pytest.mark.extended
def test_stored_keys_say_that_they_are_a_table(ops, shop):
    """An entry leads to its record, which says why it has no editor. So does the question before a delete."""
    ops.browse("shop", "order", "unique", "token")
    ops.follow(f"record 2: token={UUID(int=2)}")
    expect(ops.value).to_contain_text('"id": 2')
    ops.shows("its indexes would not follow")
    expect(ops.page.get_by_role("switch")).to_have_count(0)
    ops.inspect("table-record")

    ops.browse("shop", "order", "unique", "token")
    expect(ops.rows).to_have_count(50)
    ops.inspect("table-entries")
    ops.follow(str(UUID(int=3)))
    ops.shows("Index entry of record 3")
    ops.inspect("table-entry")
    ops.follow(f"record 3: token={UUID(int=3)}")
    expect(ops.value).to_contain_text('"id": 3')

    ops.browse("shop", "order")
    ops.allow_edits()
    expect(ops.button("Delete subspace")).to_be_visible()
    expect(ops.button("New key")).to_have_count(0)
    ops.button("Delete subspace").click()
    expect(ops.dialog).to_contain_text("This subspace is a table")
    ops.inspect("table-delete")
    ops.field("Type delete to confirm").fill("delete")
    ops.dialog.get_by_role("button", name="Delete").click()
    ops.shows("The table was deleted")
    assert shop.count() == 0


@pytest.mark.extended
def test_records_are_found_by_a_key_of_two_fields(visitor, root):
    """Each field of the key leads to the record, and so does an entry."""
    orders, db = kvorum.Table("order", Order, key=("customer", "id")), root / "shop"
    orders.index("token", unique=True)
    orders.prepare(db)
    orders.put_many(db, [order(1, "bo"), order(2, "ana"), order(10, "ana")])
    visitor.log_in("reader")
    visitor.browse("shop")
    visitor.follow("Table")
    lists(visitor, '"ana"', 2, '"ana"', 10, '"bo"', 1)
    find(visitor, customer="ana")
    lists(visitor, '"ana"', 2, '"ana"', 10)
    visitor.inspect("table-two-key-fields")
    find(visitor, id="10")
    lists(visitor, '"ana"', 10)
    visitor.follow("10")
    expect(visitor.value).to_contain_text('"total": "19.50"')

    visitor.browse("shop", "order", "unique", "token")
    visitor.follow(f'record ("bo", 1): token={UUID(int=1)}')
    expect(visitor.value).to_contain_text('"total": "10.50"')
    db.clear()


def test_record_is_found_by_an_indexed_number_and_deleted_as_advised(ops, root):
    """The page shows a record without its sort keys, and has the whole command. Subspaces above warn of the table."""
    orders, db = kvorum.Table("order", Order, key=("customer", "id")), root / "firm" / "eu"
    orders.index("total")
    orders.prepare(db)
    kept, gone = order(1, "bo"), order(2, 'O\'Neil "$HOME" `id`!')
    gone.total = Decimal(100170)
    orders.put_many(db, [kept, gone])
    ops.browse("firm")
    ops.allow_edits()
    ops.button("Delete subspace").click()
    expect(ops.dialog).to_contain_text("This subspace has 1 table: eu/order.")
    ops.button("Go back").click()

    ops.page.get_by_role("searchbox").fill("100170")
    ops.button("Search").click()
    ops.rows.get_by_role("link", name="total=100170").click()
    expect(ops.rows).to_have_count(1)
    expect(ops.value).to_contain_text('"total": "100170"')
    expect(ops.value).not_to_contain_text("$sort")
    _, *words = shlex.split(ops.main.get_by_role("group", name="Command").inner_text())
    subprocess.run([*KVORUM, *words, "--timeout", "60"], env=os.environ | {"KVORUM_TOKEN": TOKENS["ops"]}, check=True)
    assert (orders.page(db).items, orders.check(db)) == ([kept], [])
