"""The calls on many keys that `prices` counts. They have a cluster of their own, so they move no other price."""

from typing import Final

import kvorum
from bench.prices.calls import SECONDS, Counting, main

BATCH: Final = 1000
DELETES: Final = 2
COUNTS: Final = 8
"""Calls a second."""


def bulk_calls(counting: Counting) -> None:
    """One blocking program counts all keys, and then deletes them."""
    batches = [[("key", batch, number) for number in range(BATCH)] for batch in range(DELETES * (1 + SECONDS))]
    with kvorum.connect(counting.cluster.url) as db:
        for keys in batches:
            db.set_many(dict.fromkeys(keys, "value"))

        def count(_: int) -> None:
            assert db.count("key") == len(batches) * BATCH

        counting.paced("count", count, COUNTS, {"caller", "leader"})
        counting.paced("delete_many", lambda _: db.delete_many(batches.pop()), DELETES)
        assert db.count("key") == 0


if __name__ == "__main__":
    main(bulk_calls)
