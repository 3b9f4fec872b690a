"""The process of one side. It times its calls, and checks each result outside that time."""

import argparse
import asyncio
import gc
import random
import re
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple

import kvorum_client
from bench.clusters import BenchError
from bench.tables.ours import Tables
from bench.tables.records import ORIGINAL, PER_CUSTOMER, Model, fields_of, tenant

PAGE, BATCH, DELETED_BATCHES = 20, 500, 10
WRITES: Final = frozenset({"put", "update", "change_ten", "insert", "delete"})
WARM_UP: Final = 20
"""Calls before each round, which do not count."""


class Call(NamedTuple):
    """A call, its right result, and the number of records among which its time is divided."""

    make: Callable[[], Any]
    expected: object
    records: int = 1


def _plain(result: Any) -> object:
    if result is None or isinstance(result, int):
        return result
    records = getattr(result, "items", result)
    return [*map(fields_of, records)] if isinstance(records, list) else fields_of(records)


def _check(call: Call, result: object) -> None:
    if (found := _plain(result)) != call.expected:
        raise BenchError(f"{call.make!r:.200} gave {found!r:.500}, not {call.expected!r:.500}")


class Side:
    """Both sides draw the same keys."""

    def __init__(self, url: str, options: argparse.Namespace) -> None:
        self._records: int = options.records
        self._tenants = self._records // PER_CUSTOMER
        self._calls: int = options.calls
        self._model, self._random = Model(options.lines), random.Random(0)
        self._inserted: deque[int] = deque()
        self._runner = asyncio.Runner() if options.asyncio else None
        self._store: Any = _kind(url)(url, is_async=options.asyncio)
        self._once(self._store.prepare)
        gc.freeze()

    def _once(self, make: Callable[[], Any], expected: object = None) -> float:
        return self._time([Call(make, expected)])

    def _time(self, calls: Iterable[Call]) -> float:
        """Microseconds for a record."""
        if self._runner is not None:
            return self._runner.run(self._time_async(calls))
        seconds, records = 0.0, 0
        for call in calls:
            began = time.perf_counter()
            result = call.make()
            seconds, records = seconds + time.perf_counter() - began, records + call.records
            _check(call, result)
        return 1e6 * seconds / records

    async def _time_async(self, calls: Iterable[Call]) -> float:
        seconds, records = 0.0, 0
        for call in calls:
            began = time.perf_counter()
            result = await call.make()
            seconds, records = seconds + time.perf_counter() - began, records + call.records
            _check(call, result)
        return 1e6 * seconds / records

    def _batches(self) -> Iterator[range]:
        return (range(first, min(first + BATCH, self._records)) for first in range(0, self._records, BATCH))

    def load(self) -> float:
        """Store all records."""
        load, orders = self._store.load, self._model.orders
        taken = self._time(Call(partial(load, orders(keys)), None, len(keys)) for keys in self._batches())
        if not isinstance(self._store, Tables):
            self._once(self._store.analyze)
        return taken

    def load_tenants(self) -> None:
        """Store as many records in the table of tenants, and those of the original."""
        original = self._model.of_tenant(ORIGINAL, range(PER_CUSTOMER))
        self._once(partial(self._store.load_tenants, original, [*map(tenant, range(self._tenants))]))
        if not isinstance(self._store, Tables):
            self._once(self._store.analyze)

    def repeat(self, name: str) -> float:
        """A round of one kind of call."""
        calls = (self._call(name, self._random.randrange(self._records)) for _ in range(WARM_UP + self._calls))
        self._time(next(calls) for _ in range(WARM_UP))
        return self._time(calls)

    def _call(self, name: str, key: int) -> Call:
        make = getattr(self._store, name)
        arguments, expected = (self._write if name in WRITES else self._read)(name, key)
        return Call(partial(make, *arguments), expected)

    def _read(self, name: str, key: int) -> tuple[list[object], object]:
        order, first = self._model.order(key), key - key % PER_CUSTOMER
        of_customer = range(first, min(first + PER_CUSTOMER, self._records))
        match name:
            case "get":
                return [key], order
            case "get_many":
                keys = sorted(self._random.sample(range(self._records), PAGE))
                return [keys], self._model.orders(keys)
            case "unique":
                return [order["number"]], order
            case "page":
                return [order["customer"], PAGE], self._model.orders(of_customer[::-1][:PAGE])
            case "tenant_page":
                owner = tenant(key // PER_CUSTOMER)
                return [owner, PAGE], self._model.of_tenant(owner, range(PER_CUSTOMER)[::-1][:PAGE])
            case "count":
                return [order["customer"]], len(of_customer)
        return [], None

    def _write(self, name: str, key: int) -> tuple[list[object], object]:
        match name:
            case "put":
                return [self._model.change(key)], None
            case "update":
                order = self._model.change(key)
                return [key, order["state"]], order
            case "change_ten":
                orders = [*map(self._model.change, sorted(self._random.sample(range(self._records), 10)))]
                return [{order["id"]: order["state"] for order in orders}], orders
            case "insert":
                self._inserted.append(new := self._records + len(self._inserted))
                return [self._model.order(new)], None
        return [self._inserted.popleft()], True

    def scan(self) -> float:
        """Read all records, which also checks what the writes have left."""
        scan, orders = self._store.scan, self._model.orders
        return self._time(Call(partial(scan, keys[0], BATCH), orders(keys), len(keys)) for keys in self._batches())

    def count_all(self) -> float:
        """Count all records."""
        return self._once(self._store.count_all, self._records) / self._records

    def check(self) -> float:
        """Check the table. The ORM reads all records instead."""
        return self._once(self._store.check, []) / self._records if isinstance(self._store, Tables) else self.scan()

    def feed(self) -> float:
        """Let a new feed load all records. The ORM reads them instead."""
        if not isinstance(self._store, Tables):
            return self.scan()
        return self._once(self._store.feed, self._records) / self._records

    def delete_many(self) -> float:
        """Delete the first records."""
        batches = [*islice(self._batches(), DELETED_BATCHES)]
        taken = self._time(Call(partial(self._store.delete_many, [*keys]), len(keys), len(keys)) for keys in batches)
        self._once(self._store.count_all, self._records - batches[-1].stop)
        return taken

    def items(self) -> float:
        """Iterate over all tenants but the original, in one call."""
        ids = self._tenants * sum(range(PER_CUSTOMER))
        return self._once(partial(self._store.items, ORIGINAL), ids) / self._records

    def delete_range(self) -> float:
        """Delete all tenants but the original, in one call."""
        taken = self._once(partial(self._store.delete_range, ORIGINAL), self._records) / self._records
        self._once(self._store.count_tenants, PER_CUSTOMER)
        return taken

    def fill(self) -> float:
        """Add an index."""
        taken = self._once(self._store.fill) / self._records
        self._once(partial(self._store.count_state, "state-0"), self._records - len(self._model.changes))
        return taken

    def peak_mib(self) -> float:
        """The most memory that this process has had since the last such call."""
        status = Path("/proc/self/status").read_text(encoding="utf-8")
        Path("/proc/self/clear_refs").write_text("5", encoding="utf-8")
        return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) / 1024

    def close(self) -> None:
        """End the connections."""
        self._once(self._store.close)
        if self._runner is not None:
            self._runner.close()


def _kind(url: str) -> Any:
    if url.startswith(("file:", "kvorum:")):
        return Tables
    from bench.tables.orm import Orm  # noqa: PLC0415 - kvorum's process does not carry it

    return Orm


_sides: list[Side] = []


def begin(url: str, options: argparse.Namespace, packages: Sequence[str]) -> None:
    """Make this process a side. If folders are given, the client must come from one of them."""
    if packages and not kvorum_client.__file__.startswith(tuple(packages)):
        raise BenchError(f"the earlier client was imported from {kvorum_client.__file__}")
    _sides.append(Side(url, options))


def do(method: str, *arguments: str) -> float:
    """Call a method of this process's side."""
    return getattr(_sides[0], method)(*arguments)
