"""
Tasks of every kind with a single attempt, so that any failure shows. As a program, it enqueues them until SIGUSR1.

It then waits for all results, and prints them with what the queue and the tasks have counted.
"""

from __future__ import annotations

import asyncio
import json
import signal
import time
from threading import Event

import kvorum

PAUSE_S = 0.05
RESULT_S = 120

app = kvorum.Tasks()


@app.task(name="blocking", attempts=1)
def blocking(number: int) -> int:
    """Some take seconds, so that every worker is busy when it is told to stop."""
    time.sleep(5 if number % 45 == 0 else 0.1)
    return 2 * number


@app.task(name="awaiting", attempts=1)
async def awaiting(number: int) -> int:
    """The same on the event loop."""
    await asyncio.sleep(3)
    return 2 * number


@app.task(name="writing", attempts=1)
def writing(tr: kvorum.Transaction, number: int) -> int:
    """Counts in the commit of its result."""
    tr.add("written")
    return 2 * number


def main() -> None:
    """Print the number of jobs so far, and at last the outcome as JSON."""
    jobs, closing = [], Event()
    signal.signal(signal.SIGUSR1, lambda *_: closing.set())
    while not closing.wait(PAUSE_S):
        number = len(jobs)
        jobs.append((blocking, awaiting, writing)[number % 3].enqueue(number))
        print(len(jobs))
    results = [job.result(RESULT_S) for job in jobs]
    infos = [job.info() for job in jobs]
    outcome = {
        "results": results,
        "attempts": sorted({info.attempts for info in infos}),
        "workers": len({info.worker for info in infos}),
        "written": app.db.get("written"),
        "queue": app.queue().stats()._asdict(),
    }
    print(json.dumps(outcome))


if __name__ == "__main__":
    main()
