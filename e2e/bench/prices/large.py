"""The calls with large values that `prices` counts. They have a cluster of their own, so they move no other price."""

import os
from typing import Final

import kvorum
from bench.prices.calls import READS, Counting, lockstep, main

VALUE_BYTES: Final = 100_000
"""A socket takes such a value at once, so the kernel's timing does not decide in how many pieces it arrives."""
KEYS: Final = 32
"""Each is written once a second."""


def large_calls(counting: Counting) -> None:
    """One blocking program. Each copy of the value needs a buffer, so the buffers count too."""
    lockstep.lockstep_count_buffers()
    value = os.urandom(VALUE_BYTES)
    with kvorum.connect(f"{counting.cluster.url}?values=bytes") as db:
        counting.paced("large set", lambda n: db.set(("key", n), value), KEYS)
        counting.paced("large get", lambda n: db.get(("key", n % KEYS)), READS)
        assert db.get(("key", 0)) == value


if __name__ == "__main__":
    main(large_calls)
