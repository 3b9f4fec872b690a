"""The requests of everyday work with tables, transactions, tasks and queues, which `prices` counts on a real node."""

import json
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace

import kvorum
from kvorum_client import Observer


class _Requests(Observer):
    def __init__(self) -> None:
        self.methods: Counter[str] = Counter()

    def call_begun(self, method: str, family: str | None) -> None:  # noqa: ARG002 - as in `Observer`
        self.methods[method] += 1


@dataclass
class Invoice:
    """A record with a unique and a plain index."""

    id: int
    code: str
    amount: int = 0


def _invoice(number: int) -> Invoice:
    return Invoice(number, f"I{number}")


def _raised(invoice: Invoice) -> Invoice:
    return replace(invoice, amount=invoice.amount + 1)


def _tables(db: kvorum.Database) -> dict[str, Callable[[int], object]]:
    invoices, copies = (kvorum.Table(name, Invoice, key="id") for name in ("invoice", "copy"))
    by_code, by_amount = invoices.index("code", unique=True), invoices.index("amount")
    for table in (invoices, copies):
        table.prepare(db)
        table.put_many(db, map(_invoice, range(20)))

    def changing(read: Callable[[kvorum.Transaction], list[Invoice | None] | list[Invoice]]) -> Callable[[int], object]:
        return lambda _: db.run(lambda tr: [invoices.put(tr, _raised(each)) for each in filter(None, read(tr))])

    def two_tables(tr: kvorum.Transaction, number: int) -> None:
        copies.put(tr, _raised(copies.get(tr, 0) or _invoice(0)))
        invoices.insert(tr, _invoice(200 + number))

    return {
        "table.get": lambda n: invoices.get(db, n),
        "index.get": lambda n: by_code.get(db, f"I{n}"),
        "index.page": lambda _: by_amount.page(db, limit=10),
        "table.put": lambda n: invoices.put(db, _invoice(n)),
        "table.insert": lambda n: invoices.insert(db, _invoice(100 + n)),
        "table.update": lambda n: invoices.update(db, n, _raised),
        "table.delete": lambda n: invoices.delete(db, 100 + n),
        "get and put": changing(lambda tr: [invoices.get(tr, 1)]),
        "get_many and ten puts": changing(lambda tr: invoices.get_many(tr, range(10))),
        "table.page and ten puts": changing(lambda tr: invoices.page(tr, limit=10).items),
        "index.page and ten puts": changing(lambda tr: by_amount.page(tr, limit=10).items),
        "writes to two tables": lambda n: db.run(lambda tr: two_tables(tr, n)),
    }


def _others(db: kvorum.Database) -> dict[str, Callable[[int], object]]:
    keyed, queue = kvorum.Tasks(db).named("mail").using(key="one"), kvorum.Queue(db, "mail")
    return {
        "a key read twice": lambda _: db.run(lambda tr: tr.set("sum", tr.get("n", 0) + tr.get("n", 0))),
        "ten enqueues of a taken key": lambda _: db.run(lambda tr: [keyed.using(tr=tr).enqueue() for _ in range(10)]),
        "queue.stats": lambda _: queue.stats(),
    }


def requests(url: str) -> dict[str, Counter[str]]:
    """For each piece of work, the requests of its second run by method."""
    observer, counts = _Requests(), {}
    with kvorum.connect(url, observer=observer) as db:
        for name, work in (_tables(db) | _others(db)).items():
            work(1)
            observer.methods.clear()
            work(2)
            counts[name] = observer.methods.copy()
    return counts


if __name__ == "__main__":
    print(json.dumps(requests(sys.argv[1])))
