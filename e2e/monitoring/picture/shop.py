"""The load of the recording: a counter that is watched, a lock, a transaction, tasks and a schedule."""

import contextlib
import itertools
import os
import time

import kvorum

app = kvorum.Tasks()


@app.task
def ship(order: int) -> None:
    """Takes a moment."""
    time.sleep(order % 3 / 10)


app.schedule("stock", ship, every=30, args=[0])


def _sell(db: kvorum.Database, order: int) -> None:
    db.increment("sales")
    db.get("sales")
    if order % 20 == 0:
        with db.lock("till"):
            db.run(lambda transaction: transaction.set("stock", transaction.get("stock", 0) + 1))
        ship.enqueue(order)


if __name__ == "__main__":
    with kvorum.connect(os.environ["KVORUM_URL"]) as db, db.watch("stock"):
        for order in itertools.count():
            with contextlib.suppress(kvorum.KvorumError):
                _sell(db, order)
            time.sleep(0.08)
