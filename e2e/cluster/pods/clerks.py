"""
Four threads that write orders to the database of KVORUM_URL until SIGUSR1, and print each one that was acknowledged.

An order and its receipt are one commit. The argument is the first order's number.
"""

from __future__ import annotations

import itertools
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import kvorum

CLERKS = 4
PAUSE_S = 0.03


@kvorum.transactional
def order(tr: kvorum.Transaction, number: int) -> None:
    """Write both keys."""
    tr.set(("order", number), f"order {number}")
    tr.set(("receipt", number), number)


def main() -> None:
    """Print `wrote NUMBER TIME` or `failed NUMBER ERROR` for each order."""
    numbers, closing = itertools.count(int(sys.argv[1])), Event()
    signal.signal(signal.SIGUSR1, lambda *_: closing.set())

    def serve(db: kvorum.Database) -> None:
        while not closing.wait(PAUSE_S):
            number = next(numbers)
            try:
                order(db, number)
                os.write(1, f"wrote {number} {time.time()}\n".encode())
            except kvorum.KvorumError as error:
                os.write(1, f"failed {number} {error!r}\n".encode())
                closing.wait(1)

    with kvorum.connect() as db, ThreadPoolExecutor(CLERKS) as pool:
        list(pool.map(serve, [db] * CLERKS))


if __name__ == "__main__":
    main()
