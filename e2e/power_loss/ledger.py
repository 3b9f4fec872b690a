"""
The campaign's client, which writes numbered commits, and the audit of what is left of them.

A commit raises a counter, adds a row, and replaces one of a few large values, which keeps RocksDB compacting. So the
counter says exactly what the database must hold. The receipts are in a file that loses no power.
"""

from __future__ import annotations

import random
from itertools import pairwise
from pathlib import Path

import kvorum

SLOTS = 32
ROW_BYTES = 50
SLOT_BYTES = 24_000


def _value(number: int, size: int) -> bytes:
    return random.Random(number).randbytes(size)


def commit(transaction: kvorum.Transaction) -> int:
    """Write the next commit, and return its number."""
    number = int(transaction.get("count") or b"0") + 1
    transaction.set("count", b"%d" % number)
    transaction.set(("row", number), _value(number, ROW_BYTES))
    transaction.set(("slot", number % SLOTS), _value(number, SLOT_BYTES))
    return number


def flaw(db: kvorum.Database, receipts: list[int]) -> str:
    """What is wrong with a database that has acknowledged these commits; empty if nothing is."""
    count, rows, slots = db.run(_read)
    if any(later <= earlier for earlier, later in pairwise(receipts)):
        return "an acknowledged commit was lost, and its number was given again"
    if receipts and count < receipts[-1]:
        return f"commit {receipts[-1]} was acknowledged, and the database ends with commit {count}"
    numbers = range(1, count + 1)
    if rows != {("row", number): _value(number, ROW_BYTES) for number in numbers}:
        return f"the rows are not those of {count} commits"
    if slots != {("slot", number % SLOTS): _value(number, SLOT_BYTES) for number in numbers[-SLOTS:]}:
        return f"the large values are not those of {count} commits"
    return ""


def _read(transaction: kvorum.Transaction) -> tuple[int, dict[object, bytes], dict[object, bytes]]:
    return int(transaction.get("count") or b"0"), dict(transaction.items("row")), dict(transaction.items("slot"))


def write(url: str, receipts: str, commits: int) -> None:
    """The program that writes."""
    with kvorum.connect(url) as db, Path(receipts).open("ab", buffering=0) as file:
        for _ in range(commits):
            number = db.run(commit)
            file.write(b"%d\n" % number)


def audit(url: str, receipts: str) -> None:
    """The program that fails if it finds a flaw."""
    with kvorum.connect(url) as db:
        found = flaw(db, [int(line) for line in Path(receipts).read_text().split()])
    if found:
        raise SystemExit(found)
