"""
A table beside code written by hand, and the filling of an index.

A put with two indexes and a page of 20 run on three nodes, in alternating rounds. Both sides convert with pydantic.
Then `prepare` fills an index of some records, and of ten times as many, on one node and in a process of its own.
"""

import multiprocessing
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final

import pydantic

import kvorum
from bench.clusters import BenchError, Kvorum
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_most
from kvorum_client.tables._rows import Row

BEGIN: Final = datetime(2030, 1, 1, tzinfo=UTC)
KEYS, CUSTOMERS, PAGE, LOAD_BATCH = 200, 5, 20, 5000


@dataclass
class Order:
    """The record of both sides."""

    id: int
    number: str
    customer: str
    at: datetime
    total: Decimal


def order(serial: int) -> Order:
    """After the first `KEYS`, each one replaces a record, and moves both of its entries."""
    return Order(serial % KEYS, f"A-{serial}", f"c{serial % CUSTOMERS}", BEGIN + timedelta(seconds=serial), Decimal(9))


class WithTable:
    """The side that is judged."""

    def __init__(self, db: kvorum.Database) -> None:
        self.db, self.orders = db, kvorum.Table("order", Order, key="id")
        self.orders.index("number", unique=True)
        self.by_customer = self.orders.index("customer", "at")
        self.orders.prepare(db)

    def put(self, record: Order) -> None:
        """Store a record."""
        self.orders.put(self.db, record)

    def page(self, customer: str) -> list[Order]:
        """The newest records of a customer."""
        return self.by_customer.page(self.db, customer, reverse=True, limit=PAGE).items


class ByHand:
    """The same with as few requests as can be, and without cursors or stored definitions."""

    def __init__(self, db: kvorum.Database) -> None:
        self.db, self.adapter = (db / "by hand").with_codec("bytes"), pydantic.TypeAdapter(Order)

    def put(self, record: Order) -> None:
        """Store a record."""

        def body(tr: kvorum.Transaction) -> None:
            own = b"%d" % record.id
            stored, holder = tr.get_many([("order", record.id), ("number", record.number)])
            if holder not in (None, own):
                raise BenchError("a duplicate")
            if stored:
                old = self.adapter.validate_json(stored)
                tr.delete(("number", old.number))
                tr.delete(("customer", old.customer, old.at.timestamp(), old.id))
            tr.set(("order", record.id), self.adapter.dump_json(record))
            tr.set(("number", record.number), own)
            tr.set(("customer", record.customer, record.at.timestamp(), record.id), own)

        self.db.run(body)

    def page(self, customer: str) -> list[Order]:
        """The newest records of a customer."""

        def body(tr: kvorum.Transaction) -> list[Order]:
            entries = tr.items(("customer", customer), reverse=True, limit=PAGE)
            return [*map(self.adapter.validate_json, tr.get_many([("order", int(key)) for _, key in entries]))]

        return self.db.run(body)


class Requests(kvorum.Observer):
    """Counts them."""

    made = 0

    def call_begun(self, method: str, family: str | None) -> None:  # noqa: ARG002 - all count
        """One more."""
        self.made += 1


def calls(side: WithTable | ByHand) -> dict[str, Callable[[], Any]]:
    """The two calls of a side, whose records are stored first."""
    serials = count()
    for _ in range(KEYS):
        side.put(order(next(serials)))
    if side.page("c1") != [order(serial) for serial in range(1, KEYS, CUSTOMERS)][: -PAGE - 1 : -1]:
        raise BenchError("a wrong page")
    return {"put": lambda: side.put(order(next(serials))), "page": partial(side.page, "c1")}


def timed(call: Callable[[], Any], times: int) -> float:
    """Milliseconds of one call."""
    began = time.perf_counter()
    for _ in range(times):
        call()
    return 1000 * (time.perf_counter() - began) / times


def compare(harness: Harness, url: str) -> None:
    """Requests are counted on a connection of their own, because an observer slows calls down."""
    requests, options = Requests(), harness.options
    with kvorum.connect(url) as db, kvorum.connect(url, observer=requests) as observed:
        ours, theirs = calls(WithTable(db)), calls(ByHand(db))
        counted = [calls(side(observed / "counted")) for side in (WithTable, ByHand)]
        for name in ours:
            made = []
            for side in counted:
                requests.made = 0
                side[name]()
                made.append(requests.made)
            harness.verdicts.append(at_most(f"requests of a {name}", *made))
            sides = {"table": partial(timed, ours[name], options.calls)}
            sides["by hand"] = partial(timed, theirs[name], options.calls)
            ratio = harness.ratio(f"ms of a {name}", *alternate(sides, options.rounds).values())
            harness.verdicts.append(at_most(f"time of a {name} / by hand", ratio, 1.3).timed())


def load(url: str, records: int) -> None:
    """Write copies of one stored record directly, which is quicker than `put`."""
    with kvorum.connect(url, codec="bytes") as db:
        orders = kvorum.Table("order", Order, key="id")
        orders.prepare(db)
        orders.put(db, order(0))
        fields, sort = Row.decode(db.get(("order", "record", 0)))
        for first in range(0, records, LOAD_BATCH):
            keys = range(first, min(first + LOAD_BATCH, records))
            rows = {key: Row(fields | {"id": key, "customer": f"c{key % 1000}"}, sort) for key in keys}
            db.set_many({("order", "record", key): row.encode() for key, row in rows.items()})


def fill(url: str, records: int) -> tuple[float, float]:
    """The seconds of `prepare`, and the peak memory of this process in MiB."""
    with kvorum.connect(url) as db:
        orders = kvorum.Table("order", Order, key="id")
        by_customer = orders.index("customer", "at")
        seconds = timed(partial(orders.prepare, db), 1) / 1000
        if by_customer.count(db) != records:
            raise BenchError("the index is incomplete")
    peak_kib = Path("/proc/self/status").read_text(encoding="utf-8").partition("VmHWM:")[2].split()[0]
    return seconds, int(peak_kib) / 1024


def add_options(parser: Parser) -> None:
    """The sizes."""
    parser.number("--calls", 100, "of a round")
    parser.number("--rounds", 21)
    parser.number("--records", 100_000, "of the smaller table")
    parser.report_times()


def run(harness: Harness) -> None:
    """Measure and judge."""
    with Kvorum(harness.folder) as cluster:
        compare(harness, cluster.url)
    results = []
    for records in (harness.options.records, 10 * harness.options.records):
        with Kvorum(harness.folder, nodes=1, name=f"fill{records}") as node:
            load(node.url, records)
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                results.append(pool.submit(fill, node.url, records).result())
    (few_s, few_mib), (many_s, many_mib) = results
    longer = harness.ratio("seconds of prepare, ten times the records", [many_s], [few_s])
    larger = harness.ratio("peak MiB of prepare, ten times the records", [many_mib], [few_mib])
    harness.verdicts.append(at_most("time of prepare for ten times the records", longer, 12).timed())
    harness.verdicts.append(at_most("memory of prepare for ten times the records", larger, 1.2))
