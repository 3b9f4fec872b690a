"""The tasks of `bench.tasks.soak`. Each returns the square of its number."""

import asyncio
import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import kvorum

LIMIT: Final = 3
FOLDER: Final = Path(os.environ["BENCH_FOLDER"])
RETRIES: Final = {"attempts": 100, "backoff": 0.1}
"""No job may become a dead letter by bad luck."""

app = kvorum.Tasks(os.environ["BENCH_URL"])


@app.task(**RETRIES)
def writing(tr: kvorum.Transaction, number: int) -> int:
    """One in a hundred jobs fails at first, after its write."""
    tr.add(("effect", number))
    if number % 100 == 0 and kvorum.current_job().attempts == 1:
        raise KeyError(number)
    return number**2


@app.task(**RETRIES)
async def awaiting(tr: kvorum.AsyncTransaction, number: int) -> int:
    """Several of these share a child."""
    await asyncio.sleep(0.01)
    tr.add(("effect", number))
    return number**2


@app.task(**RETRIES)
def plain(number: int) -> int:
    """The parent stores its result."""
    return number**2


@app.task(**RETRIES, limit=LIMIT)
def limited(tr: kvorum.Transaction, number: int) -> int:
    """It notes how many ran when it began."""
    with counted() as running, (FOLDER / "running").open("a") as notes:
        print(running, file=notes, flush=True)
        time.sleep(0.02)
    tr.add(("effect", number))
    return number**2


@app.task(**RETRIES, queue="scheduled")
def scheduled(tr: kvorum.Transaction, name: str, every: int) -> None:
    """It counts the jobs of a schedule's due time."""
    tr.add(("due", name, int((kvorum.current_job().enqueued_at + 1e-6) // every * every)))


@app.task(**RETRIES)
def joined(tr: kvorum.Transaction, first: int) -> int:
    """It follows a group of the jobs above."""
    tr.add(("ran", first))
    return sum(kvorum.current_job().results)


@app.task(**RETRIES)
def hurried(tr: kvorum.Transaction, name: str) -> None:
    """Its jobs expire."""
    tr.add(("ran", name))


@contextmanager
def counted() -> Iterator[int]:
    """Lock the first free one of numbered files. The kernel is the witness: the lock of a killed process is free."""
    with ExitStack() as held:
        with (FOLDER / "turn").open("a") as turn:
            fcntl.flock(turn, fcntl.LOCK_EX)
            for place in range(1, 1000):
                with suppress(BlockingIOError):
                    fcntl.flock(held.enter_context((FOLDER / f"place{place}").open("a")), fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
        yield place


KINDS: Final = (*[writing] * 8, *[awaiting] * 4, *[plain] * 7, limited)
"""A job's task, by the remainder of its number."""
