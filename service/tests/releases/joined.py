"""A user's tasks for workers of two releases: `kvorum worker joined:app`. Each says which release has run it."""

import sys

import kvorum

app = kvorum.Tasks()


@app.task(name="part")
def part(tr, number):
    tr.add(("ran", number))
    return [number, hasattr(kvorum.current_job(), "after")]


@app.task(name="total")
def total(tr, name):
    tr.add(("ran", name))
    return sum(number for number, _ in kvorum.current_job().results)


@app.task(name="odd \0 ☃/name", attempts=7, backoff=0, limit=1, keep=3660 * 86_400)
def fail(text):
    raise ValueError(text)


def enqueue_extremes():
    """Jobs with fields at their limits; returns the ids of a future dead letter and of a follower."""
    text = "\0\U0001f600" * 20_000
    dead = fail.using(meta={"": "m" * 980}, key="k" * 980, priority=-100, expires=3660 * 86_400).enqueue(text)
    return dead.id, total.using(after=[part.enqueue(-1)] * 1000, priority=100).enqueue("wide").id


if __name__ == "__main__":
    sys.stdout.write(" ".join(enqueue_extremes()))
