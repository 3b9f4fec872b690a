"""
One program of the scenarios `sizes` and `mixed`.

    sizes_program.py kvorum|etcd ADDRESS KEYS

It imports nothing of the benchmarks, so it runs with the client of any release. Each line on stdin is an order, as
JSON. The answer is a line with the number of bytes that the program has moved.
"""

import json
import os
import random
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from importlib import import_module
from typing import Final

NOISE_BYTES: Final = 16_000_000
TIMEOUT_S: Final = 120
REPEATS_MAX: Final = 5


def connect(store: str, address: str) -> tuple[Callable[[str, bytes], object], Callable[[str], bytes]]:
    """The store's blocking calls for a write and a read."""
    if store == "kvorum":
        db = import_module("kvorum").connect(f"{address}?values=bytes&timeout={TIMEOUT_S}")
        return db.set, db.get
    etcd3 = import_module("etcd3")
    db = etcd3.client(*address.split(":"), timeout=TIMEOUT_S)

    def put(key: str, value: bytes) -> None:
        """An overloaded etcd gives a write up after some seconds. kvorum's client would repeat it too."""
        for _ in range(REPEATS_MAX):
            with suppress(etcd3.exceptions.ConnectionFailedError):
                db.put(key, value)
                return
        db.put(key, value)

    return put, lambda key: db.get(key)[0]


def random_numbers(keys: int, seconds: float) -> Iterator[int]:
    """Until the time is over."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        yield random.randrange(keys)


def main(store: str, address: str, keys: str) -> None:
    """Follow orders until stdin ends."""
    (put, get), noise = connect(store, address), os.urandom(NOISE_BYTES)

    def write(number: int, size: int) -> None:
        at = random.randrange(NOISE_BYTES - size)
        put(f"key-{number}", noise[at : at + size])

    def read(number: int, size: int) -> None:
        if len(get(f"key-{number}")) != size:
            sys.exit(f"key {number} has not its {size} bytes")

    for order in map(json.loads, sys.stdin):
        numbers: Iterable[int] = (
            range(*order["range"]) if "range" in order else random_numbers(int(keys), order["seconds"])
        )
        call, moved_bytes = {"write": write, "read": read}[order["call"]], 0
        for number in numbers:
            size = random.choice(order["sizes"])
            call(number, size)
            moved_bytes += size
        print(moved_bytes, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
