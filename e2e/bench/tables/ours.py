"""The calls on a table of kvorum. With asyncio, each returns what is still to be awaited."""

from dataclasses import replace
from typing import Any

import kvorum
from bench.tables.records import Fields, Order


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

    def prepare(self) -> Any:
        """Make the table, if it is missing."""
        return self._orders.prepare(self._db)

    def load(self, orders: list[Fields]) -> Any:
        """Store new records in one commit."""
        return self._orders.put_many(self._db, [Order(**order) for order in orders])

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
