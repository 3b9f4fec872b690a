"""The calls on a table of kvorum. With asyncio, each returns what is still to be awaited."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from itertools import batched
from typing import Any, Final

import kvorum
from bench.tables.records import ORIGINAL, Fields, Order
from kvorum_client.toolkit import Bridge

COPIES_OF_A_COMMIT: Final = 5
COMMITS_AT_ONCE: Final = 4


class Tables:
    """Has the methods of `Orm`, except `analyze`. Only a table has `check` and `feed`."""

    def __init__(self, url: str, *, is_async: bool) -> None:
        self._is_async = is_async
        self._db: Any = kvorum.connect_async(url) if is_async else kvorum.connect(url)
        kind: Any = kvorum.AsyncTable if is_async else kvorum.Table
        self._orders, self._wider = kind("order", Order, key="id"), kind("order", Order, key="id")
        self._by_number = self._orders.index("number", unique=True)
        self._by_customer = self._orders.index("customer", "at")
        self._by_state = self._wider.index("state", "at")
        self._kind = kind
        self._tenants: Any = None
        """Defined only when it is loaded, because an earlier client may lack such keys."""

    def prepare(self) -> Any:
        """Make the table, if it is missing."""
        return self._orders.prepare(self._db)

    def load(self, orders: list[Fields]) -> Any:
        """Store new records in one commit."""
        return self._orders.put_many(self._db, [Order(**order) for order in orders])

    def load_tenants(self, original: list[Fields], names: list[str]) -> Any:
        """Make a second table, with a key of two fields. Each name gets a copy of the original records."""
        self._tenants = _of_tenants(self._kind)
        if self._is_async:
            return _load_tenants(self._db, original, names)
        bridge = Bridge(self._db)
        return bridge.call(_load_tenants(bridge.db, original, names))

    def get(self, key: int) -> Any:
        """One record."""
        return self._orders.get(self._db, key)

    def get_many(self, keys: list[int]) -> Any:
        """The records of ascending keys."""
        return self._orders.get_many(self._db, keys)

    def unique(self, number: str) -> Any:
        """The record with this number."""
        return self._by_number.get(self._db, number)

    def page(self, customer: str, limit: int) -> Any:
        """The newest records of a customer."""
        return self._by_customer.page(self._db, customer, reverse=True, limit=limit)

    def tenant_page(self, name: str, limit: int) -> Any:
        """A tenant's records with the highest ids."""
        return self._tenants.page(self._db, name, reverse=True, limit=limit)

    def items(self, end: str) -> Any:
        """Iterate over the records of the tenants before this one, and add up their ids."""
        orders = self._tenants.items(self._db, end=end)
        return _sum_of_ids(orders) if self._is_async else sum(order.id for order in orders)

    def delete_range(self, end: str) -> Any:
        """Delete the records of the tenants before this one; how many existed."""
        return self._tenants.delete_range(self._db, end=end)

    def count_tenants(self) -> Any:
        """The number of all tenants' records."""
        return self._tenants.count(self._db)

    def scan(self, first: int, limit: int) -> Any:
        """The records from a key on."""
        return self._orders.page(self._db, begin=first, limit=limit)

    def count(self, customer: str) -> Any:
        """The number of a customer's records."""
        return self._by_customer.count(self._db, customer)

    def count_all(self) -> Any:
        """The number of records."""
        return self._orders.count(self._db)

    def put(self, order: Fields) -> Any:
        """Replace a record."""
        return self._orders.put(self._db, Order(**order))

    def update(self, key: int, state: str) -> Any:
        """Change one field, and give the record."""
        return self._orders.update(self._db, key, lambda order: replace(order, state=state))

    def change_ten(self, states: dict[int, str]) -> Any:
        """Read the records of ascending keys, and put each with its new state, in one transaction. Give them."""

        def changed(orders: list[Order]) -> list[Order]:
            return [replace(order, state=states[order.id]) for order in orders]

        def change(tr: Any) -> list[Order]:
            for order in (orders := changed(self._orders.get_many(tr, [*states]))):
                self._orders.put(tr, order)
            return orders

        async def change_async(tr: Any) -> list[Order]:
            for order in (orders := changed(await self._orders.get_many(tr, [*states]))):
                await self._orders.put(tr, order)
            return orders

        return self._db.run(change_async if self._is_async else change)

    def insert(self, order: Fields) -> Any:
        """Store a new record."""
        return self._orders.insert(self._db, Order(**order))

    def delete(self, key: int) -> Any:
        """Delete a record; whether it existed."""
        return self._orders.delete(self._db, key)

    def delete_many(self, keys: list[int]) -> Any:
        """Delete records in one commit; how many existed."""
        return self._orders.delete_many(self._db, keys)

    def check(self) -> Any:
        """The problems of the table."""
        return self._orders.check(self._db)

    def feed(self) -> Any:
        """The number of records that a new feed loads."""
        if self._is_async:
            return self._feed_async()
        loaded = 0
        with self._orders.commits(self._db) as feed:
            for commit in feed:
                loaded += len(commit.changes)
                if not commit.loading:
                    break
        return loaded

    async def _feed_async(self) -> int:
        loaded = 0
        async with self._orders.commits(self._db) as feed:
            async for commit in feed:
                loaded += len(commit.changes)
                if not commit.loading:
                    break
        return loaded

    def fill(self) -> Any:
        """Add an index of the states."""
        return self._wider.prepare(self._db)

    def count_state(self, state: str) -> Any:
        """The number of records in a state, by that index."""
        return self._by_state.count(self._db, state)

    def close(self) -> Any:
        """End the connections."""
        return self._db.close()


def _of_tenants(kind: Any) -> Any:
    table = kind("tenants", Order, key=("customer", "id"))
    table.index("customer", "at")
    return table


async def _load_tenants(db: Any, original: list[Fields], names: list[str]) -> None:
    """Copying the stored pairs under other names is much quicker than making them from records."""
    table, plain = _of_tenants(kvorum.AsyncTable), db.with_codec("bytes")
    await table.prepare(db)
    await table.put_many(db, [Order(**order) for order in original])
    stored = [(db.space.pack(key), value) async for key, value in plain.items("tenants") if ORIGINAL in key]
    commits, old = batched(names, COPIES_OF_A_COMMIT, strict=False), ORIGINAL.encode()

    async def copy(tr: Any, some: tuple[str, ...]) -> None:
        for new in map(str.encode, some):
            in_pointers = old.hex().encode(), new.hex().encode()
            for key, value in stored:
                tr.set(key.replace(old, new), value.replace(old, new).replace(*in_pointers))

    async def commit_in_turn() -> None:
        for some in commits:
            await db.client.run(partial(copy, some=some))

    await asyncio.gather(*(commit_in_turn() for _ in range(COMMITS_AT_ONCE)))


async def _sum_of_ids(orders: AsyncIterator[Order]) -> int:
    total = 0
    async for order in orders:
        total += order.id
    return total
