"""Today's programs go on with the tables, the cursors and a feed's positions that an earlier release left."""

from __future__ import annotations

import json
import math
from dataclasses import replace
from decimal import Decimal

import pytest

import kvorum
from tests.releases import records
from tests.releases.old_data import keeping_ttls
from tests.releases.records import CUSTOMERS, MANY, ORDERS, STOP, Price, Ticket, customers, orders, prices, tickets
from tests.releases.released import PREVIOUS, TODAY, output, since

each_release = pytest.mark.parametrize("release", since("0.13.0"), ids=str)


@pytest.fixture
def url(release, tmp_path, monkeypatch):
    """The `file:` database, with its TTLs and its history in force."""
    release.extract("records", tmp_path)
    for name, value in keeping_ttls(release).items():
        monkeypatch.setenv(name, value)
    return f"file:{tmp_path}/data?timeout=120"


@pytest.fixture
def db(url):
    with kvorum.connect(url) as root:
        yield root / "shop"


def ids(page) -> list:
    return [record.id for record in page.items]


def assert_whole(db) -> None:
    assert orders.page(db).items == ORDERS
    assert [(str(each.total), each.at.isoformat()) for each in orders.page(db).items] == [
        (str(each.total), each.at.isoformat()) for each in ORDERS
    ]
    assert [records.by_number.get(db, each.number) for each in ORDERS] == ORDERS
    assert ids(records.by_place.page(db, "Brno", end=ORDERS[1].at)) == [6, 5, 4, 3]
    assert ids(records.by_total.page(db, begin=Decimal("-4.5"))) == [5, 4, 3, 2, 1]
    assert ids(records.by_receipt.page(db)) == [2, 4, 6, 1, 3, 5]
    assert ids(records.by_state.page(db, "open", Decimal("2.5"))) == [1, 2, 3, 4, 6]
    assert customers.page(db).items == CUSTOMERS
    assert records.by_email.get(db, "ana@example.com") == CUSTOMERS[0]
    assert records.by_email.page(db, None).items == CUSTOMERS[1:]
    assert records.by_level.page(db).items == CUSTOMERS[::-1]
    assert records.by_card.page(db).items == [CUSTOMERS[0], CUSTOMERS[2], CUSTOMERS[1]]


@each_release
def test_tables_open_whole_before_and_after_prepare(release, db) -> None:
    """Three orders are of an older class. A saved cursor leads to the next page."""
    assert_whole(db)
    orders.prepare(db)
    customers.prepare(db)
    assert_whole(db)

    of_table, of_index = release.expected("records")["cursors"]
    assert ids(orders.page(db, after=of_table)) == [3, 4, 5, 6]
    assert ids(records.by_place.page(db, "Brno", reverse=True, after=of_index)) == [5, 6]
    left = [db.ttl(("order", "record", each.id)) for each in ORDERS]
    assert [each.id for each, ttl in zip(ORDERS, left, strict=True) if ttl < math.inf] == [*records.EXPIRING]


@each_release
def test_writes_find_the_old_entries(db) -> None:
    """A unique value stays taken, and no entry outlives its record."""
    with pytest.raises(kvorum.DuplicateError):
        orders.put(db, replace(ORDERS[0], id=7))
    for each in ORDERS:
        orders.put(db, replace(each, number=f"B-{each.id}", total=each.total + 1, state="sent"))
    assert (records.by_number.count(db), records.by_state.count(db, "sent")) == (6, 6)

    for table, stored in ((orders, ORDERS), (customers, CUSTOMERS)):
        assert all(table.delete(db, each.id) for each in stored)

    assert [*db.keys("order"), *db.keys("customer")] == [("order", "definition"), ("customer", "definition")]


@pytest.mark.parametrize("release", since("0.14.0"), ids=str)
def test_table_with_indexes_on_lists_opens_whole(db) -> None:
    """Today's `prepare` finds nothing to change, and a unique item stays taken."""
    stored = dict(db.with_codec("bytes").items("shelf"))
    assert json.loads(stored["shelf", "definition"])["format"] == 2
    records.assert_shelves(db, records.SHELVES)

    records.shelves.prepare(db)

    assert dict(db.with_codec("bytes").items("shelf")) == stored
    with pytest.raises(kvorum.DuplicateError):
        records.shelves.put(db, replace(records.SHELVES[1], id=99))


@pytest.mark.slow
@pytest.mark.parametrize("release", [PREVIOUS], ids=str)
def test_indexes_stay_exact_beside_writers_of_both_releases(url, db) -> None:
    """In each turn, a release checks what the other has written, and replaces it."""
    for turn, writer in enumerate([TODAY, PREVIOUS, TODAY, PREVIOUS]):
        output(writer.script("records.py", url, turn))

    records.assert_shelves(db, [records.shelf(each.id, 4) for each in records.SHELVES])
    assert [table.check(db) for table in (orders, customers)] == [[], []]
    assert_whole(db)


@each_release
def test_half_done_fill_goes_on(db) -> None:
    """It has stopped at a duplicate."""
    assert 0 < db.count(("ticket", "unique")) < MANY
    with pytest.raises(kvorum.NotPreparedError):
        records.by_seat.get(db, 0)

    tickets.put(db, Ticket(f"T-{STOP}", STOP))
    tickets.prepare(db)

    assert records.by_seat.page(db, limit=1000).items == [Ticket(f"T-{n:03}", n) for n in range(MANY)]
    assert db.count(("ticket", "walk")) == 0


@each_release
def test_half_done_rewrite_goes_on(db) -> None:
    """Its function would spoil a record that it got twice. So would the rewrite that has ended."""
    assert [prices.get(db, n).cents for n in (1, STOP)] == [100, STOP]

    prices.rewrite(db, "ended", records.to_cents)
    prices.rewrite(db, "to cents", records.to_cents)

    assert records.by_cents.page(db, limit=1000).items == [Price(n, 100 * n) for n in range(MANY)]
    assert records.by_cents.count(db) == MANY


@each_release
def test_feed_goes_on_from_each_saved_position(release, db) -> None:
    """The first lies in the middle of the load. No feed starts over."""
    positions, stored = release.expected("records")["positions"], dict(db.items("account"))
    assert positions[0][1] < positions[-1][1] == len(records.ACCOUNTS)
    assert stored != records.ACCOUNTS

    for position, loaded in positions:
        copy = dict([*records.ACCOUNTS.items()][:loaded])
        with db.commits("account", after=position) as feed:
            while {key: value for key, value in copy.items() if value is not None} != stored:
                commit = feed.next(timeout=120)
                assert not commit.starts_over
                copy |= {change.key: change.value for change in commit.changes}
